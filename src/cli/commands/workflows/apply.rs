//! `apply`: makes the cluster's settings and workflows match local files.
//!
//! The files are validated, compared with the cluster and uploaded. All changes then take effect
//! together, as one deploy for each namespace.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::mem::take;
use std::path::PathBuf;

use quorate_client::Client;
use quorate_model::{Name, Namespace};
use quorate_spec::Warning;
use quorate_wire::error::Code;
use quorate_wire::page::{PAGE_LIMIT_MAX, Page};
use quorate_wire::request::{DeclaredSetting, DeployRequest, PROJECT_FILES_MAX};
use quorate_wire::view::{DeployResult, DeployedWorkflow, Put, WorkflowSummary};

use super::deploy::{self, Step};
use super::ownership::{self, Claim};
use super::settings::Declarations;
use super::target::Switch;
use super::workflow::{check_unused, confirm_deletion};
use super::{missing, notices, rename, retention, upstreams};
use crate::render::output::{OutputArgs, print_list};
use crate::render::stdio::{eprint_issue, eprint_line, stdout};
use crate::session::archive::{self, Upload};
use crate::session::confirm::confirm_effect;
use crate::session::connect::now_ms;
use crate::session::destination::{self, Destination, Part, TargetArgs};
use crate::session::discovery::{self, Found, Recursion};
use crate::session::document::Document;
use crate::session::exit::{Exit, Failure};
use crate::session::git::Commits;
use crate::session::options::{Global, key_value, user};
use crate::session::parallel;
use crate::session::project::{self, FileCache, LocalWorkflow};
use crate::session::provenance::{Source, Sources};

/// How often a deploy is tried while others change its workflows.
const ATTEMPTS_MAX: usize = 10;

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
    /// Delete the workflows that these files do not define, except those of other named projects,
    /// and the variables that tasks read and these files no longer declare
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
    /// Keep the results of a change that these files revert, because they are fine
    #[arg(long)]
    keep_results: bool,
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

/// Stores the workflows, and the settings of project files.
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
    let ApplyArgs { prune, selector, keep_results, dry_run, output, .. } = args;
    Box::pin(deploy_all(
        global,
        &Options { prune, selector, keep_results, dry_run, output },
        all,
        &found,
    ))
    .await
}

/// The options of `apply` that do not select files.
pub(crate) struct Options {
    pub(crate) prune: bool,
    pub(crate) selector: Vec<(Name, String)>,
    pub(crate) keep_results: bool,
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
    for _ in 1..ATTEMPTS_MAX {
        let result = Box::pin(deploy_once(global, args, &mut all, found)).await;
        let error = result.as_ref().err().and_then(|it| it.downcast_ref::<quorate_client::Error>());
        // Another deploy has come in between, so everything is compared again.
        if error.and_then(quorate_client::Error::code) != Some(Code::VersionMismatch.text()) {
            return result;
        }
    }
    Box::pin(deploy_once(global, args, &mut all, found)).await
}

