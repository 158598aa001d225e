//! The environment of a task: a few variables from the worker, the workflow's `env`, and the
//! `QUORATE_*` variables that identify the attempt.

use std::collections::BTreeMap;
use std::path::Path;

use quorate_model::plan::INHERITED_VARIABLES;
use quorate_model::{Dispatch, Name};
use quorate_runtime::http::Proxies;

use crate::keeper::MARKER;
use crate::task::SPEC;

/// Maximum total size of names and values. The kernel allows more, but copies the environment into
/// every process that the task starts.
const ENV_BYTES_MAX: usize = 64 * 1024;

/// The default `PATH`, used if the worker has none.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The base environment of every task. It may contain secrets, so it does not implement `Debug`.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct BaseEnv(BTreeMap<String, String>);

/// The environment of one attempt. It may contain secrets, so it does not implement `Debug`.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Env(BTreeMap<String, String>);

impl BaseEnv {
    /// Reads the inherited variables from this process.
    pub(crate) fn of_this_process() -> Self {
        let passed_on = INHERITED_VARIABLES.into_iter();
        let set = passed_on.filter_map(|name| Some((name.to_owned(), std::env::var(name).ok()?)));
        let Self(mut env) = Self::portable();
        env.extend(set);
        env.entry("PATH".to_owned()).or_insert_with(|| PATH.to_owned());
        env.entry("LANG".to_owned()).or_insert_with(|| "C.UTF-8".to_owned());
        let user = user_name();
        env.extend(["USER", "LOGNAME"].map(|name| (name.to_owned(), user.clone())));
        Self(env)
    }

    /// Returns an environment without any variable of this machine.
    pub(crate) fn portable() -> Self {
        // Python buffers output to a pipe, and loses it when the task is killed.
        Self([("PYTHONUNBUFFERED".to_owned(), "1".to_owned())].into())
    }

    /// Like [`complete`](Self::complete), but returns the variables.
    ///
    /// # Errors
    ///
    /// As for `complete`.
    pub(crate) fn variables(
        &self,
        dispatch: &Dispatch,
        workflow: &Name,
        id: &Name,
        given: BTreeMap<String, String>,
    ) -> Result<BTreeMap<String, String>, String> {
        self.complete(dispatch, workflow, id, given).map(|env| env.0)
    }

    /// Adds or replaces variables.
    pub(crate) fn with(mut self, variables: &BTreeMap<String, String>) -> Self {
        self.0.extend(variables.clone());
        self
    }

    /// Returns the value of `PATH`.
    pub(crate) fn path(&self) -> &str {
        &self.0["PATH"]
    }

    /// Adds the workflow's variables and those that identify the attempt.
    ///
    /// # Errors
    ///
    /// If a variable is invalid or reserved, or the environment is too large.
    pub(crate) fn complete(
        &self,
        dispatch: &Dispatch,
        workflow: &Name,
        id: &Name,
        given: BTreeMap<String, String>,
    ) -> Result<Env, String> {
        let mut env = self.0.clone();
        for (name, value) in given {
            check(&name, &value)?;
            env.insert(name, value);
        }
        let bytes: usize = env.iter().map(|(name, value)| name.len() + value.len()).sum();
        if bytes > ENV_BYTES_MAX {
            let kib_max = ENV_BYTES_MAX / 1024;
            return Err(format!(
                "the environment is {bytes} bytes, over the limit of {kib_max} KiB"
            ));
        }
        let Dispatch { task, attempt, token, .. } = dispatch;
        let key = env.remove(quorate_runtime::protocol::sql::KEY_VARIABLE);
        let key = key.unwrap_or_else(|| task.run.to_string());
        let own = [
            ("QUORATE_NAMESPACE", workflow.namespace_str().to_owned()),
            ("QUORATE_WORKFLOW", workflow.local_str().to_owned()),
            ("QUORATE_RUN_ID", task.run.to_string()),
            ("QUORATE_TASK", id.to_string()),
            ("QUORATE_ATTEMPT", attempt.0.to_string()),
            ("QUORATE_FENCING_TOKEN", token.0.to_string()),
            ("QUORATE_IDEMPOTENCY_KEY", format!("{key}/{id}")),
        ];
        env.extend(own.map(|(name, value)| (name.to_owned(), value)));
        Ok(Env(env))
    }
}

/// Returns the name of the worker's user, or else its number. Service managers and containers often
/// set neither variable.
fn user_name() -> String {
    let mut set = ["USER", "LOGNAME"].into_iter().filter_map(|name| std::env::var(name).ok());
    set.find(|name| !name.is_empty()).unwrap_or_else(|| {
        let uid = rustix::process::geteuid().as_raw().to_string();
        let users = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
        name_in(&users, &uid).map_or_else(|| uid.clone(), str::to_owned)
    })
}

/// Looks up a user id in the text of `/etc/passwd`.
fn name_in<'a>(users: &'a str, uid: &str) -> Option<&'a str> {
    users.lines().find(|line| line.split(':').nth(2) == Some(uid))?.split(':').next()
}

/// Rejects invalid and reserved variables. `LD_*` could inject code before the program starts.
/// `QUORATE_*` identifies the attempt, both to the task and to the keeper that must kill it.
fn check(name: &str, value: &str) -> Result<(), String> {
    let is_from_leader = name.starts_with(quorate_spec::connection::VARIABLE_PREFIX)
        || quorate_model::CURSOR_VARIABLES.contains(&name)
        || quorate_wire::token::ATTEMPT_VARIABLES.contains(&name);
    if name.starts_with("LD_") || (name.starts_with("QUORATE_") && !is_from_leader) {
        return Err(format!("cannot set {name} in `env`: LD_* and QUORATE_* are reserved"));
    }
    check_text(name, value)
}

