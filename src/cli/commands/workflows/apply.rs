//! `apply`: makes the cluster's settings and workflows match local files.
//!
//! Everything that can fail on this machine happens before the first change: the files are
//! validated, `--prune` is checked, and the bundles are uploaded.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::mem::take;
use std::path::PathBuf;

use quorate_client::Client;
use quorate_model::{Name, Namespace};
use quorate_wire::page::{PAGE_LIMIT_MAX, Page};
use quorate_wire::view::{Put, WorkflowSummary};

use super::deploy::{self, Step};
use super::ownership::{self, Claim};
use super::settings::Declarations;
use super::target::Switch;
use super::workflow::{check_unused, delete_all};
use super::{missing, notices, retention, upstreams};
use crate::render::output::{OutputArgs, print_list};
use crate::render::stdio::{eprint_line, stdout};
use crate::session::archive::{self, Upload};
use crate::session::confirm::confirm_effect;
use crate::session::connect::now_ms;
use crate::session::destination::{self, Destination, Part, TargetArgs};
use crate::session::discovery::{self, Found, Recursion};
use crate::session::document::Document;
use crate::session::exit::{Exit, Failure};
use crate::session::git::Commits;
use crate::session::options::{Global, key_value};
use crate::session::project::{self, FileCache, LocalWorkflow};

/// Arguments of `quorate apply`.
#[derive(Clone, Debug, clap::Args)]
pub struct ApplyArgs {
    /// Workflow file, project file, directory of files, or - for standard input
    #[arg(value_name = "FILE", required_unless_present = "files")]
    paths: Vec<String>,
    /// Same as the FILE argument (repeatable)
    #[arg(short, long = "file", value_name = "FILE")]
    files: Vec<String>,
    #[command(flatten)]
    recursion: Recursion,
    #[command(flatten)]
    target: TargetArgs,
    /// Delete every workflow in the namespace that these files do not define
    #[arg(long)]
    prune: bool,
    /// With --prune, delete only workflows that have all of these labels
    #[arg(
        short = 'l',
        long,
        value_name = "KEY=VALUE",
        value_delimiter = ',',
        value_parser = label,
        requires = "prune"
    )]
    selector: Vec<(Name, String)>,
    /// Show what would change, without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    output: OutputArgs,
}

fn label(text: &str) -> Result<(Name, String), String> {
    let (key, value) = key_value(text)?;
    let key = key.parse().map_err(|_| format!("{key:?} is not a label name; use KEY=VALUE"))?;
    Ok((key, value))
}

/// Stores the settings of project files, then the workflows.
///
/// # Errors
///
/// If a file is invalid, or the cluster rejects it.
pub(crate) async fn apply(global: &Global, args: ApplyArgs) -> anyhow::Result<Exit> {
    let mut found =
        discovery::find_cached(&[&args.files[..], &args.paths[..]].concat(), args.recursion)?;
    if found.workflows.is_empty() && found.projects.is_empty() {
        let failure = Failure::new(Exit::Usage, "these files are task templates, not workflows");
        return Err(failure.hint("apply the workflows that use them; each stores a copy").into());
    }
    if args.prune {
        found.check_complete()?;
    }
    let (projects, workflows) = (take(&mut found.projects), take(&mut found.workflows));
    let mut all = Vec::new();
    for mut part in Destination::divide(global, &args.target, projects, workflows)? {
        let declared = Declarations::load_for(&part.projects, &part.to)?;
        let (workflows, commits) =
            load_with_commits(take(&mut part.workflows), &part.to.namespace)?;
        all.push(Deployment::new(part, declared, workflows, commits));
    }
    let ApplyArgs { prune, selector, dry_run, output, .. } = args;
    Box::pin(deploy_all(global, &Options { prune, selector, dry_run, output }, all, &found)).await
}

/// The options of `apply` that do not select files.
pub(crate) struct Options {
    pub(crate) prune: bool,
    pub(crate) selector: Vec<(Name, String)>,
    pub(crate) dry_run: bool,
    pub(crate) output: OutputArgs,
}

