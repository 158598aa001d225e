//! Plans `quorate run`: the tasks to execute, their sub-workflows, and the results of earlier runs
//! that replace the other tasks.
//!
//! The API lets no client supply the results of tasks, so the plan is a list of commands, which the
//! `quorate` package proposes on its temporary node.

mod callees;
mod download;
mod part;
mod recipe;
mod record;
mod reuse;
mod store;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{anyhow, bail};
use quorate_client::{Client, Start};
use quorate_expression::Zone;
use quorate_model::command::{PutWorkflow, StartRun, WorkflowSource};
use quorate_model::format::Since;
use quorate_model::plan::Reads;
use quorate_model::workflow::{Action, Definition};
use quorate_model::{BundleId, Command, Json, Name, RunId, Settings, Trigger};
use quorate_runtime::output::saved::SavedArtifacts;
use quorate_spec as spec;
use quorate_spec::Warning;
use quorate_wire::time::Time;
use quorate_wire::view::RunView;
use serde_json::Value;

use crate::commands::workflows::settings::Declarations;
use crate::render::stdio::{eprint_line, eprint_note, eprint_warning};
use crate::session::archive::{self, Upload};
use crate::session::connect;
use crate::session::destination::Destination;
use crate::session::document::Document;
use crate::session::options::Global;
use crate::session::project::LocalWorkflow;
use callees::Callees;
use part::Part;
use recipe::digest;
use store::{RunInputs, Store};

pub use download::save_artifact;

/// The options of `quorate run` that select tasks and their upstream results.
#[derive(Clone, Debug, clap::Args)]
pub struct PartArgs {
    /// Run only this task, with the saved results of its upstream tasks
    #[arg(long, value_name = "TASK", group = "first", conflicts_with = "until")]
    only: Option<String>,
    /// Run this task and its downstream tasks, with the saved results of the others
    #[arg(long, value_name = "TASK", group = "first")]
    from: Option<String>,
    /// Run this task and its upstream tasks
    #[arg(long, value_name = "TASK")]
    until: Option<String>,
    /// Take the upstream results, logical date and parameters from this run on the cluster
    #[arg(long, value_name = "RUN", requires = "first")]
    upstream: Option<String>,
    /// Accept upstream results of another date, other parameters or older code
    #[arg(long, requires = "first")]
    allow_stale: bool,
    /// Treat waits, sensors and delays as over
    #[arg(long)]
    skip_waits: bool,
    /// Neither use nor keep saved results and Python environments
    #[arg(long)]
    no_cache: bool,
}

/// A local run, from its plan to its saved results.
pub struct LocalRun {
    args: PartArgs,
    /// The full name of the workflow.
    name: Name,
    main: LocalWorkflow,
    callees: Callees,
    part: Part,
    cache: Option<PathBuf>,
    store: Store,
    /// The run of `--upstream`.
    cluster: Option<(Client, RunView)>,
    inputs: RunInputs,
    /// The run that produced each reused result.
    reused: BTreeMap<Name, RunId>,
    /// Whether the workflow is an Airflow DAG. Its queues and its Python concern only a cluster.
    is_dag: bool,
}

/// The work for the temporary node.
pub struct Launch {
    pub run: RunId,
    /// Stores the sub-workflows, and then starts the run.
    pub commands: Vec<Command>,
    pub artifacts: SavedArtifacts,
}

impl LocalRun {
    /// Selects the tasks. The temporary directory `scratch` replaces an unusable cache.
    pub fn new(
        mut args: PartArgs,
        (document, main): (&Document, LocalWorkflow),
        to: &Destination,
        scratch: &Path,
    ) -> anyhow::Result<Self> {
        let name = to.namespace.resolve(&main.parsed.name);
        let part = Part::of(&main.parsed.definition, &args)?;
        let callees = callees::load(document.dir(), &main, &to.namespace)?;
        let file = (document.dir().canonicalize()?, Path::new(&document.file).file_name());
        let key = digest(&format!("{file:?} {name} {:?}", to.target.as_ref().map(|(it, _)| it)));
        let cache = connect::home("XDG_CACHE_HOME", ".cache").filter(|_| !args.no_cache);
        let opened = cache.map(std::path::absolute).transpose()?.and_then(|cache| {
            let warn = |error| {
                let (cache, fix) = (cache.display(), "set XDG_CACHE_HOME, or pass --no-cache");
                eprint_note(format_args!("cannot keep results in {cache}: {error}; {fix}"));
            };
            Some((Store::open(&cache, &key).map_err(warn).ok()?, cache))
        });
        let (store, cache) = opened.unzip();
        args.no_cache = store.is_none();
        let store = store.map_or_else(|| Store::open(scratch, &key), Ok)?;
        let (cluster, inputs, reused, is_dag) = Default::default();
        Ok(Self { args, name, main, callees, part, cache, store, cluster, inputs, reused, is_dag })
    }

