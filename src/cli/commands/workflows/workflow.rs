//! `apply`, `restore` and `delete`: manage stored workflows.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::Path;

use quorate_api::client::{Client, Error};
use quorate_api::page::{PAGE_LIMIT_MAX, Page};
use quorate_api::view::{Put, WorkflowView};
use quorate_model::Name;

use super::schedule::{report_next_times, report_pending_catch_up};
use crate::cli::render::output::{OutputArgs, print_done, print_list};
use crate::cli::render::stdio::{eprint_line, stdout};
use crate::cli::session::confirm::confirm;
use crate::cli::session::connect::{self, now_ms};
use crate::cli::session::document;
use crate::cli::session::exit::{Exit, Failure};
use crate::cli::session::options::Global;

/// Arguments of `quorate apply`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ApplyArgs {
    /// Workflow file, directory of files, or - for standard input
    #[arg(value_name = "FILE", required_unless_present = "files")]
    paths: Vec<String>,
    /// Same as the FILE argument (repeatable)
    #[arg(short, long = "file", value_name = "FILE")]
    files: Vec<String>,
    /// Delete every stored workflow that these files do not define
    #[arg(long)]
    prune: bool,
    /// Show what would change, without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// Stores workflows. Validates all files before storing any.
///
/// # Errors
///
/// If a file is invalid, or the cluster rejects it.
pub(crate) async fn apply(global: &Global, args: ApplyArgs) -> anyhow::Result<Exit> {
    let mut documents = Vec::new();
    for document in document::read_all(&[args.files, args.paths].concat())? {
        let parsed = document.parse()?;
        documents.push((parsed, document));
    }
    let client = connect::client(global).await?;
    let kept: BTreeSet<Name> = documents.iter().map(|(parsed, _)| parsed.name.clone()).collect();
    let mut put = Vec::new();
    for (parsed, document) in documents {
        let before = find(&client, &parsed.name).await?;
        put.push(if args.dry_run {
            preview_apply(before.as_ref(), parsed.name.clone(), &document.source)
        } else {
            client.put_workflow(parsed.name.as_str(), &document.source, None).await?
        });
        report_next_times(&client, &parsed, before.as_ref()).await?;
        if !args.dry_run {
            report_pending_catch_up(&client, &parsed.name).await?;
        }
    }
    let (mut out, page) = (stdout(), Page::whole(put));
    print_list(&mut out, &args.output, &page.items, &page, now_ms())?;
    out.flush()?;
    if args.prune {
        prune(global, &client, &kept, args.dry_run).await?;
    }
    Ok(Exit::Done)
}

/// Predicts the result of storing a file.
fn preview_apply(before: Option<&WorkflowView>, name: Name, source: &str) -> Put {
    let (version, changed) = match before {
        Some(found) if found.source == source => (found.version, false),
        Some(found) => (found.version.saturating_add(1), true),
        None => (1, true),
    };
    Put { name, version, changed, warnings: Vec::new() }
}

/// Returns the stored workflow, if it exists.
pub(crate) async fn find(client: &Client, name: &Name) -> Result<Option<WorkflowView>, Error> {
    match client.workflow(name.as_str()).await {
        Ok(found) => Ok(Some(found)),
        Err(Error::Problem(problem)) if problem.code == "no-such-workflow" => Ok(None),
        Err(error) => Err(error),
    }
}

/// Deletes every workflow that is not in `kept`.
async fn prune(
    global: &Global,
    client: &Client,
    kept: &BTreeSet<Name>,
    is_dry: bool,
) -> anyhow::Result<()> {
    let (mut others, mut token) = (Vec::new(), None);
    loop {
        let page = client.workflows(token.as_deref(), PAGE_LIMIT_MAX).await?;
        others.extend(page.items.into_iter().map(|found| found.name.to_string()));
        token = page.next_page_token;
        if token.is_none() {
            break;
        }
    }
    others.retain(|name| !kept.contains(name.as_str()));
    if is_dry {
        others.iter().for_each(|name| eprint_line(format_args!("would delete workflow {name}")));
        return Ok(());
    }
    if others.is_empty() {
        return Ok(());
    }
    // Stdout holds the applied workflows, so report deletions only on stderr.
    delete_all(global, client, &others, &OutputArgs::default()).await
}

/// Deletes workflows. Their runs continue and are kept.
pub(crate) async fn delete_all(
    global: &Global,
    client: &Client,
    names: &[String],
    output: &OutputArgs,
) -> anyhow::Result<()> {
    confirm(
        global,
        &format!("delete {}, including all versions and schedules?", names.join(", ")),
    )?;
    let mut out = stdout();
    for name in names {
        let name = name.trim_start_matches("workflow/");
        client.delete_workflow(name, None).await?;
        eprint_line(format_args!("deleted workflow {name}; its runs are kept"));
        print_done(&mut out, output, "workflow", &name)?;
    }
    Ok(out.flush()?)
}

/// Arguments of `quorate restore`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct RestoreArgs {
    /// Workflow name
    workflow: String,
    /// Version to restore; it is stored again as the newest version
    #[arg(value_name = "VERSION")]
    version: Option<u32>,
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
    let page = Page::whole(vec![client.restore_workflow(&args.workflow, version).await?]);
    let mut out = stdout();
    print_list(&mut out, &args.output, &page.items, &page, now_ms())?;
    out.flush()?;
    Ok(Exit::Done)
}
