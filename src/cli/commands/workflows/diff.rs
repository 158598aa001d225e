//! `diff`: compares two workflows, or local files with the cluster.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use quorate_client::Client;
use quorate_model::{BundleId, Name, Namespace};
use quorate_runtime::escape;
use quorate_wire::diff::{self, Change};
use quorate_wire::page::Page;
use quorate_wire::view::{BundleFileView, WorkflowView};
use serde::Serialize;
use serde_json::Value;
use similar::{ChangeTag, TextDiff};

use super::apply::load_all;
use super::ownership::Claim;
use super::settings::Declarations;
use super::target::Switch;
use super::workflow;
use crate::render::output::{BOLD, DIM, GREEN, PLAIN, RED, YELLOW, counted, print_json};
use crate::render::stdio::stdout;
use crate::session::archive::{self, Archive};
use crate::session::destination::{self, Destination, Part, TargetArgs};
use crate::session::discovery::{self, Recursion};
use crate::session::exit::{self, Exit, Failure};
use crate::session::options::Global;
use crate::session::project::{self, LocalWorkflow};
use crate::session::{connect, document, workflow_arg};

/// Lines of context shown around a change in a script.
const CONTEXT_LINES: usize = 2;

/// Arguments of `quorate diff`.
#[derive(Clone, Debug, clap::Args)]
#[command(
    after_help = "Exits with 0 if the workflows are equivalent, 1 if they differ, and 2 or higher \
                  if the comparison fails."
)]
pub struct DiffArgs {
    /// FILE, NAME or NAME@VERSION; a single FILE or directory is compared with the cluster
    #[arg(value_name = "OLD")]
    old: String,
    /// FILE, NAME or NAME@VERSION to compare with OLD
    #[arg(value_name = "NEW")]
    new: Option<String>,
    #[command(flatten)]
    recursion: Recursion,
    #[command(flatten)]
    target: TargetArgs,
    /// Output format
    #[arg(short = 'o', long = "output", value_name = "FORMAT", value_enum, default_value_t)]
    format: DiffFormat,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
enum DiffFormat {
    /// One line per change
    #[default]
    Text,
    /// One JSON document
    Json,
}

/// Prints the semantic differences. Returns [`Exit::Error`] if there are any.
///
/// # Errors
///
/// Fails if stdout cannot be written.
pub(crate) async fn diff(global: &Global, args: DiffArgs) -> anyhow::Result<Exit> {
    let sections = match &args.new {
        Some(new) => between(global, &args.target, &args.old, new).await,
        None => with_cluster(global, &args).await,
    };
    let mut sections = match sections {
        Ok(sections) => sections,
        // Exit code 1 is reserved for "the workflows differ".
        Err(error) => {
            let exit = exit::report(&error);
            return Ok(if exit == Exit::Error { Exit::Usage } else { exit });
        }
    };
    sections.retain(|section| !section.changes.is_empty());
    let (mut out, has_headings) = (stdout(), Path::new(&args.old).is_dir() && args.new.is_none());
    match args.format {
        DiffFormat::Text => {
            sections.iter().try_for_each(|section| section.print(&mut out, has_headings))?;
        }
        DiffFormat::Json => {
            let items = sections.iter().flat_map(|Section { workflow, changes, .. }| {
                changes.iter().map(move |change| Item { workflow: workflow.as_ref(), change })
            });
            print_json(&mut out, &Page::whole(items.collect::<Vec<_>>()))?;
        }
    }
    out.flush()?;
    Ok(if sections.is_empty() { Exit::Done } else { Exit::Error })
}

/// The changes to one workflow or, without a name, to the settings.
struct Section {
    workflow: Option<Name>,
    /// The number of tasks, if the workflow is new. Its only change then has an empty path.
    new_tasks: Option<usize>,
    changes: Vec<Change>,
}

/// A change in JSON output.
#[derive(Serialize)]
struct Item<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    workflow: Option<&'a Name>,
    #[serde(flatten)]
    change: &'a Change,
}

/// A workflow and its project files.
struct Side {
    view: WorkflowView,
    files: Arc<[BundleFileView]>,
}

/// The project files that were listed so far. Many workflows may share them.
#[derive(Default)]
pub(super) struct Listings {
    packed: BTreeMap<usize, BundleId>,
    files: BTreeMap<BundleId, Arc<[BundleFileView]>>,
}

