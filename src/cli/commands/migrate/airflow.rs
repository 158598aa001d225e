//! Airflow as the old scheduler. `quorate/_airflow/past/move.py` makes its changes.

use std::collections::BTreeMap;
use std::path::Path;

use futures_util::TryStreamExt as _;
use quorate_model::workflow::CatchUpMode;
use quorate_model::{DateState, Name, RunId};
use quorate_runtime::escape;
use quorate_wire::request::ImportDateRequest;
use quorate_wire::view::TaskState;
use quorate_wire::view::{DateView, ScheduleView, Variable, WorkflowView};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::old::{Here, Names, Old, ran_here};
use super::{CutoverArgs, OldArgs, progress};
use crate::commands::airflow::past::{self, PastArgs, Site};
use crate::render::stdio::{eprint_line, eprint_note};
use crate::session::python;

/// The artifact with a task's XComs.
const XCOMS: &str = "_xcom/values.json";

/// Starts the names of the variables that list the changed files of each checkout.
const FILES_PREFIX: &str = "quorate_files_";
const FILES_SHOWN: usize = 10;

pub(super) struct Airflow<'a> {
    here: &'a Here,
    site: Site,
    args: PastArgs,
    overwrite: bool,
    /// The DAGs by id.
    dags: BTreeMap<String, Name>,
}

impl<'a> Airflow<'a> {
    pub(super) fn open(
        here: &'a Here,
        old: &OldArgs,
        cutover: Option<&CutoverArgs>,
    ) -> anyhow::Result<Self> {
        let mut kept = cutover.map(|it| it.kept.clone()).unwrap_or_default();
        kept.push(progress::VARIABLE.to_owned());
        let args = PastArgs {
            results: true,
            from_url: old.airflow.clone(),
            from_token_file: old.from_token_file.clone(),
            dags: old.dags.clone(),
            days: old.days,
            runs: past::RUNS_DEFAULT,
            is_final: false,
            kept,
        };
        let interpreter = old.python.clone().unwrap_or_else(|| python::interpreter(Path::new(".")));
        let (site, ids) = here.runtime.block_on(Site::open(&here.client, &args, &interpreter))?;
        let name =
            |id: String| anyhow::Ok((id.clone(), here.client.namespace().resolve(&id.parse()?)));
        let dags = ids
            .into_iter()
            .filter(|it| site.dags.contains(it))
            .map(name)
            .collect::<Result<_, _>>()?;
        Ok(Self { here, site, args, overwrite: cutover.is_some_and(|it| it.overwrite), dags })
    }

    fn call<T: DeserializeOwned>(&self, function: &str, arguments: &Value) -> anyhow::Result<T> {
        self.site.ask(json!({"call": function, "arguments": arguments}))
    }

    /// Describes a date that has run here: its runs, and the state and XComs of each task instance.
    fn describe(&self, date: &DateView) -> anyhow::Result<Value> {
        self.here.runtime.block_on(async {
            let (client, mut runs, mut instances) = (&self.here.client, Vec::new(), Vec::new());
            for run in date.runs.iter().filter(|it| !it.expired) {
                runs.push(client.run(run.id).await?);
            }
            for task in date.tasks.iter().filter(|it| it.result == Some(TaskState::Succeeded)) {
                let Some(run) = task.run else { continue };
                let mut places = vec![(-1, task.id.to_string())];
                if let Some(items) = client.task(run, task.id.as_str()).await?.runs.last() {
                    let items = (0..).zip(client.tasks(items.run).await?);
                    places = items.map(|(at, _)| (at, format!("{}[{at}]", task.id))).collect();
                }
                for (index, place) in places {
                    instances.push(json!([task.id, index, self.xcoms(run, &place).await?]));
                }
            }
            let has_succeeded = date.state == DateState::Succeeded;
            let states = BTreeMap::from_iter(date.tasks.iter().map(|task| match task.result {
                Some(TaskState::Succeeded) => (&task.id, "success"),
                Some(TaskState::Skipped) => (&task.id, "skipped"),
                _ => (&task.id, if has_succeeded { "skipped" } else { "failed" }),
            }));
            Ok(json!({
                "runs": runs, "instances": instances, "states": states, "has_succeeded": has_succeeded,
            }))
        })
    }

    /// Returns the text, because JSON here would sort the keys of an object.
    async fn xcoms(&self, run: RunId, task: &str) -> anyhow::Result<String> {
        match self.here.client.artifact(run, XCOMS, Some(task)).await {
            Err(error) if error.status() == Some(404) => Ok("{}".to_owned()),
            found => Ok(String::from_utf8(found?.map_ok(Vec::from).try_concat().await?)?),
        }
    }

