//! Finds the workflows that `snapshot restore --paused` has paused.

use quorate_client::AuditQuery;
use quorate_model::{Namespace, Role};

use crate::session::exit::{Exit, Failure};
use crate::session::options::Global;
use crate::session::{connect, namespace};

const PAGE_WORKFLOWS: usize = 1_000;

const BY_NAME: &str = "resume workflows by name, as `quorate resume workflow/NAME`";

/// Returns their targets for `resume`. A restore writes its pauses and its audit record in one log
/// entry, which tells them from the pauses before and after it.
pub(super) async fn paused_workflows(global: &Global) -> anyhow::Result<Vec<String>> {
    let client = connect::cluster_client(global).await?;
    let me = client.me().await?;
    if me.no_role || me.role != Role::Admin {
        let failure = Failure::new(Exit::Denied, "only a cluster admin may use --restored");
        return Err(failure.hint(BY_NAME).into());
    }
    let (verbs, subjects) = (vec!["restore".to_owned()], vec!["backup".to_owned()]);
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
    let (mut targets, mut token) = (Vec::new(), None);
    loop {
        let page = client.workflows(token.as_deref(), PAGE_WORKFLOWS).await?;
        for workflow in page.items {
            if workflow.pause.is_some_and(|pause| restores.iter().any(|it| it.index == pause.index))
            {
                let (owner, name) = (workflow.name.namespace_str(), workflow.name.local_str());
                targets.push(format!("workflow/{owner}::{name}"));
            }
        }
        token = page.next_page_token;
        if token.is_none() {
            return Ok(targets);
        }
    }
}