/// Checks all deployments against the cluster, and then stores them.
pub(crate) async fn deploy_all(
    global: &Global,
    args: &Options,
    mut all: Vec<Deployment>,
    found: &Found,
) -> anyhow::Result<Exit> {
    for one in &mut all {
        one.check(global, args, found).await?;
    }
    let claims: Vec<_> = all.iter().map(|one| &one.claim).collect();
    ownership::establish(global, &claims, args.dry_run).await?;
    let awaits_grants = args.dry_run && claims.iter().any(|claim| !claim.grants.is_empty());
    let (mut put, mut ready) = (Vec::new(), Vec::new());
    for one in &all {
        let client = match &one.client {
            Some(client) => client.clone(),
            None if args.dry_run => {
                let new =
                    |local| Step { local, before: None, bundle: None, commit: None }.preview();
                put.extend(one.workflows.iter().map(new));
                continue;
            }
            None => one.to.client(global).await?,
        };
        if !awaits_grants {
            missing::check_grants(&client, &one.workflows).await?;
        }
        let switch = Switch::needed(&client, &one.to).await?;
        if let Some(switch) = switch.filter(|_| !args.dry_run) {
            let mut others = undefined(&client, &one.workflows, &[]).await?;
            others.retain(|name| !one.pruned.contains(name));
            switch.confirm(global, &client, &others)?;
        }
        let stored = deploy::look_up(&client, &one.workflows).await?;
        super::older::check(&client, &one.workflows, &stored).await?;
        let files = Vec::from_iter(one.workflows.iter().map(|it| &it.parsed));
        upstreams::check(&client, &files).await?;
        check_unused(&client, &one.pruned, &files).await?;
        let lowered = files.iter().filter(|it| {
            stored.get(&it.name).is_some_and(|before| retention::warn_about_change(it, before))
        });
        if lowered.count() > 0 && !args.dry_run {
            confirm_effect(global, "this may delete runs")?;
        }
        ready.push(Ready { one, client, switch, stored, is_dry: args.dry_run });
    }
    let owners = ready.iter().filter(|it| it.one.claim.is_owner && !args.dry_run);
    missing::check_channels(&Vec::from_iter(owners.map(|it| (&it.client, &it.one.declared))))
        .await?;
    for one in &ready {
        put.extend(one.store().await?);
    }
    // A switch that is still to come would make the notes about schedules wrong.
    for one in ready.iter().filter(|one| one.switch.is_none()) {
        one.report().await?;
    }
    if !put.is_empty() || args.output.is_machine_readable() {
        print(&args.output, &Page::whole(put))?;
    }
    for one in &ready {
        one.finish(global).await?;
    }
    Ok(Exit::Done)
}

/// The files for one namespace.
pub(crate) struct Deployment {
    to: Destination,
    declared: Declarations,
    claim: Claim,
    workflows: Vec<LocalWorkflow>,
    commits: Vec<Option<String>>,
    pruned: Vec<String>,
    /// `None` if the namespace has to be created.
    client: Option<Client>,
}

impl Deployment {
    pub(crate) fn new(
        part: Part,
        declared: Declarations,
        workflows: Vec<LocalWorkflow>,
        commits: Vec<Option<String>>,
    ) -> Self {
        let claim = Claim::of(&part);
        Self { to: part.to, declared, claim, workflows, commits, pruned: Vec::new(), client: None }
    }

    /// Finds out what the files would replace and delete.
    async fn check(
        &mut self,
        global: &Global,
        args: &Options,
        found: &Found,
    ) -> anyhow::Result<()> {
        self.claim.compare(global).await?;
        if self.claim.is_new {
            return Ok(());
        }
        let client = self.client.insert(self.to.client(global).await?);
        if self.workflows.iter().any(|local| local.parsed.definition.origin.is_some()) {
            ownership::check_origins(global, client, &self.workflows, args.dry_run).await?;
        }
        // A project file alone must not empty its namespace.
        if args.prune && !self.workflows.is_empty() {
            self.pruned = undefined(client, &self.workflows, &args.selector).await?;
            found.check_undefined(&self.pruned)?;
        }
        Ok(())
    }
}

/// A deployment that passed its checks.
struct Ready<'a> {
    one: &'a Deployment,
    client: Client,
    switch: Option<Switch>,
    stored: BTreeMap<Name, quorate_wire::view::DeployedWorkflow>,
    is_dry: bool,
}