impl Listings {
    /// Compares two stored versions of a workflow.
    pub(super) async fn between(
        &mut self,
        client: &Client,
        name: &Name,
        [old, new]: [u32; 2],
    ) -> anyhow::Result<Vec<Change>> {
        let old = self.stored(client, client.workflow_version(name.as_str(), old).await?).await?;
        let new = self.stored(client, client.workflow_version(name.as_str(), new).await?).await?;
        Ok(Section::of(Some(&old), &new)?.changes)
    }

    fn local(&mut self, workflow: &LocalWorkflow) -> anyhow::Result<Side> {
        let mut view = WorkflowView::draft(&workflow.parsed);
        if let Some(files) = &workflow.files {
            view.bundle = Some(match self.packed.entry(archive::identity(files)) {
                Entry::Occupied(known) => *known.get(),
                Entry::Vacant(new) => {
                    let archive = Archive::pack(files)?;
                    self.files.insert(archive.id(), archive.files()?.into());
                    *new.insert(archive.id())
                }
            });
        }
        Ok(self.side(view))
    }

    async fn stored(&mut self, client: &Client, view: WorkflowView) -> anyhow::Result<Side> {
        if let Some(id) = view.bundle.filter(|id| !self.files.contains_key(id)) {
            self.files.insert(id, client.bundle_files(id).await?.into());
        }
        Ok(self.side(view))
    }

    fn side(&self, view: WorkflowView) -> Side {
        let files = view.bundle.and_then(|id| self.files.get(&id)).cloned();
        Side { view, files: files.unwrap_or_default() }
    }
}

impl Side {
    /// Loads `FILE`, `NAME` or `NAME@VERSION`.
    async fn named(global: &Global, word: &str, namespace: &Namespace) -> anyhow::Result<Self> {
        if !document::is_file(word) {
            let view = workflow_arg::workflow(global, word).await?;
            return Listings::default().stored(&connect::client(global).await?, view).await;
        }
        if Path::new(word).is_dir() {
            let message =
                format!("{word} is a directory, which can only be compared with the cluster");
            return Err(Failure::new(Exit::Usage, message)
                .hint(format!("use `quorate diff {word}`"))
                .into());
        }
        let mut workflow = project::load(&document::read(word)?, project::Reach::Cluster)?;
        destination::place(&mut workflow.parsed, namespace);
        Listings::default().local(&workflow)
    }
}

impl Section {
    fn of(before: Option<&Side>, after: &Side) -> anyhow::Result<Self> {
        let workflow = Some(after.view.name.clone());
        let Some(before) = before else {
            let whole = Some(serde_json::to_value(&after.view)?);
            let changes = vec![Change { path: String::new(), before: None, after: whole }];
            return Ok(Self { workflow, new_tasks: Some(after.view.tasks.len()), changes });
        };
        let changes = diff::diff_with_files(&before.view, &after.view, &before.files, &after.files);
        Ok(Self { workflow, new_tasks: None, changes })
    }

    fn print(&self, out: &mut dyn Write, has_heading: bool) -> io::Result<()> {
        match (&self.workflow, self.new_tasks) {
            (Some(name), Some(tasks)) => {
                return writeln!(out, "{GREEN}+{PLAIN} {name}: new, {}", counted(tasks, "task"));
            }
            (Some(name), None) if has_heading => writeln!(out, "{BOLD}workflow {name}{PLAIN}")?,
            (None, _) if has_heading => writeln!(out, "{BOLD}settings{PLAIN}")?,
            (Some(_) | None, _) => {}
        }
        self.changes.iter().try_for_each(|change| print_change(out, change))
    }
}

async fn between(
    global: &Global,
    target: &TargetArgs,
    old: &str,
    new: &str,
) -> anyhow::Result<Vec<Section>> {
    let (files, names): (Vec<_>, Vec<_>) =
        [old, new].into_iter().partition(|it| document::is_file(it));
    let (mut global, mut namespace) = (global.clone(), Namespace::DEFAULT);
    // A file is compiled for the namespace of the stored workflow that it is compared with.
    if let ([_], Some((own, _))) = (&files[..], names.first().and_then(|it| it.split_once("::"))) {
        namespace = own.parse()?;
    } else if files.len() == 1 || target.target.is_some() {
        let dir = files.first().and_then(|file| Path::new(file).parent()).filter(|it| it.is_dir());
        let to = Destination::of_dir(&global, target, dir.unwrap_or_else(|| Path::new(".")))?;
        (global, namespace) = (to.options(&global), to.namespace);
    }
    let before = Side::named(&global, old, &namespace).await?;
    let after = Side::named(&global, new, &namespace).await?;
    Ok(vec![Section::of(Some(&before), &after)?])
}

