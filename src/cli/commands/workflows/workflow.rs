//! `restore` and `delete`: manage stored workflows.

use std::io::Write as _;
use std::path::Path;

use quorate_client::{Client, Error};
use quorate_model::Name;
use quorate_spec::Warning;
use quorate_wire::page::Page;
use quorate_wire::view::WorkflowView;

use crate::render::output::{OutputArgs, print_done, print_list};
use crate::render::stdio::{eprint_line, eprint_warning, stdout};
use crate::session::confirm::confirm;
use crate::session::connect::{self, now_ms};
use crate::session::exit::{Exit, Failure};
use crate::session::namespace;
use crate::session::options::Global;

/// Returns the stored workflow, if it exists.
pub(crate) async fn find(client: &Client, name: &Name) -> Result<Option<WorkflowView>, Error> {
    match client.workflow(name.as_str()).await {
        Ok(found) => Ok(Some(found)),
        Err(Error::Problem(problem)) if problem.code == "no-such-workflow" => Ok(None),
        Err(error) => Err(error),
    }
}

/// Warns about workflows that stay and depend on one of the workflows to delete.
pub(crate) async fn warn_about_dependents(client: &Client, names: &[String]) -> Result<(), Error> {
    let names: Vec<&str> = names.iter().map(|name| name.trim_start_matches("workflow/")).collect();
    for name in &names {
        let dependents = match client.workflow_dependents(name).await {
            Ok(dependents) => dependents,
            // Deleting reports a missing workflow.
            Err(Error::Problem(problem)) if problem.status == 404 => continue,
            Err(error) => return Err(error),
        };
        let staying = dependents.iter().filter(|found| !names.contains(&found.workflow.as_str()));
        let staying: Vec<String> = staying.map(ToString::to_string).collect();
        if !staying.is_empty() {
            eprint_warning(
                Warning::WorkflowInUse,
                format_args!("{name} is still in use: {}", staying.join(", ")),
            );
        }
    }
    Ok(())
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
    warn_about_dependents(client, names).await?;
    confirm(
        global,
        &format!("delete {}, including all versions and schedules?", names.join(", ")),
    )?;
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
