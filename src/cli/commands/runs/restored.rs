//! Finds the workflows and runs that a restore or a recovery has paused.

use quorate_client::{AuditQuery, Client, RunQuery};
use quorate_model::{Name, Namespace, PauseScope, Role};
use quorate_wire::view::{PauseView, RunState};

use crate::commands::workflows::schedule::report_backlogs;
use crate::render::stdio::eprint_line;
use crate::session::confirm::confirm_effect;
use crate::session::exit::{Exit, Failure};
use crate::session::options::Global;
use crate::session::{connect, namespace};

const PAGE_WORKFLOWS: usize = 1_000;

const BY_NAME: &str = "resume workflows by name, as `quorate resume workflow/NAME`";

/// The targets for `resume`.
pub(super) struct Paused {
    pub(super) workflows: Vec<String>,
    /// The runs that were not paused with a workflow.
    pub(super) runs: Vec<String>,
}

/// A restore writes its pauses and its audit record in one log entry, which tells them from the
/// pauses before and after it.
pub(super) async fn paused(global: &Global) -> anyhow::Result<Paused> {
    let client = connect::cluster_client(global).await?;
    let me = client.me().await?;
    if me.no_role || me.role != Role::Admin {
        let failure = Failure::new(Exit::Denied, "only a cluster admin may use --restored");
        return Err(failure.hint(BY_NAME).into());
    }
    let verbs = vec!["restore".to_owned(), "recover".to_owned()];
    let subjects = vec!["backup".to_owned(), "cluster".to_owned()];
    let query = AuditQuery { verbs, subjects, limit: PAGE_WORKFLOWS, ..AuditQuery::default() };
    let restores = client.clone().with_namespace(Namespace::DEFAULT).audit(&query).await?.items;
    if restores.is_empty() {
        let failure = Failure::new(Exit::NotFound, "the audit trail has no restore of a backup");
        return Err(failure.hint(BY_NAME).into());
    }
    let client = match namespace::flag(global)? {
        Some(name) => client.with_namespace(name),
        None => client.with_all_namespaces(),
    };
    let is_restored = |pause: &PauseView| restores.iter().any(|it| it.index == pause.index);
    let (mut workflows, mut token) = (Vec::new(), None);
    loop {
        let page = client.workflows(token.as_deref(), PAGE_WORKFLOWS).await?;
        for workflow in page.items {
            if workflow.pause.as_ref().is_some_and(is_restored) {
                workflows.push(target(&workflow.name));
            }
        }
        token = page.next_page_token;
        if token.is_none() {
            break;
        }
    }
    let is_own = |pause: &PauseView| pause.scope == PauseScope::Run && is_restored(pause);
    let states = vec![RunState::Paused, RunState::Queued];
    let (mut runs, mut query) = (Vec::new(), RunQuery { states, ..RunQuery::default() });
    loop {
        let page = client.runs(&query).await?;
        let own = page.items.iter().filter(|run| run.pause.as_ref().is_some_and(is_own));
        runs.extend(own.map(|run| format!("run/{}", run.id)));
        query.page_token = page.next_page_token;
        if query.page_token.is_none() {
            return Ok(Paused { workflows, runs });
        }
    }
}

/// Lists the dates that the `workflows` start by themselves once they resume, and asks. The backup
/// cannot know whether the old cluster went on to run them.
pub(super) async fn confirm_catch_up(
    global: &Global,
    client: &Client,
    workflows: &[String],
    is_dry: bool,
) -> anyhow::Result<()> {
    let mut dates = 0;
    for name in workflows.iter().filter_map(|it| it.strip_prefix("workflow/")) {
        dates += report_backlogs(client, name).await?;
    }
    for backfill in client.clone().with_all_namespaces().backfills().await?.items {
        let left = (backfill.instants as u64).saturating_sub(backfill.begun.into());
        let is_active = matches!(backfill.state.as_str(), "waiting" | "running");
        if is_active && left > 0 && workflows.contains(&target(&backfill.schedule.workflow)) {
            eprint_line(format_args!("backfill {} on resume: {left} to start", backfill.id));
            dates += left;
        }
    }
    if dates == 0 || is_dry {
        return Ok(());
    }
    confirm_effect(global, "the old cluster may have run these dates after the backup")
}

fn target(workflow: &Name) -> String {
    format!("workflow/{}::{}", workflow.namespace_str(), workflow.local_str())
}
