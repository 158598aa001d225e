//! Translates the text of the reports.
//!
//! Findings are English sentences, so each line is matched against the patterns of a catalog. In a
//! translation, `{name}` copies a value and `{*name}` translates it too. Text without a pattern stays
//! English.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::LazyLock;

use quorate_runtime::escape;
use quorate_wire::placeholder::{capture, fill, split};

/// Parts that are nested more deeply stay English.
const DEPTH_MAX: usize = 8;

/// The patterns with the most text come first, because a short one may fit a longer sentence.
static CHINESE: LazyLock<Vec<(String, String)>> = LazyLock::new(|| {
    let catalog: BTreeMap<String, String> =
        serde_json::from_str(include_str!("zh-CN.json")).expect("a test checks that it parses");
    let mut patterns = Vec::from_iter(catalog);
    patterns.sort_by_cached_key(|(english, _)| {
        let (start, parts) = split(english);
        Reverse(start.len() + parts.iter().map(|(_, text)| text.len()).sum::<usize>())
    });
    patterns
});

/// The language of a report in text form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Language {
    /// English
    #[value(name = "en")]
    English,
    /// Simplified Chinese, a machine translation
    #[value(name = "zh-CN", alias = "zh")]
    Chinese,
}

impl Language {
    pub(super) fn of_locale() -> Self {
        let set = |name| std::env::var(name).ok().filter(|locale| !locale.is_empty());
        let locale = ["LC_ALL", "LC_MESSAGES", "LANG"].into_iter().find_map(set);
        if locale.is_some_and(|it| it.starts_with("zh")) { Self::Chinese } else { Self::English }
    }

    /// Translates a sentence, and escapes its control characters.
    pub(super) fn line(self, english: &str) -> String {
        match self {
            Self::English => escape::line(english).to_string(),
            Self::Chinese => escape::line(&chinese(english, 0)).to_string(),
        }
    }
}

fn chinese(text: &str, depth: usize) -> String {
    let fits = |(english, own): &'static (String, String)| Some((capture(english, text)?, own));
    let found = (depth <= DEPTH_MAX).then(|| CHINESE.iter().find_map(fits)).flatten();
    let Some((values, translation)) = found else { return text.to_owned() };
    fill(translation, |name| {
        let &(_, value) = values.iter().find(|pair| pair.0 == name.trim_start_matches('*'))?;
        Some(if name.starts_with('*') { chinese(value, depth + 1) } else { value.to_owned() })
    })
}