fn check_text(name: &str, value: &str) -> Result<(), String> {
    if name.is_empty() || name.contains(['=', '\0']) || value.contains('\0') {
        return Err(format!(
            "invalid environment variable {name:?}: the name must not be empty or contain \
             '=', and neither name nor value may contain NUL"
        ));
    }
    Ok(())
}

impl Env {
    /// Returns the value of `PATH`.
    pub(crate) fn path(&self) -> &str {
        &self.0["PATH"]
    }

    /// Adds the variables of an engine, which may use the reserved prefix `QUORATE_`.
    pub(crate) fn put_own(&mut self, variables: BTreeMap<String, String>) -> Result<(), String> {
        for (name, value) in variables {
            if name.starts_with("QUORATE_") {
                check_text(&name, &value)?;
            } else {
                check(&name, &value)?;
            }
            self.0.insert(name, value);
        }
        Ok(())
    }

    /// Sets the path of the outputs file.
    pub(crate) fn put_output(&mut self, file: &Path) {
        self.0.insert(MARKER.to_owned(), file.to_string_lossy().into_owned());
    }

    /// Sets the path of the attempt's copy of the project files.
    pub(crate) fn put_project_dir(&mut self, root: &Path) {
        self.0.insert("QUORATE_PROJECT_DIR".to_owned(), root.to_string_lossy().into_owned());
    }

    /// Sets the path of the file with the `::resume` lines of the last attempt.
    pub(crate) fn put_resume(&mut self, file: &Path) {
        let name = quorate_runtime::protocol::project::RESUME_VARIABLE;
        self.0.insert(name.to_owned(), file.to_string_lossy().into_owned());
    }

    /// Adds the inputs of a template, which have a size limit of their own.
    pub(crate) fn put_inputs(&mut self, inputs: Vec<(String, String)>) {
        self.0.extend(inputs);
    }

    /// Passes the worker's proxy settings. They may hold a password, so they are not in the spec,
    /// which can be on disk.
    pub(crate) fn put_worker_proxies(&mut self) {
        self.0.extend(Proxies::for_task());
    }

    /// Passes the spec in the environment, because it contains secrets and must not be on disk.
    ///
    /// # Errors
    ///
    /// If the spec is too large.
    pub(crate) fn put_spec(&mut self, spec: String) -> Result<(), String> {
        if spec.len() > ENV_BYTES_MAX {
            let (bytes, kib_max) = (spec.len(), ENV_BYTES_MAX / 1024);
            return Err(format!(
                "the task's parameters are {bytes} bytes, over the limit of {kib_max} \
                 KiB for parameters that contain secrets"
            ));
        }
        self.0.insert(SPEC.to_owned(), spec);
        Ok(())
    }

    /// All variables.
    pub(crate) fn into_variables(self) -> Vec<(String, String)> {
        self.0.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::{Attempt, Epoch, FencingToken, TaskId, WorkerId};

    use super::*;

    fn complete(given: &[(&str, &str)]) -> Result<BTreeMap<String, String>, String> {
        let base = BaseEnv(BTreeMap::from([("PATH".to_owned(), "/bin".to_owned())]));
        let dispatch = Dispatch {
            task: TaskId::default(),
            attempt: Attempt(2),
            token: FencingToken(41),
            worker: WorkerId(1),
            epoch: Epoch(1),
        };
        let given = given.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let (workflow, id) = ("etl".parse().unwrap(), "load".parse().unwrap());
        base.complete(&dispatch, &workflow, &id, given.collect()).map(|env| env.0)
    }

    #[test]
    fn sets_the_variables_that_identify_the_attempt() {
        let env = complete(&[("A", "1"), ("PATH", "/opt/bin:/bin")]).unwrap();
        let run = TaskId::default().run;
        assert_eq!(env["A"], "1");
        assert_eq!(env["PATH"], "/opt/bin:/bin");
        assert_eq!(env["QUORATE_ATTEMPT"], "2");
        assert_eq!(env["QUORATE_FENCING_TOKEN"], "41");
        assert_eq!(env["QUORATE_TASK"], "load");
        assert_eq!(env["QUORATE_WORKFLOW"], "etl");
        assert_eq!(env["QUORATE_RUN_ID"], run.to_string());
        assert_eq!(env["QUORATE_IDEMPOTENCY_KEY"], format!("{run}/load"), "same for all attempts");
    }

    #[test]
    fn finds_a_user_by_id() {
        let users = "root:x:0:0::/root:/bin/sh\netl:x:1000:10::/home/etl:/bin/sh\n";
        assert_eq!(name_in(users, "1000"), Some("etl"));
        assert_eq!(name_in(users, "10"), None);
    }

    #[test]
    fn rejects_reserved_and_invalid_variables() {
        for name in ["LD_PRELOAD", "QUORATE_OUTPUT", "", "A=B", "A\0"] {
            assert!(complete(&[(name, "1")]).is_err(), "{name:?}");
        }
        assert!(complete(&[("A", "x\0y")]).is_err());
    }

    #[test]
    fn takes_64_kib_and_not_one_byte_more() {
        let room = ENV_BYTES_MAX - "PATH/binA".len();
        assert!(complete(&[("A", &"x".repeat(room))]).is_ok());
        assert!(complete(&[("A", &"x".repeat(room + 1))]).unwrap_err().contains("64 KiB"));
    }
}
