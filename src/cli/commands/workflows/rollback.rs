//! `rollback`, and the display of deploys.

use std::io::Write;
use std::mem::swap;

use quorate_client::Client;
use quorate_runtime::escape;
use quorate_wire::diff::Change;
use quorate_wire::page::PAGE_LIMIT_MAX;
use quorate_wire::request::RollbackRequest;
use quorate_wire::view::{ChangedWorkflowView, DeployView, SettingChangeView};

use super::diff::{Listings, print_change};
use crate::render::output::{BOLD, Cell, Item, OutputArgs, PLAIN, print_one};
use crate::render::rows::age;
use crate::render::stdio::{eprint_issue, eprint_line, stdout};
use crate::session::confirm::confirm_effect;
use crate::session::connect::now_ms;
use crate::session::destination::{Destination, TargetArgs};
use crate::session::exit::{Exit, Failure};
use crate::session::options::{Global, user};
use crate::session::provenance::Source;

/// The most workflows whose diff is shown. The others get one line each.
const DIFFS_MAX: usize = 20;

/// Arguments of `quorate rollback`.
#[derive(Clone, Debug, clap::Args)]
pub struct RollbackArgs {
    /// Deploy to undo [default: the newest of the current directory's project that is in effect]
    deploy: Option<u64>,
    #[command(flatten)]
    target: TargetArgs,
    /// Keep the results of the deploy, because they are fine
    #[arg(long)]
    keep_results: bool,
    /// Show what would change, without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// Shows what undoing a deploy changes, confirms it and undoes it.
///
/// # Errors
///
/// If there is no such deploy, one of its workflows or settings has changed since, or the user does
/// not confirm.
pub(crate) async fn rollback(global: &Global, args: RollbackArgs) -> anyhow::Result<Exit> {
    let client = Destination::of_dir(global, &args.target, ".".as_ref())?.client(global).await?;
    let id = match args.deploy {
        Some(id) => id,
        None => newest(&client).await?,
    };
    let mut deploy = client.get_deploy(id).await?;
    let (keep_results, draft) = (args.keep_results, Some(Client::new_draft()));
    let mut request = RollbackRequest { draft, by: user(), keep_results, dry_run: true };
    let planned = client.roll_back(id, &request).await?;
    for ChangedWorkflowView { before, after, .. } in &mut deploy.workflows {
        swap(before, after);
    }
    deploy.settings.iter_mut().for_each(|it| swap(&mut it.before, &mut it.after));
    let mut out = stdout();
    if args.output.is_human_readable() {
        eprint_line(format_args!("undoing deploy {id} changes this:"));
        print_changes(&mut out, &client, &deploy, true).await?;
        out.flush()?;
    }
    if args.dry_run {
        planned.warnings.iter().for_each(eprint_issue);
        return Ok(Exit::Done);
    }
    confirm_effect(global, &format!("this undoes deploy {id}"))?;
    request.dry_run = false;
    let done = client.roll_back(id, &request).await?;
    for made in &done.deploys {
        eprint_line(format_args!(
            "deploy {} has undone deploy {id}; change the files too, or the next apply redoes it",
            made.id
        ));
        if !args.output.is_human_readable() {
            print_one(&mut out, &args.output, made, now_ms())?;
        }
    }
    done.warnings.iter().for_each(eprint_issue);
    out.flush()?;
    Ok(Exit::Done)
}

/// Returns the newest deploy of the current directory's project that no rollback has undone.
async fn newest(client: &Client) -> anyhow::Result<u64> {
    let (project, all) =
        (Source::of_dir(".".as_ref()).project, client.deploys(PAGE_LIMIT_MAX).await?.items);
    let own = all.iter().find(|it| it.project == project && it.undoes.or(it.undone_by).is_none());
    own.map(|it| it.id).ok_or_else(|| {
        let whose = project
            .map_or_else(|| "without a project name".to_owned(), |it| format!("of project {it}"));
        let failure = Failure::new(Exit::NotFound, format!("no deploy {whose} is in effect"));
        failure.hint("choose one from `quorate ls deploys`").into()
    })
}

/// Shows a deploy with its changes.
pub(crate) async fn describe(
    client: &Client,
    id: &str,
    output: &OutputArgs,
) -> anyhow::Result<Exit> {
    let id = id
        .parse()
        .map_err(|_| Failure::new(Exit::Usage, format!("{id:?} is not the number of a deploy")))?;
    let (deploy, mut out) = (client.get_deploy(id).await?, stdout());
    print_one(&mut out, output, &deploy, now_ms())?;
    if output.is_human_readable() {
        writeln!(out)?;
        print_changes(&mut out, client, &deploy, false).await?;
    }
    out.flush()?;
    Ok(Exit::Done)
}

async fn print_changes(
    out: &mut dyn Write,
    client: &Client,
    deploy: &DeployView,
    is_undone: bool,
) -> anyhow::Result<()> {
    if !deploy.settings.is_empty() {
        writeln!(out, "{BOLD}settings{PLAIN}")?;
    }
    for SettingChangeView { path, before, after } in deploy.settings.iter().cloned() {
        print_change(out, &Change { path, before, after })?;
    }
    let mut listings = Listings::default();
    for (at, ChangedWorkflowView { name, renamed_from, before, after }) in
        deploy.workflows.iter().enumerate()
    {
        let renamed = renamed_from
            .as_ref()
            .map(|old| format!(", renamed {} {old}", if is_undone { "to" } else { "from" }));
        let what = match (before, after) {
            (Some(old), Some(new)) => {
                format!("version {old} -> {new}{}", renamed.unwrap_or_default())
            }
            (None, _) => "created".to_owned(),
            (_, None) => "deleted".to_owned(),
        };
        writeln!(out, "{BOLD}workflow {name}{PLAIN}: {what}")?;
        let Some(versions) = before.zip(*after).filter(|_| at < DIFFS_MAX) else { continue };
        // The workflow may have been deleted since, or have dropped these versions.
        match listings.between(client, name, versions.into()).await {
            Ok(changes) => changes.iter().try_for_each(|change| print_change(out, change))?,
            Err(error) => writeln!(out, "  no diff: {}", escape::line(&error.to_string()))?,
        }
    }
    Ok(())
}

impl Item for DeployView {
    const KIND: &'static str = "deploy";
    const HEADINGS: &'static [&'static str] =
        &["DEPLOY", "KIND", "PROJECT", "BY", "COMMIT", "AGE", "CHANGES"];
    const WIDE: usize = 0;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn cells(&self, now_ms: u64) -> Vec<Cell> {
        let of = self.undoes.map(|id| format!(" of {id}")).unwrap_or_default();
        let undone = self.undone_by.map(|id| format!(", undone by {id}")).unwrap_or_default();
        let short =
            |it: &String| format!("{it:.12}{}", if it.ends_with("-dirty") { "-dirty" } else { "" });
        vec![
            self.id().into(),
            format!("{}{of}{undone}", self.kind).into(),
            self.project.as_ref().map(ToString::to_string).unwrap_or_default().into(),
            self.by.clone().into(),
            self.commit.as_ref().map(short).unwrap_or_default().into(),
            age(self.created_at, now_ms),
            self.summary().into(),
        ]
    }
}
