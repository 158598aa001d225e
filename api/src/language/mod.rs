//! Translation of the console and of alerts. The API itself always answers in English.
//!
//! English text stays in the source, and is the key into a language's catalog in `api/ui/messages`.
//! Text without an entry stays English. The language belongs to the current task: the console sets
//! it for each request, and a channel for each message.
//!
//! Never pass a user's text as a key or a sentence. Arguments are copied unchanged.

mod catalog;

use std::sync::LazyLock;

use quorate_wire::placeholder;
use quorate_wire::view::ReasonView;

use catalog::Catalog;
pub(crate) use catalog::Topic;

/// The catalog of Simplified Chinese.
pub(crate) const CHINESE: &str = include_str!("../../ui/messages/zh-CN.json");

/// A language of the console and of alerts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Language {
    #[default]
    English,
    Chinese,
}

tokio::task_local! {
    static CURRENT: Language;
}

impl Language {
    pub(crate) const ALL: [Self; 2] = [Self::English, Self::Chinese];

    /// Returns the BCP 47 tag.
    pub(crate) fn tag(self) -> &'static str {
        match self {
            Self::English => "en",
            Self::Chinese => "zh-CN",
        }
    }

    /// Returns the language's own name for itself.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::English => "English",
            Self::Chinese => "中文",
        }
    }

    /// Parses a tag, ignoring its script and region.
    pub(crate) fn parse(tag: &str) -> Option<Self> {
        let tag = quorate_wire::channel::language(tag)?;
        Self::ALL.into_iter().find(|known| known.tag() == tag)
    }

    pub(crate) fn current() -> Self {
        CURRENT.try_with(|language| *language).unwrap_or_default()
    }

    /// Runs `work` in this language. Tasks that it spawns use English.
    pub(crate) fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, work)
    }

    pub(crate) fn sync_scope<T>(self, work: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope(self, work)
    }
}

fn catalog() -> Option<&'static Catalog> {
    static PARSED: LazyLock<Catalog> =
        LazyLock::new(|| serde_json::from_str(CHINESE).expect("a test checks that it parses"));
    match Language::current() {
        Language::English => None,
        Language::Chinese => Some(&PARSED),
    }
}

/// Translates a message. The arguments follow the order of its English placeholders.
macro_rules! t {
    ($key:literal $(, $argument:expr)* $(,)?) => {
        $crate::language::message($key, &[$(($argument).to_string()),*])
    };
}
pub(crate) use t;

/// Translates a label, or a word of the API such as `timed_out`. A prefix, as in `verb|Run`, tells
/// two meanings apart and is never shown.
pub(crate) fn term(key: &str) -> &str {
    let found = catalog().and_then(|catalog| {
        catalog.messages.get(key).or_else(|| catalog.messages.get(&key.replace('_', " ")))
    });
    found.map_or_else(|| key.split_once('|').map_or(key, |(_, text)| text), String::as_str)
}

/// Fills in a message. `{s}` is the English plural ending for the first argument.
pub(crate) fn message(key: &str, arguments: &[String]) -> String {
    placeholder::fill(term(key), |name| {
        if name == "s" {
            return Some(if arguments.first()? == "1" { "" } else { "s" }.to_owned());
        }
        let mut names = placeholder::split(key).1.into_iter().filter(|(known, _)| *known != "s");
        arguments.get(names.position(|(known, _)| known == name)?).cloned()
    })
}

/// Translates a reason by its code. A reason without a code is free text, and stays as it is.
pub(crate) fn reason(text: &str, code: Option<&ReasonView>) -> String {
    let translated = code.and_then(|ReasonView { code, args }| {
        Some(placeholder::fill(catalog()?.reasons.get(code)?, |name| {
            let value = args.get(name)?;
            Some(value.as_str().map_or_else(|| value.to_string(), str::to_owned))
        }))
    });
    translated.unwrap_or_else(|| text.to_owned())
}

/// Translates a sentence that the API gives only as English text.
pub(crate) fn sentence(topic: Topic, text: &str) -> String {
    catalog().map_or_else(|| text.to_owned(), |catalog| catalog.sentence(topic, text))
}

/// Translates the units of a duration such as `1m30s`.
pub(crate) fn duration(text: &str) -> String {
    let (mut translated, mut rest) = (String::new(), text);
    while let Some(start) = rest.find(char::is_alphabetic) {
        let (number, tail) = rest.split_at(start);
        rest = tail.trim_start_matches(char::is_alphabetic);
        translated.push_str(number);
        translated.push_str(match &tail[..tail.len() - rest.len()] {
            "ms" => term("unit|ms"),
            "s" => term("unit|s"),
            "m" => term("unit|m"),
            "h" => term("unit|h"),
            "d" => term("unit|d"),
            other => other,
        });
    }
    translated + rest
}
