//! Shows a form with its buttons. A user who may not send it sees nothing.

use std::fmt::Display;

use askama::Template;
use askama::filters::HtmlSafe;
use quorate_model::{Name, RunId, VersionTag};

use super::field::{Control, Field};
use super::{EXPECTED, NEW, Refusal};
use crate::console::context::PageContext;
use crate::console::translate::Translate;
use crate::language::{t, term};

/// The styles of a button that is the usual choice, and of one that cannot be undone.
const MAIN: &str = "main";
const GRAVE: &str = "grave";

/// A form that changes something.
#[derive(Clone, Debug, Template)]
#[template(path = "action.html")]
pub(crate) struct Action<'a> {
    context: &'a PageContext,
    path: String,
    /// Empty, or a query with its `?`.
    query: String,
    /// Tells apart the forms of several rows that have the same path.
    row: String,
    /// The text that opens the form, and that of the button which sends it.
    label: String,
    button: String,
    /// The label for a screen reader, which also names the object.
    name: String,
    /// Names the effect. If there is one, the form opens below its label.
    question: String,
    class: &'static str,
    style: &'static str,
    /// The keyboard shortcut.
    key: &'static str,
    fields: Vec<Field>,
    /// The fields that are folded away while they are empty.
    more: Vec<Field>,
    /// The label and the path of each other decision.
    others: Vec<(&'static str, String)>,
    /// The page with the form, which also shows the result unless the handler has a better one.
    back: String,
    /// A link for the user who decides against it.
    way_back: String,
    /// The position, if the button is a switch.
    switch: Option<bool>,
    /// Whether this only links to a page with a plan, which has the form.
    is_link: bool,
}

impl HtmlSafe for Action<'_> {}

impl<'a> Action<'a> {
    /// Creates a button that acts at once.
    pub(crate) fn button(label: &str, context: &'a PageContext, path: impl Display) -> Self {
        Self {
            context,
            path: path.to_string(),
            query: String::new(),
            row: String::new(),
            label: term(label).to_owned(),
            button: term(label).to_owned(),
            name: String::new(),
            question: String::new(),
            class: "",
            style: "",
            key: "",
            fields: Vec::new(),
            more: Vec::new(),
            others: Vec::new(),
            back: context.with("page_token", context.param("page_token")),
            way_back: String::new(),
            switch: None,
            is_link: false,
        }
    }

    /// Creates a form with its fields side by side.
    pub(crate) fn line(label: &str, context: &'a PageContext, path: impl Display) -> Self {
        Self { class: "line-up", ..Self::button(label, context, path) }
    }

    /// Creates a form with its fields one below the other.
    pub(crate) fn sheet(label: &str, context: &'a PageContext, path: impl Display) -> Self {
        Self { class: "sheet", style: MAIN, ..Self::button(label, context, path) }
    }

    /// Creates the form that confirms the plan which this page shows for its query.
    pub(crate) fn confirm(label: &str, context: &'a PageContext) -> Self {
        let form = Self::button(label, context, &context.path).with_query();
        Self { class: "line-up confirm", style: MAIN, ..form }
    }

    /// Creates a button for an object, which asks for a reason. The label is also the verb.
    pub(crate) fn new(
        context: &'a PageContext,
        kind: &str,
        id: &impl Display,
        label: &'static str,
        question: &'static str,
    ) -> Self {
        // A prefix, as in `run|Cancel`, only selects the translation.
        let verb = label.rsplit('|').next().unwrap_or(label).to_lowercase();
        let form = Self::button(label, context, format!("/{kind}/{id}/{verb}"));
        form.asks(term(question)).signed(Field::text("reason", "Reason"))
    }

    /// Like [`Self::new`], for a task.
    pub(crate) fn task(
        context: &'a PageContext,
        run: &RunId,
        task: &Name,
        label: &'static str,
        question: &'static str,
    ) -> Self {
        let path = format!("/runs/{run}/tasks/{task}/{}", label.to_lowercase().replace(' ', "-"));
        let form = Self::button(label, context, path).asks(term(question));
        form.signed(Field::text("comment", "Reason"))
    }

    /// Creates a link to the plan for a rerun of a finished run.
    pub(crate) fn rerun(context: &'a PageContext, run: &RunId, label: &'static str) -> Self {
        Self { is_link: true, ..Self::button(label, context, format!("/runs/{run}/retry")) }
    }

