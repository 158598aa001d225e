//! The contents of a cluster, with its workflows compiled by this release.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use quorate_model::workflow::Definition;
use quorate_model::{Audience, BundleId, Json, Name, Namespace, Setting, SettingValue, Settings};
use quorate_spec::Diagnostic;
use quorate_spec::project::{self, ProjectFiles, READ_BYTES_MAX};
use quorate_wire::view::{
    BundleFileView, BundleView, Channel, Connection, Content, EnvironmentDefinition, NamespaceView,
    SettingView, ShareView, Variable, WorkflowView,
};
use serde::Serialize;

use super::releases::Running;
use crate::session::parallel;

/// Something that the check needed and did not get.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Unread {
    pub(super) what: String,
    pub(super) reason: String,
}

impl Unread {
    pub(super) fn new(what: impl Into<String>, reason: impl Into<String>) -> Self {
        Self { what: what.into(), reason: reason.into() }
    }
}

/// The responses of a cluster.
#[derive(Default)]
pub(super) struct Contents {
    /// The latest versions, and the older ones that a call names.
    pub(super) workflows: Vec<WorkflowView>,
    pub(super) variables: Vec<SettingView<Variable>>,
    pub(super) environments: Vec<SettingView<EnvironmentDefinition>>,
    pub(super) channels: Vec<SettingView<Channel>>,
    pub(super) connections: Vec<SettingView<Connection>>,
    pub(super) shares: Vec<ShareView>,
    pub(super) namespaces: Vec<NamespaceView>,
    /// All bundles of each namespace in which their full sizes add up to its quota.
    pub(super) bundles_over_quota: BTreeMap<Namespace, Vec<BundleView>>,
    pub(super) listings: BTreeMap<BundleId, Result<Vec<BundleFileView>, String>>,
    pub(super) unread: Vec<Unread>,
}

/// The source of the texts of project files.
pub(super) trait FileTexts: Sync {
    /// Reads a file. May block.
    fn bytes(&self, bundle: BundleId, file: &BundleFileView) -> Result<Arc<[u8]>, String>;
}

/// A stored version that this release can compile.
pub(crate) struct Workflow {
    /// The version as the old release compiled it. Its runs keep using this form.
    pub(super) stored: WorkflowView,
    /// The result of applying the same file with this release.
    pub(super) definition: Arc<Definition>,
    /// Only the latest version has active schedules and triggers.
    pub(super) is_latest: bool,
}

pub(crate) struct Inventory<'a> {
    pub(super) running: Running,
    /// Without its `workflows`, which are in the next two fields.
    pub(super) contents: Contents,
    /// Sorted by name.
    pub(super) workflows: Vec<Workflow>,
    pub(super) invalid: Vec<(WorkflowView, Vec<Diagnostic>)>,
    pub(super) variables: Settings,
    pub(super) environments: Settings,
    texts: &'a dyn FileTexts,
    unread: Mutex<BTreeSet<Unread>>,
}

impl<'a> Inventory<'a> {
    pub(super) fn new(running: Running, mut contents: Contents, texts: &'a dyn FileTexts) -> Self {
        let mut views = std::mem::take(&mut contents.workflows);
        views.sort_by(|a, b| (&a.name, b.version).cmp(&(&b.name, a.version)));
        let variable = |it: &Variable| SettingValue::Variable(Json::new(&it.value));
        let environment = |it: &EnvironmentDefinition| {
            SettingValue::environment(it.env.clone(), it.setup.clone())
        };
        let mut all = Self {
            variables: contents.settings(&contents.variables, variable),
            environments: contents.settings(&contents.environments, environment),
            unread: Mutex::new(contents.unread.iter().chain(&running.silent).cloned().collect()),
            workflows: Vec::new(),
            invalid: Vec::new(),
            running,
            contents,
            texts,
        };
        let compiled: Vec<_> = parallel::map(&views, |view| all.compile(view)).collect();
        let mut seen = BTreeSet::new();
        for (stored, result) in views.into_iter().zip(compiled) {
            let is_latest = seen.insert(stored.name.clone());
            match result {
                Some(Ok(definition)) => {
                    all.workflows.push(Workflow { stored, definition, is_latest });
                }
                Some(Err(errors)) => {
                    all.miss(&stored, "its file does not compile, so other changes may affect it");
                    all.invalid.push((stored, errors));
                }
                None => {}
            }
        }
        all
    }

