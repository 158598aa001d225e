//! The values that `expect` reads besides the response.
//!
//! The worker evaluates the condition, because only it has the response before the commit. The
//! compiler marks a condition that reads more with an empty [`GIVEN`]. The planner fills it from the
//! run, and [`Dates`](super::Dates) adds the task's outputs on earlier dates.

use std::collections::BTreeMap;

use quorate_expression::{Context, ExpressionError, RENDERED_BYTES_MAX, Type, Types, evaluate};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::Reads;
use super::expression::{RESPONSE, TemplateError};
use crate::types::id::Json;
use crate::types::workflow::{Action, Definition, ParamKind, Term};

/// The field next to a condition that holds its [`Given`].
pub const GIVEN: &str = "given";

/// The name of each output's median over the earlier dates.
pub const USUAL: &str = "usual";

/// The name of each output's newest earlier value.
pub const LAST: &str = "previous";

/// The name of each output's list of earlier values.
pub const EARLIER: &str = "earlier";

/// The names that read earlier dates.
pub const BASELINES: [&str; 3] = [USUAL, LAST, EARLIER];

/// The inputs of a condition, as the worker receives them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Given {
    /// The parts of `params`, `run` and the other names that the condition reads.
    pub values: Map<String, Value>,
    /// The parameters among them that are declared as text.
    pub texts: Vec<String>,
    /// The run's time zone.
    pub timezone: Option<String>,
    /// For each output that the condition compares, its earlier values, newest first.
    pub earlier: BTreeMap<String, Vec<Value>>,
}

/// The types that a worker knows: the names of the parameters that are declared as text.
#[derive(Debug)]
pub struct TextParams(pub Vec<String>);

impl TextParams {
    /// Returns those of a definition.
    #[must_use]
    pub fn of(definition: &Definition) -> Self {
        let texts = definition.params.iter().filter(|(_, param)| param.kind == ParamKind::String);
        Self(texts.map(|(name, _)| name.to_string()).collect())
    }
}

impl Types for TextParams {
    fn entry(&self, root: &str, key: Option<&str>) -> Type {
        let is_text = root == "params" && self.0.iter().any(|name| Some(name.as_str()) == key);
        if is_text { Type::Text } else { Type::Json }
    }
}

/// Whether serialized parameters may have a [`GIVEN`]. Avoids parsing those of most tasks.
pub(super) fn may_have_given(params: &str) -> bool {
    params.contains("\"given\":{")
}

/// Returns the checks in [`RESPONSE`] that have a [`GIVEN`]. A poll has one for each sensor.
pub(super) fn checks(params: &mut Value) -> impl Iterator<Item = &mut Value> {
    let all = match params.get_mut(RESPONSE) {
        Some(Value::Array(all)) => all.as_mut_slice(),
        Some(one) => std::slice::from_mut(one),
        None => &mut [],
    };
    all.iter_mut().filter(|check| check.get(GIVEN).is_some())
}

/// Returns the conditions of an action that read more than the response.
#[must_use]
pub fn wide_expectations(action: &Action) -> Vec<String> {
    let own = if let Action::Work { params, .. } = action { Some(params) } else { None };
    let terms = action.wait().into_iter().flat_map(|wait| wait.terms());
    let looks =
        terms.filter_map(|it| if let Term::Look { params, .. } = it { Some(params) } else { None });
    let marked = own.into_iter().chain(looks).filter(|params| may_have_given(params.as_str()));
    let condition =
        |mut params: Value| Some(checks(&mut params).next()?["condition"].as_str()?.to_owned());
    marked.filter_map(|params| condition(params.value())).collect()
}

/// Whether rendered parameters need the outputs of earlier dates.
#[must_use]
pub fn compares_dates(params: &Json) -> bool {
    let compares =
        |check: &mut Value| check[GIVEN][EARLIER].as_object().is_some_and(|it| !it.is_empty());
    may_have_given(params.as_str()) && checks(&mut params.value()).any(compares)
}

/// Fills each [`GIVEN`] from the run. A value that is missing stays undefined for the condition.
pub(super) fn fill(
    params: &mut Value,
    context: &Context,
    definition: &Definition,
) -> Result<(), TemplateError> {
    for check in checks(params) {
        let reads = Reads::of_condition(check["condition"].as_str().unwrap_or_default());
        let mut given = Given { timezone: definition.timezone.clone(), ..Given::default() };
        for path in reads.paths().filter(|path| path[0] != RESPONSE) {
            copy_path(&mut given.values, path, context)?;
        }
        given.texts = TextParams::of(definition).0;
        given.texts.retain(|name| reads.has("params", name));
        // The item of a loop can have one of these names.
        let roots = BASELINES.into_iter().filter(|root| !given.values.contains_key(*root));
        let compared = roots.flat_map(|root| reads.names(root));
        // A worker refuses null, so no task is judged without its earlier values.
        let unread: Map<String, Value> = compared.map(|it| (it.to_owned(), Value::Null)).collect();
        check[GIVEN] = json!(given);
        check[GIVEN][EARLIER] = unread.into();
        let bytes = check[GIVEN].to_string().len();
        if bytes > RENDERED_BYTES_MAX {
            return Err(too_large(bytes));
        }
    }
    Ok(())
}

pub(super) fn too_large(bytes: usize) -> TemplateError {
    let reason = format!(
        "the values that it reads have {bytes} bytes, over the limit of {RENDERED_BYTES_MAX}; \
         compare smaller values, such as counts"
    );
    TemplateError { place: "expect".to_owned(), reason: ExpressionError::Failed { reason } }
}

/// Copies the value at a path. If there is none, copies only the maps that lead to it.
fn copy_path(
    mut values: &mut Map<String, Value>,
    path: &[String],
    context: &Context,
) -> Result<(), TemplateError> {
    let value = |template: String| evaluate(&format!("${{{{ {template} }}}}"), context);
    let mut written = path[0].clone();
    for (at, key) in path.iter().enumerate() {
        if at > 0 {
            written = format!("{written}[{}]", json!(key));
        }
        if value(format!("{written} is defined")) != Ok(Value::Bool(true)) {
            break;
        }
        if at + 1 == path.len() || value(format!("{written} is mapping")) != Ok(Value::Bool(true)) {
            let failed = |reason| TemplateError { place: "expect".to_owned(), reason };
            values.insert(key.clone(), value(written).map_err(failed)?);
            break;
        }
        let Value::Object(inner) = values.entry(key.as_str()).or_insert_with(|| json!({})) else {
            break;
        };
        values = inner;
    }
    Ok(())
}