impl Ready<'_> {
    async fn store(&self) -> anyhow::Result<Vec<Put>> {
        let Self { one: Deployment { declared, workflows, commits, .. }, client, stored, .. } =
            self;
        let upload = if self.is_dry { Upload::Skip } else { Upload::AndReport };
        let before = |local: &LocalWorkflow| stored.get(&local.parsed.name);
        let bases: Vec<_> =
            workflows.iter().map(|it| (it, before(it).and_then(|it| it.bundle))).collect();
        let bundles = archive::ship_all(client, &bases, upload).await?;
        // Schedules go off first and on last, so that none fires in a deploy that is half done.
        if let Some(switch) = self.switch.filter(|switch| !switch.turns_on) {
            switch.apply(client, self.is_dry).await?;
        }
        declared.apply(client, self.is_dry).await?;
        let steps = workflows.iter().zip(bundles).zip(commits.iter().cloned());
        let mut steps: Vec<_> = steps
            .map(|((local, bundle), commit)| Step { local, before: before(local), bundle, commit })
            .collect();
        // A trigger must leave a task before that task can go, and the batches are stored in turn.
        steps.sort_by_key(|it| {
            it.local.parsed.definition.triggers.iter().all(|it| it.task.is_none())
        });
        let mut put: Vec<Put> = if self.is_dry {
            steps.iter().map(Step::preview).collect()
        } else {
            deploy::store(client, &steps).await?
        };
        deploy::warn_about_moved_days(client, &steps, &put, self.is_dry).await;
        missing::warn(client, workflows, declared).await?;
        let order: BTreeMap<_, _> = workflows.iter().map(|it| &it.parsed.name).zip(0..).collect();
        put.sort_by_key(|it| order.get(&it.name).copied());
        Ok(put)
    }

    async fn report(&self) -> anyhow::Result<()> {
        let files = self.one.workflows.iter().map(|it| &it.parsed);
        let files: Vec<_> = files.map(|it| (it, self.stored.get(&it.name))).collect();
        notices::report(&self.client, &files, &self.one.declared.calendars(), self.is_dry).await?;
        Ok(())
    }

    async fn finish(&self, global: &Global) -> anyhow::Result<()> {
        let (client, pruned) = (&self.client, &self.one.pruned);
        if self.is_dry {
            pruned
                .iter()
                .for_each(|name| eprint_line(format_args!("would delete workflow {name}")));
        } else if !pruned.is_empty() {
            // Stdout holds the applied workflows, so report deletions only on stderr.
            delete_all(global, client, pruned, &OutputArgs::default()).await?;
        }
        let Some(switch) = self.switch else { return Ok(()) };
        if switch.turns_on {
            switch.apply(client, self.is_dry).await?;
        }
        if self.is_dry { Ok(()) } else { self.report().await }
    }
}

fn print(output: &OutputArgs, page: &Page<Put>) -> anyhow::Result<()> {
    let mut out = stdout();
    print_list(&mut out, output, &page.items, page, now_ms())?;
    Ok(out.flush()?)
}

/// Like [`load_all`], and also returns the git commit of each workflow.
fn load_with_commits(
    documents: Vec<Document>,
    namespace: &Namespace,
) -> anyhow::Result<(Vec<LocalWorkflow>, Vec<Option<String>>)> {
    let paths: Vec<_> =
        documents.iter().map(|it| (!it.is_stdin).then(|| PathBuf::from(&it.file))).collect();
    let workflows = load_all(documents, namespace)?;
    let mut commits = Commits::default();
    let found = workflows
        .iter()
        .zip(paths)
        .map(|(it, path)| commits.of(&path?, it.files.as_deref()))
        .collect();
    Ok((workflows, found))
}

/// Compiles workflow files, and prints their diagnostics to stderr.
///
/// # Errors
///
/// If a file is invalid, or two files define the same workflow.
pub(crate) fn load_all(
    documents: Vec<Document>,
    namespace: &Namespace,
) -> anyhow::Result<Vec<LocalWorkflow>> {
    let (mut workflows, mut files) = (Vec::new(), BTreeMap::new());
    let mut cache = FileCache::default();
    for document in documents {
        let mut workflow = project::load_with(&document, &mut cache)?;
        destination::place(&mut workflow.parsed, namespace);
        let (name, file) = (&workflow.parsed.name, &document.file);
        if let Some(other) = files.insert(name.clone(), file.clone()) {
            let message = format!("{other} and {file} both define workflow {name}");
            let failure = Failure::new(Exit::Error, message);
            return Err(failure.hint("set a different `name` in each file").into());
        }
        workflows.push(workflow);
    }
    Ok(workflows)
}

/// Lists the stored workflows that match `selector` and are not among `workflows`.
pub(crate) async fn undefined(
    client: &Client,
    workflows: &[LocalWorkflow],
    selector: &[(Name, String)],
) -> anyhow::Result<Vec<String>> {
    let kept: BTreeSet<&Name> = workflows.iter().map(|workflow| &workflow.parsed.name).collect();
    let is_undefined = |found: &WorkflowSummary| {
        found.name.is_in(client.namespace())
            && !kept.contains(&found.name)
            && selector.iter().all(|(key, value)| found.labels.get(key) == Some(value))
    };
    let (mut names, mut token) = (Vec::new(), None);
    loop {
        let page = client.workflows(token.as_deref(), PAGE_LIMIT_MAX).await?;
        names.extend(
            page.items.into_iter().filter(is_undefined).map(|found| found.name.to_string()),
        );
        token = page.next_page_token;
        if token.is_none() {
            return Ok(names);
        }
    }
}
