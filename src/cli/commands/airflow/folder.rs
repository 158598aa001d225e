//! Runs Python to turn a folder of DAGs into workflows, and validates them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Seek as _, Write as _};
use std::mem::take;
use std::path::{Path, PathBuf};

use quorate_model::Name;
use quorate_spec::project::PROJECT_FILE;
use quorate_spec::{Code, Diagnostic, Severity};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::problem::{self, Problem, shown};
use crate::render::stdio::eprint_text;
use crate::session::accepted;
use crate::session::document::{self, Document};
use crate::session::exit::{Exit, Failure};
use crate::session::project::{self, FileCache, LocalWorkflow, Reach};
use crate::session::python::{self, Runtime};
use crate::session::python_file::PythonFile;

/// The folder may be an Airflow home. Its state would make a new version at each deploy, and its
/// configuration and exports hold passwords.
const NOT_SHIPPED: &str = "__pycache__/
.*_cache/
.venv/
.env
airflow.cfg
/venv/
/logs/
/airflow.db*
/airflow-*.pid
/airflow_settings.yaml
/webserver_config.py
/simple_auth_manager_passwords.json*
/standalone_admin_password.txt
/{docker-compose,compose}*.{yaml,yml}
/connections.{json,yaml,yml,env}
/variables.json";

const RUNTIME: Runtime = Runtime {
    with: &["_airflow/", "client/"],
    without: &["_airflow/__main__.py", "_airflow/parse/", "_airflow/past/", "_airflow/translate/"],
    ignored: NOT_SHIPPED,
};

/// How many DAG ids a hint lists.
const IDS_SHOWN: usize = 20;

/// The arguments that name the DAG files and their Airflow.
#[derive(Debug, clap::Args)]
pub struct FolderArgs {
    /// Folder of DAG files, or a repository with dags/ and plugins/
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// Local Python that has Airflow 3 [default: QUORATE_PYTHON, or the virtual environment's]
    #[arg(long, value_name = "PROGRAM")]
    python: Option<PathBuf>,
    /// File with Airflow's defaults for DAGs [default: airflow.cfg in DIR or in the Airflow home]
    #[arg(long, value_name = "FILE")]
    airflow_config: Option<PathBuf>,
    /// Show tasks a part of DIR at an absolute path, as in dbt:/usr/app/dbt, or `none` (repeatable)
    /// [default: the paths of Airflow's home that the code names]
    #[arg(long = "mount", value_name = "FOLDER:PATH")]
    mounts: Vec<String>,
    /// Files that tasks write in DIR, and that no task on another worker reads, as in tmp or
    /// '*.log' (repeatable)
    #[arg(long, value_name = "PATTERN")]
    scratch: Vec<String>,
}

/// The options that say where tasks find Airflow on a cluster.
#[derive(Clone, Debug, Default, Serialize, clap::Args)]
pub(super) struct WorkerArgs {
    /// Virtual environment with Airflow on the workers [default: python3 on their PATH]
    #[arg(long, value_name = "PATH")]
    worker_venv: Option<PathBuf>,
    /// Requirements file or pyproject.toml in DIR, from which workers install Airflow
    #[arg(long, value_name = "FILE", conflicts_with = "worker_venv")]
    requirements: Option<PathBuf>,
    /// Named set of environment variables for the DAG files and their tasks
    #[arg(long, value_name = "NAME")]
    pub(super) environment: Option<Name>,
    /// Worker group for the tasks that name no queue
    #[arg(long, value_name = "NAME")]
    group: Option<String>,
}

/// The inputs of the parser. `quorate/_airflow/parse/request.py` reads them.
#[derive(Default, Serialize)]
pub(super) struct Request {
    /// `check`, `run` or `apply`.
    pub(super) command: &'static str,
    pub(super) workers: WorkerArgs,
    /// The environment variables that tasks will have.
    pub(super) env: BTreeMap<String, String>,
    /// Snapshots of variables and connections. The first that has a name decides.
    pub(super) settings: Vec<Value>,
    /// The variables of the project file.
    pub(super) declared: BTreeMap<Name, Value>,
    /// A snapshot of the export files, which supplies the values that only tasks may read.
    pub(super) exports: Option<Value>,
    /// Whether the cluster is too old for the task key `links`.
    pub(super) omits_links: bool,
    /// Whether it is too old for assets.
    pub(super) omits_outlets: bool,
}