    /// Returns `None` if the project files cannot be read, which is no fault of the workflow.
    fn compile(&self, view: &WorkflowView) -> Option<Result<Arc<Definition>, Vec<Diagnostic>>> {
        if let Some(Err(reason)) = view.bundle.and_then(|id| self.contents.listings.get(&id)) {
            self.miss(view, &format!("could not list its project files: {reason}"));
            return None;
        }
        let files = StoredFiles { all: self, view, has_failed: Cell::new(false) };
        let bundle = view.bundle.map(|id| (id, &files as &dyn ProjectFiles));
        let compiled = project::compile(&view.source, Some(view.name.local_str()), bundle);
        let placed = compiled.map(|mut parsed| {
            parsed.definition.place_in(&view.name.namespace());
            Arc::new(parsed.definition)
        });
        (!files.has_failed.get()).then_some(placed)
    }

    fn miss(&self, view: &WorkflowView, reason: &str) {
        self.add_unread(Unread::new(format!("workflow {}", view.name), reason));
    }

    pub(super) fn add_unread(&self, unread: Unread) {
        self.unread.lock().unwrap_or_else(PoisonError::into_inner).insert(unread);
    }

    pub(super) fn unread(&self) -> BTreeSet<Unread> {
        self.unread.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn latest(&self) -> impl Iterator<Item = &Workflow> {
        self.workflows.iter().filter(|workflow| workflow.is_latest)
    }

    /// Finds a version of a workflow; by default the latest.
    pub(super) fn workflow(&self, name: &Name, version: Option<u32>) -> Option<&Workflow> {
        let first = self.workflows.partition_point(|it| it.stored.name < *name);
        let mut versions = self.workflows[first..].iter().take_while(|it| it.stored.name == *name);
        versions.find(|it| version.map_or(it.is_latest, |version| it.stored.version == version))
    }

    pub(super) fn files(&self, view: &WorkflowView) -> &[BundleFileView] {
        let listing = view.bundle.and_then(|id| self.contents.listings.get(&id)?.as_deref().ok());
        listing.unwrap_or_default()
    }

    pub(super) fn file(&self, view: &WorkflowView, path: &str) -> Option<&BundleFileView> {
        self.files(view).iter().find(|file| file.path == path)
    }

    pub(super) fn text(&self, view: &WorkflowView, file: &BundleFileView) -> Option<Arc<str>> {
        let bytes = self.bytes(view, file)?;
        Some(Arc::from(quorate_spec::text::decode_lossy(&bytes)))
    }

    /// Reads a project file. A failure makes the check incomplete.
    pub(super) fn bytes(&self, view: &WorkflowView, file: &BundleFileView) -> Option<Arc<[u8]>> {
        let bytes = self.texts.bytes(view.bundle?, file);
        bytes.map_err(|why| self.miss(view, &format!("could not read {}: {why}", file.path))).ok()
    }
}

/// Whether a file is small enough to be a key or a script.
pub(super) fn is_small(file: &BundleFileView) -> bool {
    file.size <= READ_BYTES_MAX as u64
}

impl Contents {
    fn audience<T: Content>(&self, setting: &SettingView<T>) -> Audience {
        let is_its = |it: &&ShareView| it.name == setting.name && it.kind == T::KIND.to_string();
        match self.shares.iter().find(is_its) {
            Some(share) if share.all => Audience::All,
            Some(share) => Audience::Only(share.namespaces.clone()),
            None => Audience::default(),
        }
    }

    /// Finds the setting that a bare name means in a namespace: its own, or else a shared one.
    pub(super) fn find<'s, T: Content>(
        &self,
        all: &'s [SettingView<T>],
        namespace: &Namespace,
        name: &str,
    ) -> Option<&'s SettingView<T>> {
        let named = || all.iter().filter(|it| it.name.local_str() == name);
        let shared = || named().find(|it| self.audience(it).includes(namespace.as_str()));
        named().find(|it| it.name.is_in(namespace)).or_else(shared)
    }

    fn settings<T: Content>(&self, all: &[SettingView<T>], of: fn(&T) -> SettingValue) -> Settings {
        let entry = |view: &SettingView<T>| {
            let mut setting = Setting::from(of(&view.content));
            setting.shared_with.0 = self.audience(view);
            (view.name.clone(), setting)
        };
        Arc::new(all.iter().map(entry).collect())
    }
}

struct StoredFiles<'a> {
    all: &'a Inventory<'a>,
    view: &'a WorkflowView,
    has_failed: Cell<bool>,
}

impl ProjectFiles for StoredFiles<'_> {
    fn read(&self, path: &str) -> io::Result<String> {
        let file = self.all.file(self.view, path).ok_or(io::ErrorKind::NotFound)?;
        if !is_small(file) {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        let text = self.all.text(self.view, file);
        self.has_failed.set(self.has_failed.get() || text.is_none());
        text.as_deref().map(str::to_owned).ok_or_else(|| io::ErrorKind::Other.into())
    }
}
