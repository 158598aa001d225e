//! Checks a reference to an output of a task.

use quorate_model::Name;
use quorate_model::workflow::{Action, TaskDefinition, WorkKind};
use serde_json::Value as Json;

use super::BadReference;
use crate::kind::Kind;
use crate::{name, uses};

/// Checks an output name, for the kinds of task whose outputs the file determines.
pub(super) fn check_output(
    task: &TaskDefinition,
    output: Option<&str>,
) -> Result<(), BadReference> {
    let known: Vec<String> = match &task.action {
        _ if task.for_each.is_some() => {
            let is_name = |output: &&str| !output.starts_with(|c: char| c.is_ascii_digit());
            let Some(output) = output.filter(is_name) else { return Ok(()) };
            let message = format!("`{}` uses `for_each`, so its outputs are a list", task.id);
            let help = format!(
                "use `outputs[0].{output}` or `outputs | map(attribute=\"{output}\") | list`"
            );
            return Err(BadReference::new(message, Some(help)));
        }
        Action::Approval(approval) => approval.inputs.keys().map(Name::to_string).collect(),
        Action::Work { kind, params }
            if Kind::find(kind.as_str()).and_then(Kind::response).is_some() =>
        {
            let params = params.value();
            let outputs = params.pointer("/response/outputs").and_then(Json::as_object);
            // By default, a query outputs the columns of its row.
            if outputs.is_none() && WorkKind::Sql.is(kind.as_str()) {
                return Ok(());
            }
            outputs.into_iter().flatten().map(|(name, _)| name.clone()).collect()
        }
        Action::Work { kind, params } if uses::keys(kind.as_str()).is_some() => {
            let params = params.value();
            let Some(declared) = params["outputs"].as_array() else { return Ok(()) };
            declared.iter().filter_map(Json::as_str).map(str::to_owned).collect()
        }
        Action::Work { .. } | Action::Workflow(_) => return Ok(()),
        // A sensor outputs what it found.
        Action::Wait(_) if task.poll.is_some() => return Ok(()),
        Action::Noop | Action::Switch(_) | Action::Wait(_) => Vec::new(),
    };
    if known.is_empty() {
        return Err(BadReference::new(format!("`{}` has no outputs", task.id), None));
    }
    let is_known = |output: &&str| known.iter().any(|name| name == output);
    let Some(output) = output.filter(|output| !is_known(output)) else { return Ok(()) };
    let help = match name::nearest(output, known.iter().map(String::as_str)) {
        Some(near) => format!("did you mean `{near}`?"),
        None => format!("available outputs: {}", known.join(", ")),
    };
    Err(BadReference::new(format!("`{}` has no output `{output}`", task.id), Some(help)))
}