/// A failure that concerns no single file.
#[derive(Deserialize)]
struct Fatal {
    message: String,
    help: String,
}

/// The DAGs of a folder.
#[derive(Deserialize)]
pub(super) struct Folder {
    /// The version of Airflow.
    pub(super) airflow: String,
    pub(super) dags: Vec<Dag>,
    pub(super) problems: Vec<Problem>,
    /// The environment variables that the tasks of a local run need.
    pub(super) local_env: BTreeMap<String, String>,
}

#[derive(Deserialize)]
pub(super) struct Dag {
    pub(super) id: String,
    pub(super) file: PathBuf,
    pub(super) line: u32,
    yaml: Option<String>,
    /// The Python line behind each line of the YAML.
    lines: Vec<u32>,
    /// The files of the folder that were read to build the DAG.
    reads: Vec<String>,
    /// The DAGs that it waits for or starts, and those that update its assets.
    pub(super) uses: Vec<String>,
    /// `None` if the DAG is refused.
    #[serde(skip)]
    pub(super) accepted: Option<(Document, LocalWorkflow)>,
}

impl FolderArgs {
    /// Returns the folder.
    ///
    /// # Errors
    ///
    /// Fails if it is not a directory.
    pub fn dir(&self) -> anyhow::Result<&Path> {
        if self.dir.is_dir() {
            return Ok(&self.dir);
        }
        let what = if self.dir.exists() { "is not a folder" } else { "does not exist" };
        let failure = Failure::new(Exit::Usage, format!("{} {what}", self.dir.display()));
        Err(failure.hint("name the folder that holds the DAG files").into())
    }

    pub(super) fn python(&self) -> PathBuf {
        self.python.clone().unwrap_or_else(|| python::interpreter(&self.dir))
    }

    /// Reads the folder's project file, if it has one.
    pub(super) fn projects(&self) -> anyhow::Result<Vec<Document>> {
        let path = Some(self.dir()?.join(PROJECT_FILE)).filter(|path| path.is_file());
        path.iter().map(|path| document::read(&path.to_string_lossy())).collect()
    }

    /// Executes the DAG files, and compiles the workflows that they become.
    pub(super) fn parse(&self, request: &Request) -> anyhow::Result<Folder> {
        let reach = if request.command == "run" { Reach::Local } else { Reach::Cluster };
        let mut request = serde_json::to_value(request)?;
        request["config"] = json!(self.airflow_config.as_ref().map(|it| it.to_string_lossy()));
        request["mounts"] = json!(self.mounts);
        request["unshared"] = json!(self.scratch);
        // The request may hold passwords, so its file has no name.
        let mut input = tempfile::tempfile()?;
        input.write_all(request.to_string().as_bytes())?;
        input.rewind()?;
        let result: Result<Folder, Fatal> =
            python::run_with(&self.python(), "quorate._airflow", self.dir()?, input.into())?;
        let mut folder =
            result.map_err(|it| Failure::new(Exit::Error, it.message).hint(it.help))?;
        let (mut cache, mut seen) = (FileCache::new(reach), BTreeSet::new());
        for dag in &mut folder.dags {
            let found = dag.compile(&self.dir, &mut cache).into_iter();
            let found = found.map(|found| Problem::new(found, &dag.id, &dag.file));
            folder
                .problems
                .extend(found.filter(|it| it.dag.is_some() || seen.insert(it.message.clone())));
        }
        accepted::add_dir(&self.dir);
        folder.problems.retain(|it| !it.name.is_some_and(accepted::is_accepted));
        for mistake in folder.problems.iter().filter(|it| it.is_error() && it.name.is_some()) {
            let is_affected = |dag: &&mut Dag| match &mistake.dag {
                Some(id) => dag.id == *id,
                None => dag.file.starts_with(&mistake.file),
            };
            folder.dags.iter_mut().filter(is_affected).for_each(|dag| dag.accepted = None);
        }
        Ok(folder)
    }
}

