//! `airflow import --results`: copies recent runs from Airflow's REST API.
//!
//! `quorate/_airflow/past` reads Airflow and converts its runs. This module stores them.

use std::collections::BTreeMap;
use std::io::{Seek as _, Write as _};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use quorate_client::{Client, RunQuery};
use quorate_model::{Name, ScheduleId};
use quorate_runtime::text_file;
use quorate_wire::page::PAGE_LIMIT_MAX;
use quorate_wire::request::{ImportAssetEventsRequest, ImportDateRequest};
use quorate_wire::time::Time;
use quorate_wire::view::WorkflowView;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::apply::selector;
use super::settings::{self, Exports};
use crate::commands::workflows::apply::undefined;
use crate::render::output::counted;
use crate::render::stdio::{eprint_line, stdout};
use crate::session::exit::{Exit, Failure};
use crate::session::{python, transfer};

pub(crate) const RUNS_DEFAULT: u32 = 500;

/// The options of `airflow import` that copy runs.
#[derive(Debug, clap::Args)]
pub(crate) struct PastArgs {
    /// Copy recent runs, task states and XComs to the applied DAGs
    #[arg(long, requires = "from_url")]
    pub(crate) results: bool,
    /// Airflow's web server; set AIRFLOW_USERNAME and AIRFLOW_PASSWORD, or AIRFLOW_TOKEN
    #[arg(long, value_name = "URL", requires = "results")]
    pub(crate) from_url: Option<String>,
    /// File with a token for Airflow's API
    #[arg(long, value_name = "FILE", requires = "results")]
    pub(crate) from_token_file: Option<PathBuf>,
    /// Copy only this DAG (repeatable)
    #[arg(long = "dag", value_name = "DAG_ID", requires = "results")]
    pub(crate) dags: Vec<String>,
    /// Copy the runs of this many days
    #[arg(long, value_name = "N", default_value_t = 62, requires = "results", value_parser = clap::value_parser!(u32).range(1..=3660))]
    pub(crate) days: u32,
    /// Copy at most this many of each DAG's newest runs
    #[arg(long, value_name = "N", default_value_t = RUNS_DEFAULT, requires = "results", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) runs: u32,
    /// Fail unless the DAGs are paused in Airflow, their runs have ended and the variables agree; copy pending asset events
    #[arg(long = "final", requires = "results")]
    pub(crate) is_final: bool,
    /// With --final, keep this variable as it is here, whatever Airflow has (repeatable)
    #[arg(long = "keep-variable", value_name = "KEY", requires = "is_final")]
    pub(crate) kept: Vec<String>,
}

#[derive(Deserialize)]
struct Fatal {
    message: String,
    help: String,
    is_denied: bool,
}

/// A running Airflow.
#[derive(Deserialize)]
pub(crate) struct Site {
    /// The API's address and credentials, for the later requests.
    session: Value,
    pub(crate) dags: Vec<String>,
    #[serde(skip)]
    pub(crate) interpreter: PathBuf,
}

impl Site {
    /// Signs in. Also returns the ids of the chosen DAGs of the namespace.
    pub(crate) async fn open(
        client: &Client,
        args: &PastArgs,
        interpreter: &Path,
    ) -> anyhow::Result<(Self, Vec<String>)> {
        // The path is not quoted, in case it is the token itself.
        let token = args.from_token_file.as_deref().map(text_file::read).transpose();
        let token = token.map_err(|_| {
            Failure::new(Exit::Usage, "could not read the file of --from-token-file")
        })?;
        let stored = undefined(client, &[], &selector()?).await?;
        let mut names = Vec::from_iter(
            stored.iter().filter_map(|it| it.rsplit("::").next()).map(str::to_owned),
        );
        if let Some(id) = args.dags.iter().find(|id| !names.contains(id)) {
            return Err(not_applied(&format!("the namespace has no DAG {id}")));
        } else if names.is_empty() {
            return Err(not_applied("the namespace has no DAG"));
        }
        names.retain(|name| args.dags.is_empty() || args.dags.contains(name));
        let site: Self = ask(interpreter, &json!({"url": args.from_url, "token": token}))?;
        Ok((Self { interpreter: interpreter.to_owned(), ..site }, names))
    }

    pub(crate) fn ask<T: DeserializeOwned>(&self, mut request: Value) -> anyhow::Result<T> {
        request["session"] = self.session.clone();
        ask(&self.interpreter, &request)
    }

