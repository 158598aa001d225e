//! `quorate retention`: how long finished runs, logs and artifacts are kept.

use std::io::{self, Write};

use quorate_spec::{Parsed, Warning};
use quorate_wire::view::{
    DeployedWorkflow, NodeRetentionView, RetentionSpecView, RetentionView, size_text,
};

use crate::render::output::{OutputArgs, print_id};
use crate::render::stdio::{eprint_warning, stdout};
use crate::session::accepted;
use crate::session::connect;
use crate::session::exit::Exit;
use crate::session::options::Global;

/// Arguments of `quorate retention`.
#[derive(Clone, Debug, clap::Args)]
pub struct RetentionArgs {
    /// Workflow name [default: the limits for workflows that set none]
    workflow: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

/// Prints the limits in force.
///
/// # Errors
///
/// Fails if the workflow does not exist or the cluster is unreachable.
pub(crate) async fn retention(global: &Global, args: RetentionArgs) -> anyhow::Result<Exit> {
    let client = connect::client(global).await?;
    let name = args.workflow.as_deref().map(|it| it.strip_prefix("workflow/").unwrap_or(it));
    let view = client.retention(name).await?;
    let mut out = stdout();
    if args.output.is_human_readable() {
        print(&mut out, &view)?;
    } else {
        print_id(&mut out, &args.output, "retention", &name.unwrap_or("cluster"), &view)?;
    }
    out.flush()?;
    Ok(Exit::Done)
}

fn print(out: &mut dyn Write, view: &RetentionView) -> io::Result<()> {
    let RetentionView { age, runs, newest_runs, newest_age, .. } = view;
    let longer = if view.newest_age_ms > view.age_ms {
        format!("; the newest {newest_runs} for {newest_age}")
    } else {
        String::new()
    };
    writeln!(out, "Runs:       at most {runs} per workflow, for {age}{longer}")?;
    let files = |age: &str, age_ms| {
        if age_ms < view.newest_age_ms { age.to_owned() } else { "as long as the run".to_owned() }
    };
    writeln!(out, "Logs:       {}", files(&view.log_age, view.log_age_ms))?;
    writeln!(out, "Artifacts:  {}", files(&view.artifact_age, view.artifact_age_ms))?;
    let own = view.workflow_bytes.map(|bytes| format!("; {} for this workflow", size_text(bytes)));
    let all = size_text(view.disk_bytes);
    writeln!(out, "Size:       {all} on each worker or node{}", own.unwrap_or_default())?;
    if view.workflow.is_some() {
        writeln!(out, "Workflow:   {}", describe(view.requested.as_ref()))?;
    }
    if let Some(until) = view.held_until {
        writeln!(out, "Held:       higher limits of an earlier version apply until {until}")?;
    }
    let settings: Vec<String> = view.nodes.iter().map(NodeRetentionView::describe).collect();
    if settings.windows(2).all(|pair| pair[0] == pair[1]) {
        return writeln!(
            out,
            "Cluster:    {}",
            settings.first().map_or("defaults", String::as_str)
        );
    }
    writeln!(out, "Cluster:    the settings of the nodes differ, so the highest limits apply")?;
    let mut nodes = view.nodes.iter().zip(settings);
    nodes.try_for_each(|(node, settings)| writeln!(out, "  node {}: {settings}", node.node))
}

fn describe(spec: Option<&RetentionSpecView>) -> String {
    let Some(spec) = spec else { return "no limits of its own".to_owned() };
    let entries = spec.entries().into_iter().map(|(key, value)| format!("{key}: {value}"));
    format!("{{{}}}", entries.collect::<Vec<_>>().join(", "))
}

/// Whether no limit falls. A limit that is set on one side only may be above or below the cluster's.
fn keeps_as_much(before: &RetentionSpecView, after: &RetentionSpecView) -> bool {
    let limits = |it: &RetentionSpecView| {
        [it.age_ms, it.runs.map(u64::from), it.log_age_ms, it.artifact_age_ms, it.size_bytes]
    };
    let mut pairs = limits(before).into_iter().zip(limits(after));
    pairs.all(|(old, new)| old.is_some() == new.is_some() && old <= new)
}

/// Warns if a file may lower the `retention` of a stored workflow. Returns whether it warned.
pub(crate) fn warn_about_change(parsed: &Parsed, before: &DeployedWorkflow) -> bool {
    let after = RetentionSpecView::of(*parsed.definition.retention);
    warn_about_limits(&parsed.name, after.as_ref(), before)
}

/// Like [`warn_about_change`], for the limits that a workflow is about to get.
pub(super) fn warn_about_limits(
    name: &quorate_model::Name,
    after: Option<&RetentionSpecView>,
    before: &DeployedWorkflow,
) -> bool {
    if after == before.retention.as_ref()
        || before.retention.as_ref().zip(after).is_some_and(|(old, new)| keeps_as_much(old, new))
        || accepted::is_accepted_for(name, Warning::ChangedRetention)
    {
        return false;
    }
    eprint_warning(
        Warning::ChangedRetention,
        format_args!(
            "this file changes the retention of {name} from {} to {}; runs and files beyond lower \
             limits will be deleted",
            describe(before.retention.as_ref()),
            describe(after),
        ),
    );
    true
}