impl Dag {
    /// Sets `accepted` if the workflow is valid and complete, and returns its diagnostics.
    fn compile(&mut self, dir: &Path, cache: &mut FileCache) -> Vec<Diagnostic> {
        let Some(yaml) = self.yaml.take() else { return Vec::new() };
        let python = PythonFile {
            text: String::new(),
            runtime: Some(RUNTIME),
            dir: Some(dir.to_owned()),
            lines: take(&mut self.lines),
            imports: None,
        };
        let mut document = Document::generated(shown(dir, &self.file), yaml, python);
        document.accept_own_mistakes();
        let (mut found, workflow) = match project::check(&document, cache) {
            Ok(workflow) => (self.review(&document, &workflow), Some(workflow)),
            Err(found) => (found, None),
        };
        // Advice on the style of generated YAML is of no use to the author of a DAG.
        found.retain(|it| it.severity == Severity::Error || it.pointer.starts_with("/files"));
        document.relocate(&mut found);
        let is_valid = found.iter().all(|it| it.severity != Severity::Error);
        self.accepted = workflow.filter(|_| is_valid).map(|workflow| (document, workflow));
        found
    }

    /// Each task parses the DAG again. Without one of its files, it might build another DAG.
    fn review(&self, document: &Document, workflow: &LocalWorkflow) -> Vec<Diagnostic> {
        let is_shipped =
            |path: &String| workflow.files.iter().any(|it| it.files.contains_key(path));
        let missing = self.reads.iter().filter(|path| !is_shipped(path)).map(|path| {
            let message = format!("it needs {path}, which is untracked or ignored");
            Diagnostic::error(Code::BadValue, message).with_help(format!(
                "unless the file holds credentials, run `git add {path}`; or add `!{path}` to \
                 .quorateignore, and the same for its folder if that is ignored"
            ))
        });
        missing
            .chain(workflow.parsed.warnings.clone())
            .chain(workflow.size_warning(document))
            .collect()
    }
}

impl Folder {
    /// Keeps the chosen DAGs and their problems, and returns the others. No choice means all.
    pub(super) fn choose(&mut self, ids: &[String], dir: &Path) -> Result<Vec<Dag>, Failure> {
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        if let Some(id) = ids.iter().find(|id| self.dags.iter().all(|dag| dag.id != **id)) {
            // A file that failed to load may define it.
            self.problems.retain(|it| it.dag.is_none());
            self.report(dir);
            let known: Vec<_> = self.dags.iter().take(IDS_SHOWN).map(|it| it.id.as_str()).collect();
            let hint = match self.dags.len() {
                0 => "fix the errors above".to_owned(),
                1..=IDS_SHOWN => format!("the DAGs that loaded are {}", known.join(", ")),
                _ => format!("list the DAGs with `quorate airflow check {}`", dir.display()),
            };
            let message = format!("found no DAG {id:?} in {}", dir.display());
            return Err(Failure::new(Exit::Error, message).hint(hint));
        }
        let (chosen, others): (Vec<_>, _) =
            take(&mut self.dags).into_iter().partition(|it| ids.contains(&it.id));
        self.problems.retain(|it| match &it.dag {
            Some(id) => ids.contains(id),
            None => chosen.iter().any(|dag| dag.file.starts_with(&it.file)),
        });
        self.dags = chosen;
        Ok(others)
    }

    pub(super) fn is_refused(&self) -> bool {
        self.problems.iter().any(Problem::is_error)
            || self.dags.iter().any(|it| it.accepted.is_none())
    }

    /// Lists the DAGs that are refused, and the files that did not load.
    pub(super) fn refused(&self) -> BTreeSet<String> {
        let dags = self.dags.iter().filter(|it| it.accepted.is_none()).map(|it| it.id.clone());
        let has_dag = |file: &Path| self.dags.iter().any(|dag| dag.file.starts_with(file));
        let files = self.problems.iter().filter(|it| it.is_error() && !has_dag(&it.file));
        dags.chain(files.map(|it| it.file.display().to_string())).collect()
    }

    /// Prints the problems to stderr.
    pub(super) fn report(&self, dir: &Path) {
        problem::render_all(&self.problems, dir).iter().for_each(|it| eprint_text(it.trim_end()));
    }
}
