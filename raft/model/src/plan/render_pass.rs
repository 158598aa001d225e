//! Renders the strings of one task under a shared size limit, and records where its secrets go.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_expression::{
    Context, ExpressionError, Piece, RENDERED_BYTES_MAX, is_one_expression, is_template,
    pieces_with,
};
use serde_json::Value;

use super::expression::TemplateError;
use super::variable::SettingsLog;
use crate::state::State;
use crate::types::namespace::Namespace;
use crate::types::secret::{SecretPlace, SecretSlot};
use crate::types::setting::SettingKind;
use crate::types::workflow::kind::Service;
use crate::types::workflow::{Definition, KindFacts, TaskDefinition};

/// Maximum nesting of a value that an expression puts into a task's parameters, including the
/// levels around it. The worker cannot read parameters beyond 128 levels.
const DEPTH_MAX: usize = 100;

/// Renders strings under a shared size limit of [`RENDERED_BYTES_MAX`].
pub(super) struct RenderPass {
    pub(super) context: Context,
    /// See [`Definition::keeps_types`].
    pub(super) keeps_types: bool,
    /// The namespace in which secrets and environments are looked up.
    pub(super) namespace: Namespace,
    /// The bytes counted against the limit so far.
    bytes: usize,
    /// Maps expressions that refer to a secret to the secret's name.
    named: Arc<BTreeMap<String, String>>,
    /// The positions where secrets must be inserted.
    pub(super) secrets: Vec<SecretSlot>,
    /// The distinct setup scripts of the environments selected so far.
    pub(super) setups: Vec<String>,
    /// Receives the selected environments.
    pub(super) log: Option<SettingsLog>,
}

/// The location of a string in a task's parameters.
pub(super) struct ParamPath {
    /// Human-readable: `http.headers.accept`.
    name: String,
    /// As a JSON pointer: `/headers/accept`.
    pointer: String,
    /// Whether these are the parameters of an HTTP request.
    is_request: bool,
}

impl ParamPath {
    pub(super) fn of_kind(kind: &str) -> Self {
        Self { name: kind.to_owned(), pointer: String::new(), is_request: is_request(kind) }
    }

    fn item(&self, at: usize) -> Self {
        let (name, pointer) = (&self.name, &self.pointer);
        Self { name: format!("{name}[{at}]"), pointer: format!("{pointer}/{at}"), ..*self }
    }

    fn field(&self, field: &str) -> Self {
        let (name, pointer) = (&self.name, &self.pointer);
        let step = field.replace('~', "~0").replace('/', "~1");
        Self { name: format!("{name}.{field}"), pointer: format!("{pointer}/{step}"), ..*self }
    }

    /// The first steps of the pointer. A check of a sensor has the parameters of a task.
    fn steps(&self) -> Vec<&str> {
        let steps: Vec<&str> = self.pointer.split('/').skip(1).take(6).collect();
        if let ["looks", _, "params", own @ ..] = &steps[..] { own.to_vec() } else { steps }
    }

    fn is_url(&self) -> bool {
        self.is_request && matches!(self.steps()[..], ["url" | "path"] | ["job", "poll"])
    }

    /// Lists every place in which an expression keeps its type.
    fn takes(&self, keeps_types: bool) -> Takes {
        match (&self.steps()[..], keeps_types) {
            // A whole input of a template stays text, which its declared type parses.
            (["body", "json", ..], _) | (["params", _, ..] | ["with", _, _, ..], true) => {
                Takes::Any
            }
            (["params", _], false) => Takes::TextOrList,
            (["query", _, _] | ["body", "form", _, _], _) if self.is_request => Takes::TextOrList,
            _ => Takes::Text,
        }
    }
}

fn is_request(kind: &str) -> bool {
    KindFacts::of(kind).connections.iter().any(|(_, service)| *service == Service::Http)
}

/// The results that a place takes from a single expression. Any other result becomes text.
enum Takes {
    Text,
    TextOrList,
    Any,
}

/// Whether lists and maps are nested in `value` to more than `levels` levels.
fn is_deeper_than(value: &Value, levels: usize) -> bool {
    let is_deep = |inner| is_deeper_than(inner, levels - 1);
    match value {
        Value::Array(items) => levels == 0 || items.iter().any(is_deep),
        Value::Object(fields) => levels == 0 || fields.values().any(is_deep),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => false,
    }
}

impl RenderPass {
    pub(super) fn new(context: Context) -> Self {
        Self::with_named_secrets(context, Arc::default())
    }