    /// Marks the workflow as an Airflow DAG, and adds the DAGs that its tasks may trigger.
    pub fn add_dags(&mut self, workflows: Vec<LocalWorkflow>) {
        self.is_dag = true;
        let namespace = self.name.namespace();
        self.callees
            .extend(workflows.into_iter().map(|it| (namespace.resolve(&it.parsed.name), it)));
    }

    /// Returns the workflow as its file defines it.
    pub fn written(&self) -> &Definition {
        &self.main.parsed.definition
    }

    /// Returns the workflow and its sub-workflows.
    pub fn definitions(&self) -> impl Iterator<Item = &Definition> {
        self.callees.values().chain([&self.main]).map(|workflow| &workflow.parsed.definition)
    }

    /// Returns the directory in which Python environments outlast the run.
    pub fn venvs(&self) -> Option<PathBuf> {
        Some(self.cache.as_ref()?.join("venvs"))
    }

    /// Finds the run of `--upstream`, and completes `start` with its parameters and variables.
    pub async fn inherit(&mut self, global: &Global, start: &mut Start) -> anyhow::Result<()> {
        let Some(text) = &self.args.upstream else { return Ok(()) };
        let client = connect::client(global).await?;
        let run = client.run(connect::find_run(&client, text).await?).await?;
        if run.workflow.local_str() != self.name.local_str() {
            bail!("run {} belongs to workflow {}, not {}", run.id, run.workflow, self.name);
        }
        let params = run.params.iter().filter_map(Value::as_object).flatten();
        for (name, value) in
            params.filter(|(it, _)| self.written().params.contains_key(it.as_str()))
        {
            start.params.entry(name).or_insert_with(|| value.clone());
        }
        for (name, value) in &run.vars {
            start.vars.entry(name.as_str()).or_insert_with(|| value.clone());
        }
        self.cluster = Some((client.with_namespace(run.workflow.namespace()), run));
        Ok(())
    }

    /// Uploads the project files to the temporary node, has it check `start`, and plans the run.
    pub async fn plan(
        &mut self,
        client: &Client,
        start: &Start,
        declared: &Declarations,
        env: &BTreeMap<String, String>,
    ) -> anyhow::Result<Launch> {
        let bundle = archive::ship(client, &self.main, Upload::Quietly).await?;
        let preview = client.preview(&Start { bundle, ..start.clone() }).await?.run;
        let mut inputs = RunInputs { saved_at: connect::now_ms(), ..RunInputs::default() };
        inputs.files.extend(record::hashes(client, bundle).await?);
        inputs.files.insert("(--env-file)".to_owned(), digest(&format!("{env:?}")));
        inputs.files.insert("(project settings)".to_owned(), digest(&declared.describe_access()));
        let mut commands = Vec::new();
        for (name, callee) in &self.callees {
            let (mut bundle, both) = (bundle, callee.files.as_ref().zip(self.main.files.as_ref()));
            if !both.is_some_and(|(own, main)| Arc::ptr_eq(own, main)) {
                bundle = archive::ship(client, callee, Upload::Quietly).await?;
                inputs.files.insert(format!("(files of {name})"), format!("{bundle:?}"));
            }
            let (name, definition) = (name.clone(), self.executed(callee, bundle));
            let put = PutWorkflow { name, definition, expected: None, commit: Since::default() };
            commands.push(Command::PutWorkflow(put));
        }
        let mut vars = declared.variables();
        vars.extend(self.written().vars.iter().map(|(name, value)| (name.clone(), value.value())));
        inputs.add_values(None, &vars);
        let results = match &self.cluster {
            Some((cluster, run)) => Box::pin(self.import(cluster, run, inputs.clone())).await?,
            None => self.store.read(),
        };
        inputs.logical_time = preview.logical_time.0;
        inputs.data_since = preview.data_since.unwrap_or(preview.logical_time).0;
        let of_cluster = self.cluster.as_ref().and_then(|(_, run)| results.runs.get(&run.id));
        if let Some(earlier) = of_cluster.or_else(|| self.latest(&results, inputs.logical_time))
            && (start.logical_time.is_none() || earlier.logical_time == inputs.logical_time)
        {
            (inputs.logical_time, inputs.data_since) = (earlier.logical_time, earlier.data_since);
            let date = Time(inputs.logical_time);
            eprint_line(format_args!("using the logical date of the saved results, {date}"));
        }
        vars.extend(preview.vars.clone());
        let RunInputs { logical_time, data_since: since, .. } = inputs;
        let trigger =
            if since == logical_time { Trigger::Manual } else { Trigger::ManualAt { since } };
        let new = StartRun::new(
            preview.id,
            WorkflowSource::Stored { name: self.name.clone(), version: 0 },
        );
        let new =
            StartRun { logical_time, trigger, vars: as_json(&vars), labels: preview.labels, ..new };
        // The defaults of the parameters depend on the final logical date.
        let new = spec::resolve_start(Settings::default(), new, self.written(), &start.params);
        let new = new.map_err(|found| anyhow!(spec::one_line(found)))?;
        inputs.add_values(Some(&new.params.value()), &vars);
        self.inputs = inputs;
        let reuse = self.reuse(preview.id, &results)?;
        if self.cluster.is_some() {
            self.store.update(results)?;
        }
        self.reused = reuse.origins;
        let definition = self.trimmed(self.executed(&self.main, bundle));
        let source = WorkflowSource::Inline { name: self.name.clone(), definition };
        let (vars, head_start) = (as_json(&preview.vars), reuse.tasks);
        commands.push(Command::StartRun(Box::new(StartRun { source, vars, head_start, ..new })));
        Ok(Launch { run: preview.id, commands, artifacts: reuse.artifacts })
    }

