//! Writes the tasks of a rehearsal. A probe starts like a real script, but only looks around.

use std::collections::{BTreeMap, BTreeSet};

use quorate_expression::shell_commands;
use quorate_model::workflow::WorkKind;
use quorate_wire::view::{TaskDefinitionView, WorkflowView};
use serde::Deserialize;
use serde_json::{Value, json};

/// The start of the script of every Airflow task.
const AIRFLOW: &str = "from _quorate.quorate._airflow.host import main\n";

/// Words after which the command itself follows.
const PREFIXES: [&str; 12] =
    ["!", "{", "do", "elif", "else", "exec", "if", "nohup", "then", "time", "until", "while"];

/// After one of these commands, a script's text no longer says which programs it needs.
const OPAQUE: [&str; 10] =
    [".", "[[", "alias", "case", "command", "eval", "hash", "source", "type", "which"];

/// Programs whose first argument is a script.
const INTERPRETERS: [&str; 6] = ["bash", "sh", "python", "python3", "perl", "Rscript"];

/// Prints the modules that the scripts in `SCRIPTS` import at their top, and that do not exist.
const IMPORTS: &str = r#"
import ast, importlib.util
for script in SCRIPTS:
    try:
        body = ast.parse(script).body
    except SyntaxError:
        continue
    for node in body:
        if isinstance(node, ast.Import):
            names = [it.name for it in node.names]
        elif isinstance(node, ast.ImportFrom) and not node.level:
            names = [node.module]
        elif "sys" in [it.id for it in ast.walk(node) if isinstance(it, ast.Name)]:
            break
        else:
            continue
        for name in (it.partition(".")[0] for it in names):
            if not importlib.util.find_spec(name):
                print("the Python module " + name + " is missing")
"#;

/// How a probe looks at its scripts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Language {
    /// The script of one task of the DAG. Loading that task loads them all.
    Airflow(String),
    Python,
    Shell,
}

/// The scripts of a workflow that start in the same way.
#[derive(Clone, Debug)]
pub(super) struct Probe {
    language: Language,
    /// The task keys that decide what a script finds on its worker.
    keys: Value,
    scripts: BTreeSet<String>,
}

/// The outputs of a probe.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Seen {
    /// One finding on each line.
    pub(super) stdout: String,
    /// The shell scripts of a DAG's operators.
    pub(super) scripts: BTreeSet<String>,
    /// The id and the path of the folder in which a DAG's tasks leave files.
    pub(super) checkout: Option<(String, String)>,
}

/// Returns the probes for the tasks that one worker may run.
pub(super) fn probes(workflow: &WorkflowView, tasks: &[&TaskDefinitionView]) -> Vec<Probe> {
    let mut found: BTreeMap<String, Probe> = BTreeMap::new();
    for task in tasks.iter().filter(|it| WorkKind::Run.is(&it.kind)) {
        let script = task.params["run"].as_str().unwrap_or_default();
        let shell = &task.params["shell"];
        let program = shell.as_str().or_else(|| shell[0].as_str()).unwrap_or("bash");
        let (mut keys, name) = (keys(workflow, task), program.rsplit('/').next().unwrap_or(""));
        let (language, script) = if script.starts_with(AIRFLOW) {
            if task.hook.is_some() {
                continue;
            }
            (keys["shell"], keys["api_access"]) = (json!("python"), json!(true));
            keys["preload"] = json!(task.workspace.as_ref().map(|it| &it.preload));
            (Language::Airflow(script.to_owned()), None)
        } else if name.starts_with("python") {
            keys["shell"] = json!(program);
            (Language::Python, Some(script))
        } else if ["bash", "sh", "dash"].contains(&name) {
            (Language::Shell, Some(script))
        } else {
            (Language::Shell, Some(program))
        };
        let new = Probe { language, keys: keys.clone(), scripts: BTreeSet::new() };
        found.entry(keys.to_string()).or_insert(new).scripts.extend(script.map(str::to_owned));
    }
    found.into_values().collect()
}

/// Whether a value needs no run. An Airflow workflow starts its own with an empty expression.
pub(super) fn is_literal(text: &str) -> bool {
    let text = text.trim_start_matches("${{ \"\" }}");
    !text.contains("${{") && !text.contains("${%")
}

fn keys(workflow: &WorkflowView, task: &TaskDefinitionView) -> Value {
    let env = BTreeMap::from_iter(task.env.iter().filter(|it| is_literal(it.1)));
    let mut keys =
        json!({"env": env, "environment": task.environment.as_ref().filter(|it| is_literal(it))});
    // A view has paths from the top of the bundle, and a file from its own folder.
    let up = "../".repeat(workflow.folder.as_ref().map_or(0, |it| it.split('/').count()));
    let placed = |it: &String| if it.starts_with('/') { it.clone() } else { format!("{up}{it}") };
    if let Some(workspace) = &task.workspace {
        let path = Vec::from_iter(workspace.path.iter().map(placed));
        keys["path"] = json!(Some(path).filter(|it| !it.is_empty()));
        keys["workdir"] = json!(workspace.workdir.as_ref().map(placed));
        keys["python"] =
            json!(workspace.requirements.as_ref().map(|it| json!({"requirements": placed(it)})));
        keys["user"] = json!(workspace.user);
    }
    keys
}