    pub(super) fn with_named_secrets(
        context: Context,
        named: Arc<BTreeMap<String, String>>,
    ) -> Self {
        Self {
            context,
            keeps_types: false,
            namespace: Namespace::DEFAULT,
            bytes: 0,
            named,
            secrets: Vec::new(),
            setups: Vec::new(),
            log: None,
        }
    }

    /// Renders a string for a worker. Secrets are omitted and their positions recorded.
    fn text_with_secrets(
        &mut self,
        state: &State,
        place: &str,
        slot: &SecretPlace,
        (text, is_url): (&str, bool),
    ) -> Result<String, TemplateError> {
        let mut rendered = String::new();
        let named = Arc::clone(&self.named);
        let named = |expression: &str| named.get(expression).map(String::as_str);
        for piece in pieces_with(text, named) {
            match piece {
                Piece::Text(text) if is_url => {
                    let part = quorate_expression::render_url(&rendered, text, &self.context);
                    rendered.push_str(&self.counted(place, text, part)?);
                }
                Piece::Text(text) => rendered.push_str(&self.text(place, text)?),
                Piece::Secret(secret) => {
                    let at = u32::try_from(rendered.len()).unwrap_or(u32::MAX);
                    let found = state.find_setting(SettingKind::Secret, &self.namespace, secret);
                    let (secret, _) = found.ok_or_else(|| {
                        let secret = self.namespace.resolve_text(secret);
                        let reason =
                            format!("secret {secret} not found; run `quorate secret set {secret}`");
                        let reason = ExpressionError::Failed { reason };
                        TemplateError { place: place.to_owned(), reason }
                    })?;
                    let (secret, place) = (secret.clone(), slot.clone());
                    self.secrets.push(SecretSlot { secret, place, at });
                }
            }
        }
        Ok(rendered)
    }

    /// Renders a task's environment. Overridden values are not evaluated.
    pub(super) fn env(
        &mut self,
        state: &State,
        definition: &Definition,
        task: &TaskDefinition,
    ) -> Result<BTreeMap<String, String>, TemplateError> {
        let mut texts = BTreeMap::new();
        for (picked, own) in
            [(&definition.environment, &definition.env), (&task.environment, &task.env)]
        {
            let picked = picked.as_ref().map(|name| self.environment(state, name)).transpose()?;
            if let Some((stored, is_older)) = picked {
                texts.extend(stored.iter().map(|(name, text)| (name, (text, is_older))));
            }
            texts.extend(own.iter().map(|(name, text)| (name, (text, definition.is_older()))));
        }
        let own = self.context.clone();
        let render = |(name, (text, is_older)): (&String, (&String, bool))| {
            let slot = SecretPlace::Env(name.clone());
            let place = format!("env.{name}");
            self.context = own.clone().converting(is_older);
            Ok((name.clone(), self.text_with_secrets(state, &place, &slot, (text, false))?))
        };
        let rendered = texts.into_iter().map(render).collect();
        self.context = own;
        rendered
    }

