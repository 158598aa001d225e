//! Environments: which one a task gets, and how its script reaches the task.
//!
//! DolphinScheduler pastes the environment's script in front of the task's command. The imported
//! environment therefore keeps the script as text in a variable. A shell or Python task evaluates it
//! in its own shell, and any other task gets it through the setup script.

use std::collections::BTreeSet;

use super::catalog::Entry;
use super::context::{Context, Shared};
use super::fields;
use super::model::{Code, Installation, Task, Workflow};
use super::text::{Text, escape, quote};
use crate::report::NeedKind;
use crate::yaml::Map;
use crate::{names, password};

/// The variable that holds the script.
const SCRIPT: &str = "DOLPHIN_ENV";

/// The variable by which a task says that it evaluates the script itself. Its value says whose
/// environment the task gets.
pub(super) const IN_TASK: &str = "DOLPHIN_ENV_IN_TASK";
pub(super) const OF_RUN: &str = "run";
pub(super) const OF_TASK: &str = "task";

/// Bash code that runs the script. The `:` keeps a last line such as `test -f x && . x` from ending
/// a shell that has `set -e`.
pub(super) const EVALUATE: &str = "eval \"$DOLPHIN_ENV\"$'\\n:'";

/// DolphinScheduler's command lines read the listed variables, even if they are not exported.
const SETUP: &str = r#"if [ -z "$DOLPHIN_ENV_IN_TASK" ]; then
  set +ae; BASEDIR=$PWD; eval "$DOLPHIN_ENV"
  export DATAX_HOME DATAX_LAUNCHER FLINK_HOME PYTHON_HOME PYTHON_LAUNCHER SEATUNNEL_HOME SPARK_HOME
else
  YARN_SETUP='BASEDIR=$PWD; eval "$DOLPHIN_ENV"'
fi
"#;

/// The parameter by which a parent selects the environment of a sub-workflow's run.
pub(super) const PARAMETER: &str = "dolphinscheduler_environment";

/// The environment that a run gives to its tasks. An empty code takes their own environment away.
pub(super) type RunEnvironment = Option<Code>;

pub(super) fn is_default_group(group: &str) -> bool {
    matches!(group, "" | "default")
}

/// The value of [`PARAMETER`].
fn label(run: &RunEnvironment) -> &str {
    run.as_deref().map_or("default", |code| if code.is_empty() { "none" } else { code })
}

impl Workflow {
    /// Whether a task takes the environment of its run. Before 3.2.2, the environment follows the
    /// worker group.
    fn follows_run(&self, task: &Task) -> bool {
        if self.since(3, 2, 2) {
            task.environment.is_empty()
        } else {
            is_default_group(&task.worker_group)
        }
    }

    /// The environment of a run that has no parent.
    pub(super) fn run_environment(&self) -> RunEnvironment {
        let schedule = self.schedule.as_ref()?;
        let applies = if self.since(3, 2, 2) {
            !schedule.environment.is_empty()
        } else {
            !is_default_group(&schedule.worker_group)
        };
        applies.then(|| schedule.environment.clone())
    }

    /// The environment of the run that a sub-workflow task starts.
    pub(super) fn passed_environment(&self, task: &Task, run: &RunEnvironment) -> RunEnvironment {
        if self.since(3, 3, 0) || self.follows_run(task) {
            run.clone()
        } else {
            Some(task.environment.clone())
        }
    }

    fn environment_of<'t>(&self, task: &'t Task, run: &'t RunEnvironment) -> &'t str {
        run.as_ref().filter(|_| self.follows_run(task)).unwrap_or(&task.environment)
    }
}