    /// Sends the page's query too.
    pub(crate) fn with_query(self) -> Self {
        let query = self.back.strip_prefix(&self.context.path).unwrap_or_default().to_owned();
        Self { query, ..self }
    }

    /// Makes the form open below its label, and say what it does.
    pub(crate) fn asks(self, question: impl Display) -> Self {
        Self { question: question.to_string(), style: MAIN, ..self }
    }

    /// Like [`Self::asks`], for an action on the object `name` that cannot be undone.
    pub(crate) fn warns(self, name: impl Display, question: impl Display) -> Self {
        let button = t!("{verb} {object}", self.label, name);
        Self { name: button.clone(), button, ..self.asks(question).destructive("") }
    }

    pub(crate) fn field(mut self, field: Field) -> Self {
        self.fields.push(field);
        self
    }

    pub(crate) fn fields(mut self, fields: impl IntoIterator<Item = Field>) -> Self {
        self.fields.extend(fields);
        self
    }

    pub(crate) fn more(mut self, fields: impl IntoIterator<Item = Field>) -> Self {
        self.more.extend(fields);
        self
    }

    /// Adds a value that the user does not choose.
    pub(crate) fn only(self, name: &str, value: impl Display) -> Self {
        self.field(Field::new(name, "", Control::Hidden).value(value))
    }

    /// Keeps the form from replacing anything but this version. Without one, it only creates.
    pub(crate) fn expects(self, version: Option<VersionTag>) -> Self {
        self.only(EXPECTED, version.map_or_else(|| NEW.to_owned(), |it| it.to_string()))
    }

    /// Adds the field for a reason, and one for a name if nobody is signed in.
    pub(crate) fn signed(self, reason: Field) -> Self {
        let PageContext { me, by, .. } = self.context;
        let control = if me.name.is_empty() { Control::Line("text") } else { Control::Hidden };
        self.fields([Field::new("by", term("Your name"), control).value(by), reason])
    }

    /// Omits the name and reason fields, for an API route that does not accept them.
    pub(crate) fn without_reason(self) -> Self {
        Self { fields: Vec::new(), ..self }
    }

    /// Adds the button of another decision. Enter in a field then makes none.
    pub(crate) fn or(mut self, label: &'static str, path: String) -> Self {
        self.others.push((term(label), path));
        Self { style: MAIN, ..self }
    }

    pub(crate) fn in_row(self, row: impl Display) -> Self {
        // An id has no spaces.
        Self { row: format!(":{row}").replace(char::is_whitespace, "+"), ..self }
    }

    pub(crate) fn key(self, key: &'static str) -> Self {
        Self { key, ..self }
    }

    pub(crate) fn main(self) -> Self {
        Self { style: MAIN, ..self }
    }

    /// Sets the text of the button that sends the form.
    pub(crate) fn says(self, text: impl Display) -> Self {
        Self { button: text.to_string(), ..self }
    }

    /// Names the object on that button, where "Cancel" could be read as closing the form.
    pub(crate) fn confirm_as(self, what: &'static str) -> Self {
        let text = t!("{verb} {object}", self.label, term(what));
        self.says(text)
    }

    pub(crate) fn destructive(self, key: &'static str) -> Self {
        Self { style: GRAVE, key, ..self }
    }

    pub(crate) fn returns_to(self, back: String) -> Self {
        Self { back, ..self }
    }

    pub(crate) fn or_back_to(self, way_back: String) -> Self {
        Self { way_back, ..self }
    }

    pub(crate) fn switch(self, is_on: bool, name: String) -> Self {
        Self { switch: Some(is_on), name, ..self }
    }

    fn id(&self) -> String {
        format!("{}{}", self.path, self.row)
    }

    /// Returns the refusal, if the user has just sent this very form.
    fn refusal(&self) -> Option<&'a Refusal> {
        self.context.refusal.as_deref().filter(|it| it.form_id() == self.id())
    }

    /// A request that may have taken effect is repeated under its own key.
    fn nonce(&self) -> &str {
        let unsure = self.refusal().filter(|it| it.problem.status >= 500);
        unsure.map_or(&self.context.nonce, |it| it.form.one(super::KEY))
    }

    fn filled(&self, fields: &[Field]) -> Vec<Field> {
        let mut fields = fields.to_vec();
        if let Some(refusal) = self.refusal() {
            fields.iter_mut().for_each(|it| it.refill(refusal));
        }
        fields
    }

    fn is_used(fields: &[Field]) -> bool {
        fields.iter().any(|it| !it.value.is_empty() || it.fault.is_some())
    }
}
