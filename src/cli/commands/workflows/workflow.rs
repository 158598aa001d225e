//! `restore` and `delete`: manage stored workflows.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::Path;

use quorate_client::{Client, Error};
use quorate_model::Name;
use quorate_spec::{Parsed, Warning};
use quorate_wire::page::Page;
use quorate_wire::request::RestoreRequest;
use quorate_wire::view::{DeployedWorkflow, WorkflowView};

use super::retention;
use crate::render::output::{OutputArgs, print_done, print_list};
use crate::render::stdio::{eprint_issue, eprint_line, eprint_note, stdout};
use crate::session::accepted::refuse;
use crate::session::confirm::{confirm, confirm_effect};
use crate::session::connect::{self, now_ms};
use crate::session::exit::{Exit, Failure};
use crate::session::namespace;
use crate::session::options::{Global, user};

/// Returns the stored workflow, if it exists.
pub(crate) async fn find(client: &Client, name: &Name) -> Result<Option<WorkflowView>, Error> {
    match client.workflow(name.as_str()).await {
        Ok(found) => Ok(Some(found)),
        Err(Error::Problem(problem)) if problem.code == "no-such-workflow" => Ok(None),
        Err(error) => Err(error),
    }
}

/// Fails if a workflow that stays depends on one of those to delete. The `files` replace their
/// stored versions.
pub(crate) async fn check_unused(
    client: &Client,
    names: &[String],
    files: &[&Parsed],
) -> anyhow::Result<()> {
    let names: Vec<&str> = names.iter().map(|name| name.trim_start_matches("workflow/")).collect();
    let namespace_of = |name: &str| Name::parse_full(name).ok().map(|it| it.namespace());
    for name in &names {
        let stored = match client.workflow_dependents(name).await {
            // Deleting reports a missing workflow.
            Err(Error::Problem(problem)) if problem.status == 404 => continue,
            dependents => dependents?,
        };
        let stored = stored.iter().map(|it| &it.workflow);
        let is_replaced = |it: &Parsed, user: &Name| {
            it.name == *user || it.definition.renamed_from.as_ref() == Some(user)
        };
        let staying = stored.filter(|user| !files.iter().any(|file| is_replaced(file, user)));
        let uses = |it: &&&Parsed| it.definition.used_workflows().any(|it| it.1.as_str() == *name);
        let users = staying.chain(files.iter().filter(uses).map(|it| &it.name)).map(Name::as_str);
        let users = BTreeSet::from_iter(users.filter(|it| !names.contains(it)));
        // Another team's workflow must not keep an owner from deleting.
        let (users, others): (Vec<_>, Vec<_>) =
            users.into_iter().partition(|it| namespace_of(it) == namespace_of(name));
        if !others.is_empty() {
            eprint_note(format_args!("{name} is still in use: {}", others.join(", ")));
        }
        if !users.is_empty() {
            let line = format!("{name} is in use; first change or delete {}", users.join(", "));
            refuse(Warning::WorkflowInUse, line)?;
        }
    }
    Ok(())
}

pub(crate) fn confirm_deletion(global: &Global, names: &[String]) -> anyhow::Result<()> {
    confirm(global, &format!("delete {}, including all versions and schedules?", names.join(", ")))
}

/// Deletes workflows. Their runs continue and are kept.
pub(crate) async fn delete_all(
    global: &Global,
    client: &Client,
    names: &[String],
    output: &OutputArgs,
) -> anyhow::Result<()> {
    let full = |name: &String| namespace::qualified(client, name.trim_start_matches("workflow/"));
    let names: &[String] = &names.iter().map(full).collect::<Vec<_>>();
    check_unused(client, names, &[]).await?;
    confirm_deletion(global, names)?;
    let mut out = stdout();
    for name in names {
        client.delete_workflow(name, None).await?;
        eprint_line(format_args!("deleted workflow {name}; its runs are kept"));
        print_done(&mut out, output, "workflow", &name)?;
    }
    Ok(out.flush()?)
}

/// Arguments of `quorate restore`.
#[derive(Clone, Debug, clap::Args)]
pub struct RestoreArgs {
    /// Workflow name
    workflow: String,
    /// Version to restore; it is stored again as the newest version
    #[arg(value_name = "VERSION")]
    version: Option<u32>,
    /// Keep the results of the later versions, because they are fine
    #[arg(long)]
    keep_results: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// Stores an earlier version of a workflow as its newest version.
///
/// # Errors
///
/// If there is no such version.
pub(crate) async fn restore(global: &Global, args: RestoreArgs) -> anyhow::Result<Exit> {
    let Some(version) = args.version else {
        let what = &args.workflow;
        let failure = Failure::new(Exit::Usage, "missing the version to restore");
        return Err(if Path::new(what).is_file() {
            failure
                .hint(format!("restore a backup with `quorate snapshot restore {what} --data DIR`"))
        } else {
            failure.hint(format!("`quorate describe workflow/{what}` shows the current version"))
        }
        .into());
    };
    let client = connect::client(global).await?;
    let old = client.workflow_version(&args.workflow, version).await?;
    let latest = DeployedWorkflow::from(&client.workflow(&args.workflow).await?);
    if retention::warn_about_limits(&old.name, old.retention.as_ref(), &latest) {
        confirm_effect(global, "this may delete runs")?;
    }
    // The previous release knows no author.
    let by =
        if client.version().await?.version.starts_with("0.5.") { String::new() } else { user() };
    let options = RestoreRequest { by, keep_results: args.keep_results };
    let put = client.restore_workflow(&args.workflow, version, &options).await?;
    put.warnings.iter().for_each(eprint_issue);
    let page = Page::whole(vec![put]);
    let mut out = stdout();
    print_list(&mut out, &args.output, &page.items, &page, now_ms())?;
    out.flush()?;
    Ok(Exit::Done)
}
