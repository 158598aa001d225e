//! Decides which namespace and target local files belong to.
//!
//! A file belongs to the nearest project file that has `namespace` or `targets`, even if the command
//! does not name that project file. Choices that contradict each other are an error, because either
//! of them could be production.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use quorate_client::Client;
use quorate_model::{Name, Namespace};
use quorate_spec::project::{PROJECT_FILE, Project, Target, read_project};
use quorate_spec::{Diagnostic, Parsed};

use super::connect;
use super::document::{self, Document, ENDINGS};
use super::exit::{Exit, Failure};
use super::ignore_rules::GIT;
use super::namespace::{self, Selected};
use super::options::{Global, TARGET};
use crate::render::stdio::eprint_line;

/// The mode bit of directories such as `/tmp`, in which any user may have left a project file.
pub(super) const STICKY: u32 = 0o1000;

/// The option that selects a target.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct TargetArgs {
    /// Target of the project file, such as dev or prod
    #[arg(id = TARGET, long = "target", value_name = "NAME")]
    pub(crate) target: Option<Name>,
}

/// Selects the namespace of `--target`, for a command that does not resolve the target by its files.
///
/// # Errors
///
/// Fails if the project of the current directory has no such target.
pub fn select_target(
    global: &mut Global,
    mut command: &clap::Command,
    mut matches: &clap::ArgMatches,
) -> anyhow::Result<()> {
    while let Some((name, rest)) = matches.subcommand() {
        (command, matches) = (command.find_subcommand(name).unwrap_or(command), rest);
    }
    let has_files = command.get_arguments().any(|it| it.get_id() == TARGET && !it.is_global_set());
    if global.target.is_some() && !has_files {
        let args = TargetArgs { target: global.target.clone() };
        *global = Destination::of_dir(global, &args, ".".as_ref())?.options(global);
    }
    Ok(())
}

/// A project file that has `namespace` or `targets`.
#[derive(Debug)]
pub(crate) struct Root {
    pub(crate) document: Document,
    pub(crate) project: Project,
}

impl Root {
    fn read(document: Document) -> Result<Option<Arc<Self>>, Failure> {
        // The help of a diagnostic names the key that a typo stands for.
        let has_key = |text: &String| text.contains("namespace") || text.contains("targets");
        let suggests_key = |found: &Diagnostic| found.help.as_ref().is_some_and(has_key);
        match document.check_text().and_then(|()| read_project(&document.source)) {
            Ok(project) if project.namespace.is_some() || !project.targets.is_empty() => {
                Ok(Some(Arc::new(Self { document, project })))
            }
            Err(found) if has_key(&document.source) || found.iter().any(suggests_key) => {
                Err(document.reject(&found, "project file"))
            }
            Ok(_) | Err(_) => Ok(None),
        }
    }

    /// Returns the named target or, by default, the one in the project's own namespace.
    fn target(&self, wanted: Option<&Name>) -> Result<Option<(&Name, &Target)>, Failure> {
        let (Project { namespace, targets, .. }, file) = (&self.project, &self.document.file);
        let message = match wanted {
            Some(name) if targets.contains_key(name) => return Ok(targets.get_key_value(name)),
            Some(name) => format!("{file} has no target {name}"),
            None if namespace.is_none() => format!("{file} has targets, and none is selected"),
            None => return Ok(targets.iter().find(|(_, target)| target.namespace == *namespace)),
        };
        let flags: Vec<String> = targets.keys().map(|name| format!("--target {name}")).collect();
        let hint = match &flags[..] {
            [] => "declare it under `targets`".to_owned(),
            flags => format!("pass {}", flags.join(" or ")),
        };
        Err(Failure::new(Exit::Usage, message).hint(hint))
    }

    /// Whether a target without a namespace must stay out of this one.
    fn reserves(&self, namespace: &Namespace) -> bool {
        let of_targets = self.project.targets.values().flat_map(|target| &target.namespace);
        namespace.is_default()
            || of_targets.chain(&self.project.namespace).any(|it| it == namespace)
    }
}

/// The project file of each directory that was searched.
#[derive(Default)]
struct Roots(BTreeMap<PathBuf, Option<Arc<Root>>>);