/// Compares files with the cluster's settings and workflows of the same names.
async fn with_cluster(global: &Global, args: &DiffArgs) -> anyhow::Result<Vec<Section>> {
    let found = discovery::find(std::slice::from_ref(&args.old), args.recursion)?;
    let parts = Destination::divide(global, &args.target, found.projects, found.workflows)?;
    let (mut sections, are_several) = (Vec::new(), parts.len() > 1);
    for part in parts {
        let prefix = if are_several { format!("{}::", part.to.namespace) } else { String::new() };
        sections.extend(in_namespace(global, part, &prefix).await?);
    }
    // Under the heading of another section, a new workflow would look like a part of it.
    sections.sort_by_key(|section| section.new_tasks.is_none());
    Ok(sections)
}

/// `prefix` goes before the path of each setting.
async fn in_namespace(global: &Global, part: Part, prefix: &str) -> anyhow::Result<Vec<Section>> {
    let (mut claim, to) = (Claim::of(&part), part.to);
    let declared = Declarations::load_for(&part.projects, &to)?;
    let mut workflows = load_all(part.workflows, &to.namespace)?;
    let client = to.client(global).await?;
    let mut changes = declared.changes(&client).await?;
    changes.extend(Switch::needed(&client, &to).await?.map(Switch::change));
    claim.compare(global).await?;
    changes.extend(claim.grants.iter().map(|grant| Change {
        path: format!("grants.{}.{}", grant.to, grant.access),
        before: None,
        after: Some(grant.workflows.to_string().into()),
    }));
    changes.iter_mut().for_each(|change| change.path.insert_str(0, prefix));
    let mut sections = vec![Section { workflow: None, new_tasks: None, changes }];
    let stored = super::rename::stored(&client, &mut workflows).await?;
    super::older::print_differences(&client, &workflows, &stored).await?;
    let mut listings = Listings::default();
    for local in &workflows {
        let name = stored.get(&local.parsed.name).map_or(&local.parsed.name, |it| &it.name);
        let before = match workflow::find(&client, name).await? {
            Some(view) => Some(listings.stored(&client, view).await?),
            None => None,
        };
        let mut section = Section::of(before.as_ref(), &listings.local(local)?)?;
        if *name != local.parsed.name && section.changes.iter().all(|it| it.path != "name") {
            let [before, after] = [name, &local.parsed.name].map(|it| Some(it.as_str().into()));
            section.changes.insert(0, Change { path: "name".to_owned(), before, after });
        }
        sections.push(section);
    }
    Ok(sections)
}

pub(super) fn print_change(out: &mut dyn Write, change: &Change) -> io::Result<()> {
    let Change { path, before, after } = change;
    let path = escape::line(path);
    match (before, after) {
        (Some(Value::String(before)), Some(Value::String(after)))
            if before.contains('\n') || after.contains('\n') =>
        {
            writeln!(out, "{YELLOW}~{PLAIN} {path}:")?;
            print_lines(out, before, after)
        }
        (Some(before), Some(after)) => {
            writeln!(out, "{YELLOW}~{PLAIN} {path}: {} -> {}", shown(before), shown(after))
        }
        (None, Some(after)) => writeln!(out, "{GREEN}+{PLAIN} {path}: {}", shown(after)),
        (Some(before), None) => writeln!(out, "{RED}-{PLAIN} {path}: {}", shown(before)),
        (None, None) => Ok(()),
    }
}

fn print_lines(out: &mut dyn Write, before: &str, after: &str) -> io::Result<()> {
    let lines = TextDiff::from_lines(before, after);
    for group in lines.grouped_ops(CONTEXT_LINES) {
        for line in group.iter().flat_map(|op| lines.iter_changes(op)) {
            let text = escape::lines(line.value().trim_end_matches('\n'));
            match line.tag() {
                ChangeTag::Delete => writeln!(out, "    {RED}- {text}{PLAIN}")?,
                ChangeTag::Insert => writeln!(out, "    {GREEN}+ {text}{PLAIN}")?,
                ChangeTag::Equal => writeln!(out, "    {DIM}  {text}{PLAIN}")?,
            }
        }
    }
    Ok(())
}

/// Formats a value on one line. Simple strings are not quoted.
fn shown(value: &Value) -> String {
    let is_plain = |text: &&str| text.chars().all(|c| c.is_alphanumeric() || "._-".contains(c));
    value
        .as_str()
        .filter(is_plain)
        .map_or_else(|| escape::line(&value.to_string()).into_owned(), str::to_owned)
}
