//! The task kind `uses`: the script of a template, with its inputs in the environment.
//!
//! The parameters are a [`Call`]. The input `day` becomes `INPUT_DAY`, and a list or map is JSON
//! there. A bash script also gets each list or map as an array, such as `input_args`. The code that
//! builds the arrays names only variables, so no value is ever parsed as code.

use quorate_spec::uses::call::{Builtin, Call, SCRIPT_KIND};
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::shell::Shell;
use super::{Context, Invocation, TaskKind};

/// Before version 4.4, bash treats an empty array as unset.
const OLD_BASH: &str = "((BASH_VERSINFO[0] * 100 + BASH_VERSINFO[1] >= 404)) || set +u; ";

/// The kind `uses`.
pub(crate) struct Uses {
    shell: Shell,
}

/// A template whose inputs are checked. It may contain secrets, so it does not implement `Debug`.
pub(crate) struct Checked {
    /// The template.
    pub(crate) call: Call,
    variables: Vec<(String, String)>,
    /// Code that goes in front of a script's first line, so that line numbers stay right.
    prelude: String,
}

impl Checked {
    /// Reads the parameters of an attempt.
    ///
    /// # Errors
    ///
    /// A human-readable reason if an input is invalid.
    pub(crate) fn of(params: &Value) -> Result<Self, String> {
        let mut call = Call::deserialize(params)
            .map_err(|error| format!("invalid parameters for a template: {error}"))?;
        if call.shell.is_null() {
            call.shell = json!("bash");
        }
        let (mut variables, mut prelude) = (Vec::new(), String::new());
        for (name, given) in call.given()? {
            variables.push((format!("INPUT_{}", name.to_ascii_uppercase()), given.text));
            let Some(items) = given.items.filter(|_| call.shell == "bash") else { continue };
            prelude.push_str(&format!("input_{name}=("));
            for item in items {
                let variable = format!("QUORATE_I{}", variables.len());
                prelude.push_str(&format!(" \"${variable}\""));
                variables.push((variable, item));
            }
            prelude.push_str(" ); ");
        }
        if !prelude.is_empty() {
            prelude.push_str(OLD_BASH);
        }
        Ok(Self { call, variables, prelude })
    }
}

impl Uses {
    /// Looks for shells in `path`.
    pub(crate) fn new(path: &str) -> Self {
        Self { shell: Shell::new(path) }
    }

    /// Builds the invocation of one of the template's scripts.
    ///
    /// # Errors
    ///
    /// A human-readable reason if the interpreter is missing.
    pub(crate) fn invocation(
        &self,
        checked: &Checked,
        script: &str,
        context: &Context<'_>,
    ) -> Result<Invocation, String> {
        let run = format!("{}{script}", checked.prelude);
        let params = json!({"run": run, "shell": checked.call.shell});
        let inputs = Some(checked.variables.clone());
        Ok(Invocation { inputs, ..self.shell.prepare(&params, context)? })
    }
}

impl TaskKind for Uses {
    fn name(&self) -> &'static str {
        SCRIPT_KIND
    }

    fn prepare(&self, params: &Value, context: &Context<'_>) -> Result<Invocation, String> {
        if let Some(Builtin::Email) = Builtin::of(params) {
            return Ok(Invocation::of_child(super::email::PROGRAM, params, context));
        }
        let checked = Checked::of(params)?;
        let script = checked.call.run.as_deref().ok_or("the template has no script")?;
        self.invocation(&checked, script, context)
    }
}
