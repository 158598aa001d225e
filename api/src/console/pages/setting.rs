//! The settings page: variables, secrets, environments and calendars.

use askama::Template;
use quorate_expression::{loses_digits, quote_numbers};
use quorate_model::{LogIndex, VersionTag};
use quorate_wire::view::SettingView;
use serde::Deserialize;
use serde_json::Value;

use crate::console::context::PageContext;
use crate::console::form::{Action, Field, Form};
use crate::console::render::{PageResult, render};
use crate::console::translate::Translate;
use crate::console::widgets;
use crate::language::t;
use crate::server::body::invalid;

/// The API path, title and description of each kind.
const KINDS: [(&str, &str, &str); 4] = [
    ("variables", "Variables", "available as vars.NAME in templates"),
    ("secrets", "Secrets", "available only to tasks that request them"),
    ("environments", "Environments", "selected with environment: NAME"),
    ("calendars", "Calendars", "limit the days of schedules that set calendar: NAME"),
];

/// The most characters of a value that the list shows.
const SHOWN_CHARS_MAX: usize = 200;

/// The part of a setting that the page shows. Only a variable has it.
#[derive(Debug, Deserialize)]
struct Shown {
    #[serde(default)]
    value: Value,
}

/// The settings of one kind.
struct Kind {
    path: &'static str,
    name: &'static str,
    purpose: &'static str,
    settings: Vec<SettingView<Shown>>,
}

#[derive(Template)]
#[template(path = "settings.html")]
struct SettingsPage<'a> {
    context: &'a PageContext,
    kinds: Vec<Kind>,
}

pub(super) fn tag<T>(setting: &SettingView<T>) -> VersionTag {
    VersionTag::new(setting.version, LogIndex(setting.index))
}

impl Kind {
    fn with_value<'a>(&self, form: Action<'a>, now: Option<&Value>) -> Action<'a> {
        if self.path == "secrets" {
            return form.field(Field::secret("value", "Value", "off").required());
        }
        // A browser would change a carriage return in text.
        let is_json = now.is_some_and(|it| it.as_str().is_none_or(|text| text.contains('\r')));
        let text = now.map(|it| if is_json { it.to_string() } else { widgets::value(it) });
        let json = Field::check("json", "Read as JSON").value(if is_json { "true" } else { "" });
        form.fields([Field::text("value", "Value").value(text.unwrap_or_default()), json])
    }

    fn add<'a>(&self, context: &'a PageContext) -> Action<'a> {
        let form =
            Action::line("Create", context, format!("/settings/{}", self.path)).expects(None);
        self.with_value(form.field(Field::text("name", "Name").required()), None)
    }

    fn edit<'a>(&self, context: &'a PageContext, one: &SettingView<Shown>) -> Action<'a> {
        let form = Action::button("Edit", context, format!("/settings/{}", self.path))
            .asks(t!(
                "Tasks that start from now on get the new value of {name}.",
                context.name(&one.name)
            ))
            .says(t!("Save"));
        let form = form.in_row(&one.name).only("name", &one.name).expects(Some(tag(one)));
        self.with_value(form, Some(&one.content.value))
    }

    fn delete<'a>(&self, context: &'a PageContext, one: &SettingView<Shown>) -> Action<'a> {
        let (name, path) = (context.name(&one.name), format!("/settings/{}/delete", self.path));
        let effect =
            t!("Deletes {name}, unless it is in use. This cannot be undone.", name.as_str());
        Action::button("Delete", context, path)
            .warns(name, effect)
            .in_row(&one.name)
            .only("name", &one.name)
    }
}

/// `GET /settings`.
pub(crate) async fn list(context: PageContext) -> PageResult {
    let mut kinds = Vec::new();
    for (path, name, purpose) in KINDS {
        let settings = context.get_all(&format!("/v1/{path}")).await?;
        kinds.push(Kind { path, name, purpose, settings });
    }
    render(&SettingsPage { context: &context, kinds })
}

/// `POST /settings/{kind}`: sets a variable or a secret.
pub(crate) async fn set(context: PageContext, form: Form) -> PageResult {
    let (mut request, text) = (form.request(&context)?, form.one("value"));
    request.body["value"] = if form.one("json").is_empty() {
        text.into()
    } else {
        let exact = quote_numbers(text, |number, _| loses_digits(number));
        serde_json::from_str(&exact).map_err(|error| invalid("value", error))?
    };
    request.finish().await
}