async fn deploy_once(
    global: &Global,
    args: &Options,
    all: &mut [Deployment],
    found: &Found,
) -> anyhow::Result<Exit> {
    for one in &mut *all {
        one.check(global, args, found).await?;
    }
    let claims: Vec<_> = all.iter().map(|one| &one.claim).collect();
    ownership::establish(global, &claims, args.dry_run).await?;
    let awaits_grants = args.dry_run && claims.iter().any(|claim| !claim.grants.is_empty());
    let (mut put, mut ready) = (Vec::new(), Vec::new());
    for one in &*all {
        let client = match &one.client {
            Some(client) => client.clone(),
            None if args.dry_run => {
                let new =
                    |local| Step { local, before: None, bundle: None, commit: None }.result(true);
                put.extend(one.workflows.iter().map(new));
                continue;
            }
            None => one.to.client(global).await?,
        };
        if !awaits_grants {
            missing::check_grants(&client, &one.workflows).await?;
        }
        ready.push(one.confirm(global, args, client).await?);
    }
    let owners = ready.iter().filter(|it| it.one.claim.is_owner && !args.dry_run);
    missing::check_channels(&Vec::from_iter(owners.map(|it| (&it.client, &it.one.declared))))
        .await?;
    let (mut steps, mut requests) = (Vec::new(), Vec::new());
    for one in &ready {
        let own = one.upload().await?;
        if !args.dry_run {
            requests.push((&one.client, one.request(&own, args)?));
        }
        steps.push(own);
    }
    let done = deploy::send(requests).await?;
    for (one, steps) in ready.iter().zip(steps) {
        put.extend(one.report(&steps, &done).await?);
    }
    done.warnings.iter().for_each(eprint_issue);
    if !put.is_empty() || args.output.is_machine_readable() {
        print(&args.output, &Page::whole(put))?;
    }
    for deploy in &done.deploys {
        let (id, namespace) = (deploy.id, &deploy.namespace);
        let flag =
            (*namespace != Namespace::default()).then(|| format!(" --namespace {namespace}"));
        let flag = flag.unwrap_or_default();
        eprint_line(format_args!(
            "deploy {id} is in effect; undo it with `quorate rollback {id}{flag}`"
        ));
    }
    Ok(Exit::Done)
}

/// The files for one namespace.
pub(crate) struct Deployment {
    to: Destination,
    declared: Declarations,
    claim: Claim,
    /// The project of the first project file.
    project: Option<Name>,
    project_files: Vec<String>,
    workflows: Vec<LocalWorkflow>,
    commits: Vec<Option<String>>,
    pruned: Vec<String>,
    /// The stored workflows, by the names in their files.
    stored: BTreeMap<Name, DeployedWorkflow>,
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
        let project = part.projects.first().and_then(|it| Source::of_dir(it.dir()).project);
        let files = part.projects.iter().filter_map(|it| Sources::default().of(it).file);
        Self {
            project_files: files.take(PROJECT_FILES_MAX).collect(),
            to: part.to,
            declared,
            claim,
            project,
            workflows,
            commits,
            pruned: Vec::new(),
            stored: BTreeMap::new(),
            client: None,
        }
    }

    /// Checks the files against their namespace, and asks about what they would lose.
    async fn confirm(
        &self,
        global: &Global,
        args: &Options,
        client: Client,
    ) -> anyhow::Result<Ready<'_>> {
        let switch = Switch::needed(&client, &self.to).await?;
        if let Some(switch) = switch.filter(|_| !args.dry_run) {
            let mut others = undefined(&client, &self.workflows, &[]).await?;
            others.retain(|name| !self.pruned.contains(name));
            switch.confirm(global, &client, &others)?;
        }
        let stored = &self.stored;
        super::older::check(&client, &self.workflows, stored).await?;
        let files = Vec::from_iter(self.workflows.iter().map(|it| &it.parsed));
        upstreams::check(&client, &files).await?;
        check_unused(&client, &self.pruned, &files).await?;
        if !self.pruned.is_empty() && !args.dry_run {
            confirm_deletion(global, &self.pruned)?;
        }
        let lowered = files.iter().filter(|it| {
            stored.get(&it.name).is_some_and(|before| retention::warn_about_change(it, before))
        });
        if lowered.count() > 0 && !args.dry_run {
            confirm_effect(global, "this may delete runs")?;
        }
        let settings = self.declared.differing(&client).await?;
        Ok(Ready { one: self, switch, settings, client, is_dry: args.dry_run })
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
        self.stored = rename::stored(client, &mut self.workflows).await?;
        let both = (&self.workflows[..], &self.stored);
        ownership::check_origins(global, client, both, args.dry_run).await?;
        ownership::check_projects(global, both, args.dry_run)?;
        let is_new = |it: &&LocalWorkflow| {
            it.source.file.is_some() && !self.stored.contains_key(&it.parsed.name)
        };
        let new = Vec::from_iter(self.workflows.iter().filter(is_new));
        // A project file alone must not empty its namespace.
        let prunes = args.prune && !self.workflows.is_empty();
        if new.is_empty() && !prunes {
            return Ok(());
        }
        let others = others(client, self.stored.values().map(|it| &it.name).collect()).await?;
        let projects: BTreeSet<_> = self.workflows.iter().map(|it| &it.source.project).collect();
        let pruned = others.iter().filter(|it| {
            prunes
                && has_labels(it, &args.selector)
                && (it.project.is_none() || projects.contains(&it.project))
        });
        self.pruned = pruned.map(|it| it.name.to_string()).collect();
        found.check_undefined(&self.pruned)?;
        rename::check_undeclared(client, &new, &others).await
    }
}

