//! `cluster upgrade check`: a dry run of the conversion of stored workflows and settings.
//!
//! It reads a backup, because only that has the definitions as the older release compiled them.

use std::io::{self, Write};

use anyhow::Context as _;
use quorate_cli::render::output::{BOLD, Cell, Item, OutputArgs, PLAIN, counted, print_list};
use quorate_cli::render::stdio::stdout;
use quorate_cli::session::exit::Exit;
use quorate_cli::session::options::Global;
use quorate_model::{SettingKind, State};
use quorate_runtime::escape;
use quorate_spec::migrate::{self, Obstacle, Pinned};
use serde::Serialize;
use serde_json::json;

/// An expression that cannot be converted.
#[derive(Debug, Serialize)]
struct Finding {
    verdict: &'static str,
    kind: String,
    name: String,
    change: &'static str,
    release: &'static str,
    reason: String,
    fix: String,
}

/// Prints the findings. Returns [`Exit::Error`] if there is one.
pub(super) async fn run(global: &Global, args: &OutputArgs) -> anyhow::Result<Exit> {
    let folder = tempfile::tempdir().context("could not create a temporary folder")?;
    let file = folder.path().join("backup");
    super::snapshot::fetch(global, None, &file).await?;
    let state =
        quorate_raft::state_of_backup(&file).context("could not read the cluster's backup")?;
    let (findings, workflows, mut out) = (findings(&state), state.workflows().len(), stdout());
    if args.is_human_readable() {
        print_text(&mut out, &findings, workflows)?;
    } else {
        let report = json!({
            "cluster_version": state.cluster_version(), "workflows_checked": workflows,
            "complete": true, "findings": findings, "unread": [], "not_checked": [],
        });
        print_list(&mut out, args, &findings, &report, 0)?;
    }
    Ok(if findings.is_empty() { Exit::Done } else { Exit::Error })
}

fn findings(state: &State) -> Vec<Finding> {
    let (mut all, environments) = (Vec::new(), state.settings(SettingKind::Environment));
    let mut add = |kind: &str, name: String, obstacles: Vec<Obstacle>| {
        all.extend(obstacles.into_iter().map(|Obstacle { place, reason, fix }| Finding {
            verdict: "affected",
            kind: kind.to_owned(),
            name: name.clone(),
            change: "one-language",
            release: env!("CARGO_PKG_VERSION"),
            reason: format!("{place}: {reason}"),
            fix,
        }));
    };
    let obstacles = |id| {
        let definition = state.definition(id);
        migrate::obstacles(definition, &Pinned::of(state, definition), &environments)
    };
    for (name, workflow) in state.workflows() {
        add("workflow", name.to_string(), obstacles(workflow.latest().1.definition));
    }
    for (id, run) in state.runs().iter().filter(|(_, run)| run.end().is_none()) {
        add("run", id.to_string(), obstacles(run.definition));
    }
    for kind in [SettingKind::Environment, SettingKind::Channel] {
        for (name, setting) in state.settings(kind).iter() {
            add(&kind.to_string(), name.to_string(), migrate::obstacles_of_setting(setting));
        }
    }
    all
}

fn print_text(out: &mut dyn Write, findings: &[Finding], workflows: usize) -> io::Result<()> {
    for Finding { kind, name, reason, fix, .. } in findings {
        writeln!(out, "{BOLD}{kind} {name}{PLAIN}: {}", escape::line(reason))?;
        writeln!(out, "  fix: {}", escape::line(fix))?;
    }
    let result = match findings.len() {
        0 => "all can be converted".to_owned(),
        count => format!("{} cannot be converted", counted(count, "expression")),
    };
    writeln!(
        out,
        "Checked {}, the live runs and the settings: {result}.",
        counted(workflows, "workflow")
    )
}

impl Item for Finding {
    const KIND: &'static str = "finding";
    const HEADINGS: &'static [&'static str] = &["NAME", "REASON"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        format!("{}/{}", self.kind, self.name)
    }

    fn cells(&self, _: u64) -> Vec<Cell> {
        vec![self.id().into(), self.reason.clone().into()]
    }
}
