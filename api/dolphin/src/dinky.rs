//! Runs the `DINKY` tasks that Dinky posts, as scripts that submit a job and wait for it.

use quorate_import::live;
use serde_json::{Value, json};

use crate::call::merged;
use crate::failure::{Result, Status};
use crate::workflow::{items, text};

const CLIENT: &str = include_str!("dinky.py");

/// The positions of the replaced tasks, each with its parameters but the local ones.
pub(crate) struct Replaced(Vec<(usize, Value)>);

/// Replaces each `DINKY` task of an export with a `SHELL` task.
pub(crate) fn to_scripts(export: &mut Value) -> Result<Replaced> {
    let (globals, mut replaced) = (export["processDefinition"]["globalParamList"].clone(), vec![]);
    let tasks = export["taskDefinitionList"].as_array_mut().into_iter().flatten().enumerate();
    for (at, task) in tasks.filter(|(_, task)| task["taskType"] == "DINKY") {
        let params = &task["taskParams"];
        let [address, id, online] = ["address", "taskId", "online"].map(|key| text(&params[key]));
        if address.is_empty() || id.is_empty() || live::has_password("address", &address) {
            let why = "a DINKY task needs a taskId, and an address without a password";
            return Err(Status::NotConverted.because(why));
        }
        let locals = items(&params["localParams"]);
        let names: Vec<_> =
            items(&globals).iter().chain(locals).map(|it| text(&it["prop"])).collect();
        if names.iter().any(|name| !name.chars().all(|c| c.is_alphanumeric() || "_.-".contains(c)))
        {
            let why =
                "the parameters of a DINKY task need names of letters, digits, `_`, `.` and `-`";
            return Err(Status::NotConverted.because(why));
        }
        let exports = names.iter().enumerate();
        let exports: String =
            exports.map(|(at, name)| format!("export DINKY_{at}=\"${{{name}}}\"\n")).collect();
        let words = [&address, &id, &online].into_iter().chain(&names);
        let words: String = words.map(|it| format!(" '{}'", it.replace('\'', r"'\''"))).collect();
        let script = format!("{exports}exec python3 -{words} <<'PYTHON'\n{CLIENT}PYTHON\n");
        replaced.push((at, json!({"address": address, "taskId": id, "online": online == "true"})));
        task["taskParams"] = json!({"rawScript": script, "localParams": locals});
        task["taskType"] = "SHELL".into();
    }
    Ok(Replaced(replaced))
}

/// Undoes `to_scripts`. The local parameters keep the references that replace their passwords.
pub(crate) fn restore(export: &mut Value, Replaced(replaced): Replaced) {
    for (at, params) in replaced {
        let task = &mut export["taskDefinitionList"][at];
        let locals = json!({"localParams": task["taskParams"]["localParams"]});
        (task["taskType"], task["taskParams"]) = ("DINKY".into(), merged(params, locals));
    }
}