impl Probe {
    /// Returns the probe that looks for the programs of a DAG's shell scripts.
    pub(super) fn of_operators(&self, scripts: BTreeSet<String>) -> Option<Self> {
        let is_first = self.scripts.is_empty() && !scripts.is_empty();
        is_first.then(|| Self { scripts, ..self.clone() })
    }

    /// Returns the task, without an id and a worker.
    pub(super) fn task(&self) -> Value {
        // Python reads this as a literal, and Quorate finds no expression in it.
        let literal = |value: Value| value.to_string().replace('$', "\\u0024");
        let needed = BTreeSet::from_iter(self.scripts.iter().flat_map(|it| checks(it)));
        let check = String::from_iter(needed) + ":\n";
        let mut task = self.keys.clone();
        task["run"] = json!(match &self.language {
            Language::Airflow(script) => {
                let check = literal(json!(if self.scripts.is_empty() { "" } else { &check }));
                let (entry, call) = (AIRFLOW.replace("main", "rehearse"), &script[AIRFLOW.len()..]);
                format!("{entry}def main(task): rehearse(task, {check})\n{call}")
            }
            Language::Python => format!("SCRIPTS = {}{IMPORTS}", literal(json!(self.scripts))),
            Language::Shell => check,
        });
        if !matches!(self.language, Language::Airflow(_)) {
            task["capture"] = json!("stdout");
        }
        if let Value::Object(keys) = &mut task {
            keys.retain(|_, value| !value.is_null());
        }
        task
    }
}

/// Returns a line of shell for each program or file that a script certainly starts.
fn checks(script: &str) -> Vec<String> {
    let mut parts = script.split("{{");
    let mut plain = parts.next().unwrap_or_default().to_owned();
    parts.for_each(|it| plain.extend(["$_", it.split_once("}}").map_or("", |it| it.1)]));
    let is_plain =
        |word: &&str| word.chars().all(|it| it.is_alphanumeric() || "_-+./".contains(it));
    let (mut lines, mut before, mut has_moved) = (Vec::new(), BTreeSet::new(), false);
    for command in shell_commands(&plain) {
        let mut words = command.iter().skip_while(|it| PREFIXES.contains(it) || it.contains('='));
        let (first, second) = (words.next().copied().unwrap_or(":"), words.next().copied());
        if OPAQUE.contains(&first) || command.iter().any(|it| it.starts_with("PATH=")) {
            break;
        }
        // An earlier command may have defined, written or installed what it has named.
        let is_given = |it: &&str| {
            let is_relative = it.contains('/') && !it.starts_with('/');
            is_plain(it)
                && !(has_moved && is_relative)
                && !before.contains(it.trim_start_matches("./"))
        };
        if is_given(&first) {
            lines.push(format!(
                "command -v -- {first} >/dev/null || echo the program {first} is missing\n"
            ));
        }
        let file = second.filter(|it| INTERPRETERS.contains(&first) && !it.starts_with('-'));
        if let Some(file) = file.filter(|it| is_given(it) && (!has_moved || it.starts_with('/'))) {
            lines.push(format!("test -e {file} || echo the script {file} is missing\n"));
        }
        has_moved |= ["cd", "pushd"].contains(&first);
        before.extend(
            command
                .iter()
                .map(|it| it.trim_start_matches(['>', '.']).trim_end_matches(['(', ')', '{']))
                .flat_map(|it| [it, it.trim_start_matches('/')]),
        );
    }
    lines
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_what_a_script_certainly_starts_is_checked() {
        for (script, wanted) in [
            ("A=1 dbt run | tee log 2>&1 && ./load # no\n", "dbt tee ./load"),
            ("if psql \\\n -c 'a; b'; then x ${{ a | b }}; fi", "psql x fi"),
            ("cat <<END\nno program\nEND\npython3 job.py", "cat python3 job.py"),
            ("cd jobs; ./a; bash b.sh; bash /c.sh", "cd bash /c.sh"),
            ("step() { sed; }\nstep; gcc -o made x.c; ./made; $TOOL", "gcc"),
            ("make; source venv/bin/activate; dbt", "make"),
        ] {
            let lines = super::checks(script);
            let names = lines.iter().filter_map(|it| it.rsplit(' ').nth(2));
            assert_eq!(Vec::from_iter(names).join(" "), wanted, "{script}");
        }
    }
}