    /// Looks up the named environment that a workflow or task selects, and whether it is older.
    fn environment<'s>(
        &mut self,
        state: &'s State,
        name: &str,
    ) -> Result<(&'s BTreeMap<String, String>, bool), TemplateError> {
        let place = "environment";
        let name = self.text(place, name)?;
        let found = state.find_setting(SettingKind::Environment, &self.namespace, &name);
        if let Some(log) = &self.log {
            log.note(SettingKind::Environment, &name, found.map(|(_, it)| it));
        }
        let setup = found.and_then(|(_, it)| it.value.setup()).map(str::to_owned);
        if let Some(setup) = setup.filter(|setup| !self.setups.contains(setup)) {
            self.setups.push(setup);
        }
        found.and_then(|(_, it)| Some((it.value.env()?, it.is_older()))).ok_or_else(|| {
            let name = self.namespace.resolve_text(&name);
            let reason = format!(
                "environment {name:?} not found; create it with `quorate environment set \
                 {name} NAME=VALUE`"
            );
            TemplateError { place: place.to_owned(), reason: ExpressionError::Failed { reason } }
        })
    }

    pub(super) fn text(&mut self, place: &str, text: &str) -> Result<String, TemplateError> {
        let rendered = quorate_expression::render(text, &self.context);
        self.counted(place, text, rendered)
    }

    fn counted(
        &mut self,
        place: &str,
        text: &str,
        rendered: Result<String, ExpressionError>,
    ) -> Result<String, TemplateError> {
        let rendered =
            rendered.map_err(|reason| TemplateError { place: place.to_owned(), reason })?;
        // Count only the growth. The template is already in the log, and may be long.
        self.count(place, rendered.len().saturating_sub(text.len()))?;
        Ok(rendered)
    }

    fn count(&mut self, place: &str, bytes: usize) -> Result<(), TemplateError> {
        self.bytes = self.bytes.saturating_add(bytes);
        if self.bytes <= RENDERED_BYTES_MAX {
            return Ok(());
        }
        let reason = ExpressionError::TooLarge { bytes: self.bytes };
        Err(TemplateError { place: place.to_owned(), reason })
    }

    /// Evaluates every string in a tree.
    pub(super) fn value(&mut self, place: &str, value: &mut Value) -> Result<(), TemplateError> {
        match value {
            Value::String(text) if is_template(text) => {
                let failed = |reason| TemplateError { place: place.to_owned(), reason };
                *value = quorate_expression::evaluate(text, &self.context).map_err(failed)?;
                self.count(place, value.to_string().len())
            }
            Value::Array(items) => {
                let mut items = items.iter_mut().enumerate();
                items.try_for_each(|(at, item)| self.value(&format!("{place}[{at}]"), item))
            }
            Value::Object(fields) => {
                let mut fields = fields.iter_mut();
                fields.try_for_each(|(name, field)| self.value(&format!("{place}.{name}"), field))
            }
            Value::String(_) | Value::Null | Value::Bool(_) | Value::Number(_) => Ok(()),
        }
    }

    /// Whether a string is an expression that keeps its type. A secret is always a string.
    fn has_type(&self, place: &ParamPath, text: &str) -> bool {
        let named = |expression: &str| self.named.get(expression).map(String::as_str);
        let is_single =
            || matches!(pieces_with(text, named)[..], [Piece::Text(_)]) && is_one_expression(text);
        let result = || quorate_expression::evaluate(text, &self.context);
        match place.takes(self.keeps_types) {
            Takes::Text => false,
            Takes::TextOrList => is_single() && result().is_ok_and(|value| value.is_array()),
            Takes::Any => is_single(),
        }
    }

    /// Replaces an expression with its value.
    fn typed(&mut self, place: &ParamPath, value: &mut Value) -> Result<(), TemplateError> {
        self.value(&place.name, value)?;
        let around = place.pointer.matches('/').count();
        if !is_deeper_than(value, DEPTH_MAX.saturating_sub(around)) {
            return Ok(());
        }
        let reason = format!(
            "the value exceeds the nesting limit of {DEPTH_MAX} levels; pass it as text, \
             with the `json` filter"
        );
        Err(TemplateError { place: place.name.clone(), reason: ExpressionError::Failed { reason } })
    }

    /// Renders every string in a tree. A single expression keeps its type if its place allows.
    pub(super) fn strings(
        &mut self,
        state: &State,
        place: &ParamPath,
        value: &mut Value,
    ) -> Result<(), TemplateError> {
        match value {
            Value::String(text) if self.has_type(place, text) => {
                self.typed(place, value)?;
            }
            Value::String(text) => {
                let slot = SecretPlace::Params(place.pointer.clone());
                *text =
                    self.text_with_secrets(state, &place.name, &slot, (text, place.is_url()))?;
            }
            Value::Array(items) => {
                for (at, item) in items.iter_mut().enumerate() {
                    self.strings(state, &place.item(at), item)?;
                }
            }
            Value::Object(fields) => {
                let is_check = matches!(place.steps()[..], ["looks", _]);
                let kind = fields.get("kind").and_then(Value::as_str).filter(|_| is_check);
                let is_request = kind.map_or(place.is_request, is_request);
                for (name, field) in fields {
                    self.strings(state, &ParamPath { is_request, ..place.field(name) }, field)?;
                }
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn size_limit_is_shared_by_all_strings_of_a_task() {
        let mut context = Context::default();
        context.set("params", &json!({"long": "x".repeat(200_000)}));
        let text = "${{ params.long }}";
        let mut pass = RenderPass::new(context);
        let known = "y".repeat(300_000);
        let added = pass.text("known", &format!("{known}${{{{ 1 }}}}"));
        assert!(added == Ok(format!("{known}1")), "template text does not count");
        assert_eq!(pass.text("first", text).map(|text| text.len()), Ok(200_000));
        let place = "second".to_owned();
        let reason = ExpressionError::TooLarge { bytes: 400_000 - 2 * text.len() };
        assert_eq!(pass.text("second", text), Err(TemplateError { place, reason }));
    }
}