impl<'c, 'a: 'c> Context<'c, 'a> {
    /// The codes of the environments that the current task may get.
    fn environment_codes(&self) -> BTreeSet<&'c str> {
        let (entry, task) = (self.entry, self.scope.task.map(|at| self.task(at)));
        let runs = entry.run_environments.iter();
        let codes = runs.filter_map(|run| Some(entry.workflow.environment_of(task?, run)));
        codes.filter(|code| !code.is_empty()).collect()
    }

    pub(super) fn has_environment(&self) -> bool {
        !self.environment_codes().is_empty()
    }

    /// The value of [`IN_TASK`], if the task has an environment or a start can give it one.
    pub(super) fn environment_source(&self) -> Option<&'static str> {
        let site = self.catalog.installation;
        let follows = self.workflow.follows_run(self.task(self.scope.task?));
        let may_get = follows && (site.is_live || !site.environments.is_empty());
        (may_get || self.has_environment()).then_some(if follows { OF_RUN } else { OF_TASK })
    }

    /// The scripts of these environments as one text, or `None` if the input lacks one.
    pub(super) fn environment_scripts(&self) -> Option<String> {
        let known = &self.catalog.installation.environments;
        let script = |code| Some(format!("{}\n", known.get(code)?.script));
        self.environment_codes().into_iter().map(script).collect()
    }

    /// The value of the task's key `environment`. Adds the secrets that the task must list.
    pub(super) fn environment_key(&mut self, task: &Task, secrets: &mut Vec<String>) -> String {
        let workflow = self.workflow;
        self.by_run(|this, run| this.environment(workflow.environment_of(task, run), secrets))
    }

    /// Gives a sub-workflow the environment of its run.
    pub(super) fn pass_environment(&mut self, task: &Task, child: &Entry<'_>, params: &mut Map) {
        let workflow = self.workflow;
        let passed = |run: &RunEnvironment| workflow.passed_environment(task, run);
        if child.run_environments.len() > 1 {
            params.set(PARAMETER, self.by_run(|_, run| label(&passed(run)).to_owned()));
        } else if child.workflow.stored_as.is_some()
            && self.entry.run_environments.iter().filter_map(passed).any(|code| !code.is_empty())
        {
            self.changed("the sub-workflow does not inherit the environment; set it on its tasks");
        }
    }

    /// The declaration of [`PARAMETER`], if the runs of the workflow differ in their environment.
    pub(super) fn environment_param(&self) -> Option<Map> {
        let default = self.workflow.run_environment();
        let param = Map::new().with("default", escape(label(&default)));
        let description = "The code of the environment that the parent workflow passes on";
        (self.entry.run_environments.len() > 1).then(|| param.with("description", description))
    }

    /// Returns a template that selects a value by the run's environment.
    fn by_run(&mut self, mut text: impl FnMut(&mut Self, &RunEnvironment) -> String) -> String {
        let runs = &self.entry.run_environments;
        let all: Vec<_> = runs.iter().map(|run| (label(run), text(self, run))).collect();
        if let Some((_, first)) = all.first()
            && all.iter().all(|(_, other)| other == first)
        {
            return escape(first);
        }
        let pairs = all.iter().map(|(label, text)| format!("{}: {}", quote(label), quote(text)));
        let pairs = Vec::from_iter(pairs).join(", ");
        Text::value(format!("{{{pairs}}}[params.{PARAMETER}]")).template()
    }

    /// Declares an environment, and returns its new name. The empty code gives one without a script.
    fn environment(&mut self, code: &str, secrets: &mut Vec<String>) -> String {
        let installation = self.catalog.installation;
        if let Some(name) = self.stored_name("environments", code) {
            // The tasks of release 0.3 list the secrets of their environment.
            let listed = fields::list(&installation.stored_ids["environment_secrets"][code]);
            secrets.extend(listed.iter().map(fields::text));
            return name;
        }
        let known = installation.environments.get(code);
        let script = known.map(|one| one.script.as_str()).unwrap_or_default();
        let name = self.shared.environments.get(code).map(|(name, _)| name.clone());
        let name = name.unwrap_or_else(|| {
            let unnamed = format!("environment-{}", label(&Some(code.to_owned())));
            let name = known.map_or(unnamed, |one| one.name.clone());
            self.shared.environment_names.claim(&names::workflow(&name))
        });
        if script.trim().is_empty() && !code.is_empty() {
            let purpose =
                "its script is not in the input; add it as DOLPHIN_ENV in the project file";
            self.notes.need(NeedKind::Environment, &name, purpose);
            self.needs_work(format!("the environment {name} is empty until you add its script"));
        } else if script.contains("\r\n") {
            self.changed(format!("the environment {name} lost the CR at the end of each line"));
        }
        let mut env = Map::new();
        self.scope.owner = Some(name.clone());
        let script = password::hide_in_shell(&script.replace("\r\n", "\n"), &mut |password| {
            let purpose = format!("a password in the environment {name}");
            let secret = self.secret(password, "password", purpose);
            env.set(&secret, Text::secret(&secret).template());
            secret
        });
        self.scope.owner = None;
        self.shared.environments.insert(code.to_owned(), (name.clone(), definition(env, script)));
        name
    }
}

fn definition(secrets: Map, script: String) -> Map {
    // Without a line break, `apply` would take `$NAME` for a mistake.
    let script = if script.contains('\n') || script.is_empty() { script } else { script + "\n" };
    Map::new().with("env", secrets.with(SCRIPT, escape(&script))).with("setup", SETUP)
}

/// Declares the environments that no task names, because a start can select any. An environment
/// with a password is left out, since it would need a secret in every namespace.
pub(super) fn declare_unused(installation: &Installation, shared: &mut Shared<'_>) {
    for (code, found) in &installation.environments {
        let mut has_password = false;
        let script = password::hide_in_shell(&found.script.replace("\r\n", "\n"), &mut |_| {
            has_password = true;
            String::new()
        });
        if !has_password && !script.trim().is_empty() && !shared.environments.contains_key(code) {
            let name = shared.environment_names.claim(&names::workflow(&found.name));
            shared.environments.insert(code.clone(), (name, definition(Map::new(), script)));
        }
    }
}
