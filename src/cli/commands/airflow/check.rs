//! `airflow check`: lists the DAGs of a folder, and the reasons why any cannot run.

use std::io::{self, Write};
use std::path::Path;

use quorate_runtime::escape;
use serde_json::{Value, json};

use super::apply::environment;
use super::folder::{Dag, Folder, FolderArgs, Request, WorkerArgs};
use super::problem::{render_all, shown};
use super::settings::{ExportArgs, snapshot};
use crate::commands::workflows::settings::Declarations;
use crate::render::output::{BOLD, GREEN, PLAIN, RED, counted, print_json};
use crate::render::stdio::{eprint_line, stdout};
use crate::session::destination::{Destination, TargetArgs};
use crate::session::exit::Exit;
use crate::session::options::Global;

/// Arguments of `quorate airflow check`.
#[derive(Debug, clap::Args)]
pub struct CheckArgs {
    #[command(flatten)]
    folder: FolderArgs,
    /// Check only this DAG (repeatable)
    #[arg(long = "dag", value_name = "DAG_ID")]
    dags: Vec<String>,
    #[command(flatten)]
    workers: WorkerArgs,
    #[command(flatten)]
    target: TargetArgs,
    #[command(flatten)]
    exports: ExportArgs,
    /// Print the generated workflows
    #[arg(long)]
    show: bool,
    /// Output format
    #[arg(short = 'o', long = "output", value_name = "FORMAT", value_enum, default_value_t)]
    format: Format,
    /// Read variables, connections and the environment from the cluster, as apply does
    #[arg(long)]
    cluster: bool,
}

#[derive(Clone, Copy, Debug, Default, clap::ValueEnum)]
enum Format {
    /// Compiler-style diagnostics
    #[default]
    Text,
    /// One JSON document
    Json,
}

/// Returns [`Exit::Error`] if a DAG is refused, or a file does not load.
///
/// # Errors
///
/// Fails if Airflow cannot be used, or a chosen DAG does not exist.
pub async fn check(global: &Global, args: CheckArgs) -> anyhow::Result<Exit> {
    let dir = args.folder.dir()?;
    let to = Destination::of_dir(global, &args.target, dir)?;
    let declared = Declarations::load_for(&args.folder.projects()?, &to)?;
    let client = if args.cluster { Some(to.client(global).await?) } else { None };
    let exports = args.exports.read(&args.folder.python())?;
    exports.warn_about_overrides(&declared);
    let mut settings = vec![exports.snapshot()];
    if let Some(client) = &client {
        settings.push(snapshot(client).await?);
    }
    let mut folder = args.folder.parse(&Request {
        command: "check",
        env: environment(client.as_ref(), &args.workers, &declared).await?,
        workers: args.workers.clone(),
        settings,
        exports: Some(exports.snapshot()),
        declared: exports.over(declared.variables()),
        omits_links: false,
        omits_outlets: false,
    })?;
    folder.choose(&args.dags, dir)?;
    let mut out = stdout();
    match args.format {
        Format::Json => {
            let Folder { airflow, dags, problems, .. } = &folder;
            let dags: Vec<_> = dags.iter().map(|dag| as_json(dag, args.show)).collect();
            print_json(&mut out, &json!({"airflow": airflow, "dags": dags, "problems": problems}))?;
        }
        Format::Text if args.show => {
            folder.report(dir);
            let accepted = folder.dags.iter().flat_map(|dag| &dag.accepted);
            let sources: Vec<_> = accepted.map(|(document, _)| document.source.as_str()).collect();
            out.write_all(sources.join("---\n").as_bytes())?;
        }
        Format::Text => print_text(&mut out, &folder, dir)?,
    }
    out.flush()?;
    Ok(if folder.is_refused() { Exit::Error } else { Exit::Done })
}

fn as_json(dag: &Dag, with_source: bool) -> Value {
    let Dag { id, file, line, accepted, .. } = dag;
    let workflows = accepted.iter().map(|(document, workflow)| {
        let (name, source) = (&workflow.parsed.name, with_source.then_some(&document.source));
        json!({"name": name, "tasks": task_count(dag), "source": source})
    });
    let workflows: Vec<_> = workflows.collect();
    json!({"id": id, "file": file, "line": line, "ok": accepted.is_some(), "workflows": workflows})
}

fn task_count(dag: &Dag) -> usize {
    let tasks = dag.accepted.iter().flat_map(|(_, workflow)| &workflow.parsed.definition.tasks);
    tasks.filter(|task| task.hook.is_none()).count()
}

fn print_text(out: &mut dyn Write, folder: &Folder, dir: &Path) -> io::Result<()> {
    let Folder { airflow, dags, problems, .. } = folder;
    out.write_all(render_all(problems, dir).concat().as_bytes())?;
    for dag in dags {
        let file = shown(dir, &dag.file);
        let (file, id) = (escape::line(&file), escape::line(&dag.id));
        if dag.accepted.is_some() {
            let tasks = counted(task_count(dag), "task");
            writeln!(out, "{GREEN}✓{PLAIN} {file}: {BOLD}{id}{PLAIN}, {tasks}")?;
        } else {
            writeln!(out, "{RED}✗{PLAIN} {file}: {BOLD}{id}{PLAIN}, refused")?;
        }
    }
    out.flush()?;
    let (good, all) =
        (dags.iter().flat_map(|dag| &dag.accepted).count(), counted(dags.len(), "DAG"));
    let more = match problems.iter().filter(|it| it.is_error() && it.dag.is_none()).count() {
        0 => String::new(),
        errors => format!("; {} in loading the files", counted(errors, "error")),
    };
    eprint_line(format_args!("{good} of {all} can run with Airflow {airflow}{more}"));
    Ok(())
}