impl Roots {
    /// Searches above the directory as it was named, and then above the target of its links.
    fn of(&mut self, dir: &Path) -> anyhow::Result<Option<Arc<Root>>> {
        if dir.components().all(|part| part != Component::ParentDir)
            && let Some(root) = self.search(&std::path::absolute(dir)?)?
        {
            return Ok(Some(root));
        }
        self.search(&dir.canonicalize()?)
    }

    fn search(&mut self, start: &Path) -> anyhow::Result<Option<Arc<Root>>> {
        for dir in start.ancestors() {
            if dir != start && dir.metadata().is_ok_and(|it| it.permissions().mode() & STICKY != 0)
            {
                break;
            }
            let found = self.in_dir(dir)?;
            if found.is_some() || dir.join(GIT).exists() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    fn in_dir(&mut self, dir: &Path) -> anyhow::Result<Option<Arc<Root>>> {
        let real = dir.canonicalize()?;
        if let Some(known) = self.0.get(&real) {
            return Ok(known.clone());
        }
        let (mut found, here) = (None, std::env::current_dir().unwrap_or_default());
        for path in ENDINGS.map(|ending| dir.join(PROJECT_FILE).with_extension(ending)) {
            if found.is_none() && path.is_file() {
                let shown = path.strip_prefix(&here).unwrap_or(&path).to_string_lossy();
                found = Root::read(Document::read(&shown, document::open(&path)?)?)?;
            }
        }
        self.0.insert(real, found.clone());
        Ok(found)
    }
}

/// The namespace and target that a command works in.
#[derive(Debug)]
pub struct Destination {
    pub namespace: Namespace,
    pub(crate) target: Option<(Name, Target)>,
    pub(crate) root: Option<Arc<Root>>,
}

/// The files that go to one destination.
pub(crate) struct Part {
    pub(crate) to: Destination,
    pub(crate) projects: Vec<Document>,
    pub(crate) workflows: Vec<Document>,
}

impl Destination {
    /// Returns the destination of the files in a directory.
    pub fn of_dir(global: &Global, args: &TargetArgs, dir: &Path) -> anyhow::Result<Self> {
        Ok(Self::choose(global, args, Roots::default().of(dir)?, dir)?.announced())
    }

    /// Returns the one destination of project files and workflow files.
    pub(crate) fn of_files(
        global: &Global,
        args: &TargetArgs,
        projects: &[Document],
        workflows: &[Document],
    ) -> anyhow::Result<Self> {
        let (mut roots, mut all) = (Roots::default(), Vec::new());
        for document in projects {
            let Some(root) = Root::read(document.clone())? else { continue };
            roots.0.insert(document.dir().canonicalize()?, Some(Arc::clone(&root)));
            all.push((&document.file, Self::choose(global, args, Some(root), document.dir())?));
        }
        let files = projects.iter().chain(workflows).map(|it| (it.dir(), &it.file));
        for (dir, file) in files.collect::<BTreeMap<_, _>>() {
            all.push((file, Self::choose(global, args, roots.of(dir)?, dir)?));
        }
        let mut all = all.into_iter();
        let Some((file, first)) = all.next() else {
            return Self::of_dir(global, args, ".".as_ref());
        };
        let other =
            all.find(|(_, it)| it.namespace != first.namespace || it.target != first.target);
        let Some((other_file, other)) = other else { return Ok(first.announced()) };
        let message = format!("{file} belongs to {first}, but {other_file} belongs to {other}");
        Err(Failure::new(Exit::Usage, message).hint("run the command once for each project").into())
    }

    /// Divides files among the projects that own their namespaces. All other files must have one
    /// destination.
    pub(crate) fn divide(
        global: &Global,
        args: &TargetArgs,
        projects: Vec<Document>,
        workflows: Vec<Document>,
    ) -> anyhow::Result<Vec<Part>> {
        let (mut roots, mut groups) = (Roots::default(), BTreeMap::<_, [Vec<Document>; 2]>::new());
        for document in &projects {
            if let Some(root) = Root::read(document.clone())? {
                roots.0.insert(document.dir().canonicalize()?, Some(root));
            }
        }
        let mut owners = BTreeMap::new();
        for (kind, documents) in [projects, workflows].into_iter().enumerate() {
            for document in documents {
                let dir = document.dir();
                if !owners.contains_key(dir) {
                    let root = roots.of(dir)?.filter(|root| root.project.owns_namespace);
                    let to = root.map(|root| Self::choose(global, args, Some(root), dir));
                    owners.insert(dir.to_owned(), to.transpose()?.map(|to| to.namespace));
                }
                groups.entry(owners[dir].clone()).or_default()[kind].push(document);
            }
        }
        let mut parts: Vec<Part> = Vec::new();
        for [projects, workflows] in groups.into_values() {
            let to = Self::of_files(global, args, &projects, &workflows)?;
            // Two parts in one namespace would prune or replace each other's workflows.
            if parts.iter().any(|other| other.to.namespace == to.namespace) {
                let message = format!("files outside its project also belong to {to}");
                return Err(Failure::new(Exit::Usage, message)
                    .hint("move them into that project")
                    .into());
            }
            parts.push(Part { to, projects, workflows });
        }
        Ok(parts)
    }

    fn choose(
        global: &Global,
        args: &TargetArgs,
        root: Option<Arc<Root>>,
        dir: &Path,
    ) -> anyhow::Result<Self> {
        let usage =
            |message: String, hint: &str| Err(Failure::new(Exit::Usage, message).hint(hint));
        let selected = namespace::selected(global)?;
        let Some(root) = root else {
            let namespace = match &args.target {
                None => selected.map(|found| found.namespace).unwrap_or_default(),
                Some(name) => usage(
                    format!("no project file in or above {} has target {name}", dir.display()),
                    &format!("declare it under `targets` in {PROJECT_FILE}"),
                )?,
            };
            return Ok(Self { namespace, target: None, root: None });
        };
        let (target, file) = (root.target(args.target.as_ref())?, &root.document.file);
        let declared = target.map_or(&root.project.namespace, |(_, target)| &target.namespace);
        let owner = target.map_or_else(|| file.clone(), |(name, _)| format!("target {name}"));
        // `--target` is typed for this command, so it overrides the environment and the context.
        let is_overriding = args.target.is_some() && global.namespace.is_empty();
        let namespace = match (declared, selected) {
            (Some(own), Some(Selected { namespace, by }))
                if *own != namespace && !is_overriding =>
            {
                usage(
                    format!("{by} selects namespace {namespace}, but {owner} has namespace {own}"),
                    "to deploy a project to another namespace, declare a target and pass --target",
                )?
            }
            (Some(own), _) => own.clone(),
            (None, Some(Selected { namespace, .. })) if !root.reserves(&namespace) => namespace,
            (None, _) => usage(
                format!("{owner} needs a namespace of its own"),
                &format!("pass --namespace with one that is not `default` and not in {file}"),
            )?,
        };
        let target = target.map(|(name, target)| (name.clone(), target.clone()));
        Ok(Self { namespace, target, root: Some(root) })
    }

    fn announced(self) -> Self {
        if self.root.is_some() {
            eprint_line(format_args!("using {self}"));
        }
        self
    }

    /// Returns the global options with this namespace selected.
    pub(crate) fn options(&self, global: &Global) -> Global {
        Global { namespace: vec![self.namespace.to_string()], ..global.clone() }
    }

    /// Connects to the cluster, in this namespace.
    pub(crate) async fn client(&self, global: &Global) -> anyhow::Result<Client> {
        connect::client(&self.options(global)).await
    }
}

impl std::fmt::Display for Destination {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "namespace {}", self.namespace)?;
        match (&self.root, &self.target) {
            (Some(root), Some((name, _))) => {
                write!(f, " (target {name} in {})", root.document.file)
            }
            (Some(root), None) => write!(f, " (from {})", root.document.file),
            (None, _) => Ok(()),
        }
    }
}

/// Gives a workflow the name and the references that a server stores for it in a namespace.
pub(crate) fn place(parsed: &mut Parsed, namespace: &Namespace) {
    parsed.name = namespace.resolve(&parsed.name);
    parsed.definition.place_in(namespace);
}