    /// Compares the variables, and unless `dry_run` gives the differing ones to the side that starts.
    fn settle(&self, is_back: bool, dry_run: bool) -> anyhow::Result<()> {
        let settling =
            self.site.settle(&self.here.client, &self.args, is_back, dry_run, self.overwrite);
        self.here.runtime.block_on(settling)
    }
}

fn ids(names: &Names) -> Vec<&str> {
    names.iter().map(Name::local_str).collect()
}

impl Old for Airflow<'_> {
    fn title(&self) -> &'static str {
        "Airflow"
    }

    fn names(&self) -> Names {
        self.dags.values().cloned().collect()
    }

    fn active(&mut self) -> anyhow::Result<Names> {
        let active: Vec<String> = self.call("active", &json!([]))?;
        Ok(active.iter().filter_map(|id| self.dags.get(id)).cloned().collect())
    }

    fn stop(&mut self, active: &Names) -> anyhow::Result<Vec<String>> {
        let mut readers = BTreeMap::new();
        for id in ids(active) {
            let found = self.here.runtime.block_on(self.here.client.workflow_dependents(id))?;
            readers.insert(
                id,
                Vec::from_iter(found.iter().map(|it| it.workflow.local_str().to_owned())),
            );
        }
        self.call("stop", &json!([Vec::from_iter(self.dags.keys()), readers]))
    }

    fn start(&mut self, names: &Names) -> anyhow::Result<()> {
        self.call("switch", &json!([ids(names), true]))
    }

    fn copy(&mut self, is_final: bool) -> anyhow::Result<()> {
        self.args.is_final = is_final;
        let copying = past::copy(
            &self.here.client,
            &self.args,
            &self.site.interpreter,
            false,
            self.overwrite,
        );
        self.here.runtime.block_on(copying).map(drop)
    }

    fn results(&mut self) -> anyhow::Result<BTreeMap<Name, Vec<ImportDateRequest>>> {
        let (client, mut all) = (&self.here.client, BTreeMap::new());
        for (id, name) in &self.dags {
            let reading = async {
                self.site.past(client, &self.args, &client.workflow(id).await?, Vec::new()).await
            };
            all.insert(name.clone(), self.here.runtime.block_on(reading)?.runs);
        }
        Ok(all)
    }

    fn differences(
        &self,
        result: &ImportDateRequest,
        date: &DateView,
    ) -> anyhow::Result<Vec<String>> {
        self.call("differences", &json!([result, self.describe(date)?]))
    }

    fn check_ready(&mut self, moving: &Names, staying: Option<&Names>) -> anyhow::Result<()> {
        let (is_back, known) = (staying.is_some(), Vec::from_iter(self.dags.keys()));
        let arguments = json!([ids(moving), known, staying.map(ids)]);
        for id in self.call::<Vec<String>>("beside", &arguments)? {
            eprint_line(format_args!("{} stays active in Airflow", escape::line(&id)));
        }
        if is_back {
            self.call::<()>("check_writable", &json!([]))?;
        } else {
            eprint_note("no file moves; if tasks keep state in files, pass --hold and copy them");
        }
        self.settle(is_back, true)
    }

    fn state_files(&self) -> anyhow::Result<Vec<String>> {
        let all = self.here.runtime.block_on(self.here.client.settings::<Variable>())?;
        let lists = all.iter().filter(|it| it.name.local_str().starts_with(FILES_PREFIX));
        let described = lists.filter_map(|it| {
            let (files, folder) =
                (it.content.value["files"].as_object()?, &it.content.value["folder"]);
            let shown =
                Vec::from_iter(files.keys().take(FILES_SHOWN).map(String::as_str)).join(", ");
            let more = if files.len() > FILES_SHOWN { " and others" } else { "" };
            (!files.is_empty()).then(|| format!("{shown}{more} in {folder}"))
        });
        Ok(described.collect())
    }

    fn take_back(&mut self, names: &Names) -> anyhow::Result<Vec<String>> {
        let mut problems = Vec::new();
        for name in names {
            let dates = self.here.dates(name)?.into_iter().filter(ran_here);
            let dates = dates.map(|it| self.describe(&it)).collect::<Result<Vec<_>, _>>()?;
            let pending = Vec::from_iter(
                self.here.schedules(name)?.into_iter().flat_map(|it| it.pending_assets),
            );
            let found: Vec<String> =
                self.call("take", &json!([name.local_str(), dates, pending]))?;
            problems.extend(found.iter().map(|it| format!("{name}: {it}")));
        }
        self.settle(true, false)?;
        Ok(problems)
    }

    fn starts_at_once(&self, workflow: &WorkflowView, schedule: &ScheduleView) -> bool {
        schedule.catchup != CatchUpMode::All
            && workflow.schedules.iter().any(|it| it.every.is_some())
    }

    fn catches_up(&self, schedule: &ScheduleView) -> usize {
        if schedule.catchup == CatchUpMode::All { usize::MAX } else { 1 }
    }
}