    fn is_partial(&self) -> bool {
        self.args.only.is_some() || self.args.from.is_some() || self.args.until.is_some()
    }

    fn zone(&self) -> Zone {
        self.written().timezone.as_deref().and_then(Zone::named).unwrap_or_default()
    }

    fn executed(&self, workflow: &LocalWorkflow, bundle: Option<BundleId>) -> Definition {
        let spec::Parsed { name, definition, .. } = &workflow.parsed;
        let mut definition = part::adapt(name, definition, self.args.skip_waits);
        definition.bundle.0 = bundle;
        for task in &mut definition.tasks {
            if self.is_dag {
                task.demand.labels.clear();
            }
            if let Action::Workflow(call) = &mut task.action
                && let Some(version) = call.version.take()
            {
                let (id, callee) = (&task.id, &call.workflow);
                eprint_note(format_args!("{id} calls the file of {callee}, not version {version}"));
            }
        }
        definition
    }

    /// Removes the hooks and outputs that describe a whole run, and names what the node lacks.
    fn trimmed(&self, mut definition: Definition) -> Definition {
        let (count, namespace) = (part::dag(&definition).count(), self.name.namespace());
        if count < definition.tasks.len() && self.is_partial() {
            eprint_note("hooks do not run with --only, --from or --until");
            definition.tasks.truncate(count);
        }
        let mut absent = Vec::new();
        for (at, task) in (0..).zip(&definition.tasks).filter(|(_, task)| !task.disabled) {
            let id = &task.id;
            if task.hook.is_none() && !self.part.selected.contains(&at) {
                absent.extend((!self.reused.contains_key(id)).then_some(task));
            } else if task.action.wait().is_some_and(|wait| wait.dependencies().next().is_some()) {
                eprint_note(format_args!("{id} waits for runs on a cluster; see --skip-waits"));
            } else if let Some(name) = callees::called(task, &namespace)
                && name != self.name
                && !self.callees.contains_key(&name)
            {
                eprint_warning(
                    Warning::MissingSubWorkflow,
                    format_args!(
                        "{id} calls {name}, which no valid file beside the workflow or below its \
                         project file defines"
                    ),
                );
            }
        }
        definition.outputs.retain(|_, text| {
            let reads = Reads::of_template(text);
            !absent.iter().any(|task| reads.has_task(task))
        });
        definition
    }
}

impl RunInputs {
    fn add_values(&mut self, params: Option<&Value>, vars: &BTreeMap<Name, Value>) {
        let params = params.and_then(Value::as_object).into_iter().flatten();
        self.values.extend(params.map(|(name, value)| (format!("params.{name}"), value.clone())));
        self.values
            .extend(vars.iter().map(|(name, value)| (format!("vars.{name}"), value.clone())));
    }
}

fn as_json(vars: &BTreeMap<Name, Value>) -> BTreeMap<Name, Json> {
    vars.iter().map(|(name, value)| (name.clone(), Json::new(value))).collect()
}