/// A deployment that passed its checks.
struct Ready<'a> {
    one: &'a Deployment,
    client: Client,
    switch: Option<Switch>,
    /// See [`Declarations::differing`].
    settings: Vec<(DeclaredSetting, Option<&'static str>)>,
    is_dry: bool,
}

impl Ready<'_> {
    async fn upload(&self) -> anyhow::Result<Vec<Step<'_>>> {
        let Deployment { workflows, commits, stored, .. } = self.one;
        let upload = if self.is_dry { Upload::Skip } else { Upload::AndReport };
        let before = |local: &LocalWorkflow| stored.get(&local.parsed.name);
        let bases: Vec<_> =
            workflows.iter().map(|it| (it, before(it).and_then(|it| it.bundle))).collect();
        let bundles = archive::ship_all(&self.client, &bases, upload).await?;
        let steps = workflows.iter().zip(bundles).zip(commits.iter().cloned());
        Ok(steps
            .map(|((local, bundle), commit)| Step { local, before: before(local), bundle, commit })
            .collect())
    }

    fn request(&self, steps: &[Step<'_>], args: &Options) -> anyhow::Result<DeployRequest> {
        let mut steps = Vec::from_iter(steps);
        // A trigger must leave a task before that task can go, and the parts are checked in turn.
        steps.sort_by_key(|it| {
            it.local.parsed.definition.triggers.iter().all(|it| it.task.is_none())
        });
        let projects = BTreeSet::from_iter(steps.iter().map(|it| &it.local.source.project));
        let commits = steps.iter().flat_map(|it| &it.commit);
        Ok(DeployRequest {
            project: match projects.len() {
                0 => self.one.project.clone(),
                count => projects.first().and_then(|&it| it.clone()).filter(|_| count == 1),
            },
            commit: commits.max_by_key(|it| it.len()).cloned(),
            by: user(),
            workflows: parallel::map(&steps, |it| it.change()).flatten().collect(),
            delete: self
                .one
                .pruned
                .iter()
                .map(|it| Name::parse_full(it))
                .collect::<Result<_, _>>()?,
            settings: self.settings.iter().map(|(setting, _)| setting.clone()).collect(),
            schedules: self.switch.map(|switch| switch.turns_on),
            keep_results: args.keep_results,
            project_files: self.one.project_files.clone(),
            variables: Some(self.one.declared.variables().into_keys().collect()),
            prune: args.prune,
            ..DeployRequest::default()
        })
    }

    /// Reports the changes on stderr, and returns the result for each workflow.
    async fn report(&self, steps: &[Step<'_>], done: &DeployResult) -> anyhow::Result<Vec<Put>> {
        let Self { one: Deployment { declared, workflows, pruned, .. }, client, is_dry, .. } = self;
        let deploy = done.deploys.iter().find(|it| it.namespace == *client.namespace());
        let say = |verb: &str, what: std::fmt::Arguments<'_>| {
            eprint_line(if *is_dry {
                format!("would {verb} {what}")
            } else {
                format!("{verb}d {what}")
            });
        };
        for (DeclaredSetting { kind, name, .. }, verb) in &self.settings {
            let mut changed = deploy.iter().flat_map(|it| &it.settings);
            let verb = verb.or_else(|| {
                changed.any(|it| it.path == format!("{kind}s.{name}")).then_some("update")
            });
            verb.into_iter().for_each(|verb| say(verb, format_args!("{kind} {name}")));
        }
        for deleted in deploy.iter().flat_map(|it| &it.settings).filter(|it| it.after.is_none()) {
            say("delete", format_args!("{}", deleted.path.replacen("s.", " ", 1)));
        }
        self.switch.into_iter().for_each(|switch| switch.report(client, *is_dry));
        let sent = BTreeMap::from_iter(done.workflows.iter().map(|it| (&it.name, it)));
        let made = BTreeMap::from_iter(
            deploy.iter().flat_map(|it| &it.workflows).map(|it| (&it.name, it)),
        );
        let (mut results, mut files) = (Vec::new(), Vec::new());
        for step in steps {
            let (parsed, sent) = (&step.local.parsed, sent.get(&step.local.parsed.name));
            let mut put = if *is_dry {
                step.preview(client).await
            } else {
                step.result(sent.is_some_and(|it| it.changed))
            };
            if let Some(made) = made.get(&parsed.name) {
                (put.version, put.changed) = (made.after.unwrap_or(put.version), true);
            }
            // The server has no warnings about a file that it did not compile.
            if let Some(sent) = sent.filter(|it| !it.warnings.is_empty()) {
                put.warnings.clone_from(&sent.warnings);
            }
            notices::warn_about_removals(parsed, step.before);
            if let Some(old) = step.before.filter(|it| it.name != parsed.name) {
                say("rename", format_args!("workflow {} to {}", old.name, parsed.name));
            }
            let of_cluster = put.warnings.iter().filter(|it| {
                matches!(it.warning(), Some(Warning::MovedSchedule | Warning::WithdrawnCode))
            });
            of_cluster.clone().for_each(eprint_issue);
            // The note about a moved schedule names its next run.
            if of_cluster.clone().all(|it| it.warning() != Some(Warning::MovedSchedule)) {
                files.push((parsed, step.before));
            }
            results.push(put);
        }
        let kept = if *is_dry { "" } else { "; its runs are kept" };
        pruned.iter().for_each(|name| say("delete", format_args!("workflow {name}{kept}")));
        missing::warn(client, workflows, declared).await?;
        // A switch that is still to come would make the notes about schedules wrong.
        if !*is_dry || self.switch.is_none() {
            notices::report(client, &files, &declared.calendars(), *is_dry).await?;
        }
        Ok(results)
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
    let (mut cache, mut sources) = (FileCache::default(), Sources::default());
    for document in documents {
        let mut workflow = project::load_with(&document, &mut cache)?;
        destination::place(&mut workflow.parsed, namespace);
        workflow.source = sources.of(&document);
        let (name, file) = (&workflow.parsed.name, &document.file);
        if let Some(other) = files.insert(name.clone(), file.clone()) {
            let message = format!("{other} and {file} both define workflow {name}");
            let failure = Failure::new(Exit::Error, message);
            return Err(failure.hint("set a different `name` in each file").into());
        }
        workflows.push(workflow);
    }
    upstreams::bind_assets(&mut workflows);
    Ok(workflows)
}

/// Lists the stored workflows that match `selector` and are not among `workflows`.
pub(crate) async fn undefined(
    client: &Client,
    workflows: &[LocalWorkflow],
    selector: &[(Name, String)],
) -> anyhow::Result<Vec<String>> {
    let others = others(client, workflows.iter().map(|it| &it.parsed.name).collect()).await?;
    Ok(others.iter().filter(|it| has_labels(it, selector)).map(|it| it.name.to_string()).collect())
}

fn has_labels(workflow: &WorkflowSummary, selector: &[(Name, String)]) -> bool {
    selector.iter().all(|(key, value)| workflow.labels.get(key) == Some(value))
}

/// Lists the workflows of the namespace, except those that are `known`.
async fn others(client: &Client, known: BTreeSet<&Name>) -> anyhow::Result<Vec<WorkflowSummary>> {
    let is_other =
        |it: &WorkflowSummary| it.name.is_in(client.namespace()) && !known.contains(&it.name);
    let (mut found, mut token) = (Vec::new(), None);
    loop {
        let page = client.workflows(token.as_deref(), PAGE_LIMIT_MAX).await?;
        found.extend(page.items.into_iter().filter(is_other));
        token = page.next_page_token;
        if token.is_none() {
            return Ok(found);
        }
    }
}