    /// Reads the runs of a DAG, except those whose labels are `known`.
    pub(crate) async fn past(
        &self,
        client: &Client,
        args: &PastArgs,
        workflow: &WorkflowView,
        known: Vec<BTreeMap<Name, String>>,
    ) -> anyhow::Result<Past> {
        let name = workflow.name.local_str();
        let first = match client.workflow_version(name, 1).await {
            Err(error) if error.status() == Some(404) => workflow.created_at,
            found => found?.created_at,
        };
        self.ask(json!({
            "dag": name, "workflow": workflow, "days": args.days, "runs": args.runs,
            "known": known, "is_final": args.is_final, "applied_at": first,
        }))
    }

    /// Copies the variables that differ, to the cluster or back. Only the user knows which side has
    /// the newer value, because DAGs may move one at a time.
    pub(crate) async fn settle(
        &self,
        client: &Client,
        args: &PastArgs,
        is_back: bool,
        dry_run: bool,
        overwrite: bool,
    ) -> anyhow::Result<()> {
        let snapshot = settings::snapshot(client).await?;
        let request = json!({"snapshot": snapshot, "kept": args.kept, "is_back": is_back});
        let Variables { differing, values, unknown } = self.ask(request)?;
        let list = |keys: &[String]| quorate_runtime::escape::line(&keys.join(", ")).to_string();
        if !unknown.is_empty() {
            eprint_line(format_args!(
                "these variables are secret, and were not compared: {}; if tasks change one, copy \
                 it yourself",
                list(&unknown)
            ));
        }
        if differing.is_empty() {
            return Ok(());
        }
        if !overwrite {
            let message =
                format!("Airflow has other values of these variables: {}", list(&differing));
            let whose = if is_back { "give it those of the cluster" } else { "take Airflow's" };
            let hint =
                format!("pass --overwrite to {whose}, and --keep-variable KEY for each exception");
            return Err(Failure::new(Exit::Conflict, message).hint(hint).into());
        }
        if !dry_run && is_back {
            self.ask::<()>(json!({"call": "set_variables", "arguments": [snapshot, differing]}))?;
        } else if !dry_run {
            values.store(client).await?;
        }
        let verb = if dry_run { "to copy" } else { "copied" };
        print(&[], &format!("variables {verb}: {}", list(&differing)), false)
    }
}

/// The past of one DAG.
#[derive(Deserialize)]
pub(crate) struct Past {
    pub(crate) runs: Vec<ImportDateRequest>,
    unchanged: usize,
    /// By the name of the schedule.
    events: BTreeMap<Name, ImportAssetEventsRequest>,
    notes: Vec<String>,
    /// The reasons why Airflow may still produce results.
    pending: Vec<String>,
    next: Option<NextRun>,
}

/// The `problem` exists unless the schedule's first time `after` another lies within the bounds.
#[derive(Deserialize)]
struct NextRun {
    problem: String,
    after: Option<Time>,
    earliest: Option<Time>,
    latest: Option<Time>,
}

impl NextRun {
    async fn is_met(&self, client: &Client, name: &str) -> anyhow::Result<bool> {
        let Some(after) = self.after else { return Ok(false) };
        let id = client.schedule(&name.parse()?).await?.id;
        let first = client.next_instants(&id, Some(after), 1).await?.items;
        Ok(first.first().is_none_or(|first| {
            self.earliest.is_none_or(|it| it.0 <= first.at.0)
                && self.latest.is_none_or(|it| first.at.0 <= it.0)
        }))
    }
}

/// Airflow's variables, compared with the cluster's.
#[derive(Deserialize)]
struct Variables {
    differing: Vec<String>,
    /// Airflow's values of those.
    values: Exports,
    /// The keys whose value one side hides.
    unknown: Vec<String>,
}

/// Copies the runs and prints a report.
pub(crate) async fn copy(
    client: &Client,
    args: &PastArgs,
    interpreter: &Path,
    dry_run: bool,
    overwrite: bool,
) -> anyhow::Result<Exit> {
    let (site, names) = Site::open(client, args, interpreter).await?;
    let (mut lines, mut pending, mut misfits) = (Vec::new(), Vec::new(), Vec::new());
    let (mut dags, mut copied, mut unchanged) = (0, 0, 0);
    let bar = transfer::items("copying", names.len());
    for name in &names {
        bar.inc(1);
        if !site.dags.iter().any(|it| it == name) {
            lines.push(format!("{name}: Airflow has no such DAG, or its user cannot see it"));
            continue;
        }
        let workflow = client.workflow(name).await?;
        let past = site.past(client, args, &workflow, known(client, name).await?).await?;
        copied +=
            if dry_run { past.runs.len() } else { store(client, name, &past, &mut lines).await? };
        for (schedule, events) in past.events.iter().filter(|_| !dry_run && past.pending.is_empty())
        {
            let id = ScheduleId { workflow: workflow.name.clone(), name: schedule.clone() };
            // A schedule that was resumed has taken over already.
            if client.schedule(&id).await?.pause.is_some() {
                client.import_asset_events(&id, events).await?;
                let events = Some(events.events.len()).filter(|count| *count > 0);
                lines.extend(
                    events.map(|it| format!("{name}: {} pending", counted(it, "asset event"))),
                );
            }
        }
        if let Some(next) = &past.next
            && !next.is_met(client, name).await?
        {
            misfits.push(format!("{name}: {}", next.problem));
        }
        (dags, unchanged) = (dags + 1, unchanged + past.unchanged);
        lines.extend(past.notes.iter().map(|it| format!("{name}: {it}")));
        pending.extend(past.pending.iter().map(|it| format!("{name}: {it}")));
    }
    bar.finish_and_clear();
    let (dags, copied) = (counted(dags, "DAG"), counted(copied, "run"));
    lines.extend(pending.iter().chain(&misfits).cloned());
    print(&lines, &format!("{dags}: {copied} copied, {unchanged} unchanged"), dry_run)?;
    if args.is_final && !pending.is_empty() {
        let failure = Failure::new(Exit::Conflict, "Airflow may still run these DAGs");
        return Err(failure.hint("let their runs end, pause them, and repeat").into());
    }
    if args.is_final {
        site.settle(client, args, false, dry_run, overwrite).await?;
    }
    if !misfits.is_empty() {
        let failure = Failure::new(Exit::Conflict, "some schedules do not continue Airflow's");
        return Err(failure.hint("all is copied, so resume them if you meant the change").into());
    }
    Ok(Exit::Done)
}

/// Returns the number of stored runs.
async fn store(
    client: &Client,
    name: &str,
    past: &Past,
    lines: &mut Vec<String>,
) -> anyhow::Result<usize> {
    let mut stored = 0;
    for run in &past.runs {
        match client.import_date(name, run).await {
            Ok(_) => stored += 1,
            Err(error) if error.status() == Some(409) => lines.push(format!(
                "{name}: {} ran on both systems; the result here stays",
                run.logical_time
            )),
            Err(error) => {
                let what = format!("could not store the run {} in {name}", run.note);
                return Err(error).context(what + "; fix the cause and repeat");
            }
        }
    }
    Ok(stored)
}

fn print(lines: &[String], summary: &str, dry_run: bool) -> anyhow::Result<()> {
    let mut out = stdout();
    for line in lines {
        writeln!(out, "{}", quorate_runtime::escape::line(line))?;
    }
    writeln!(out, "{summary}{}", if dry_run { " (dry run)" } else { "" })?;
    Ok(out.flush()?)
}

fn not_applied(message: &str) -> anyhow::Error {
    Failure::new(Exit::NotFound, message).hint("run `quorate airflow apply` first").into()
}

/// Returns the labels of the runs that were imported before, newest first.
async fn known(client: &Client, name: &str) -> anyhow::Result<Vec<BTreeMap<Name, String>>> {
    let workflows = vec![name.to_owned()];
    let mut query = RunQuery { workflows, limit: PAGE_LIMIT_MAX, ..RunQuery::default() };
    let mut all = Vec::new();
    loop {
        let page = client.runs(&query).await?;
        all.extend(page.items.into_iter().filter(|run| run.imported).map(|run| run.labels));
        query.page_token = page.next_page_token;
        if query.page_token.is_none() {
            return Ok(all);
        }
    }
}

fn ask<T: DeserializeOwned>(interpreter: &Path, request: &Value) -> anyhow::Result<T> {
    // The request holds credentials, so its file has no name.
    let mut input = tempfile::tempfile()?;
    input.write_all(request.to_string().as_bytes())?;
    input.rewind()?;
    let result: Result<T, Fatal> =
        python::run_with(interpreter, "quorate._airflow.past", Path::new("-"), input.into())?;
    result.map_err(|Fatal { message, help, is_denied }| {
        Failure::new(if is_denied { Exit::Denied } else { Exit::Error }, message).hint(help).into()
    })
}
