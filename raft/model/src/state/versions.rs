//! The definitions of workflow versions.
//!
//! From format 3, a version is [packed](super::packed) when a newer one replaces it. Only the latest
//! versions and live runs hold whole definitions. Packed versions stay in the state, because apply
//! starts pinned runs from them and cannot read the disk.

use std::sync::Arc;

use crate::state::State;
use crate::state::packed::{Outline, PackedVersion, PackedVersions};
use crate::types::backfill::Backfill;
use crate::types::bundle::BundleId;
use crate::types::id::Name;
use crate::types::workflow::{
    Definition, DefinitionId, RetentionSpec, ScheduleDefinition, TriggerDefinition, Version,
};

/// The bytes of definitions that one entry compares after an upgrade, so that no entry blocks apply
/// for long.
const BACKLOG_BYTES_PER_ENTRY: usize = 16 << 20;

/// The facts about a version that are available without unpacking its definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct VersionOutline<'a> {
    /// The version number.
    pub number: u32,
    /// The version.
    pub version: &'a Version,
    /// The project files.
    pub bundle: Option<BundleId>,
    /// The number of tasks.
    pub tasks: usize,
    /// The schedules.
    pub schedules: &'a [ScheduleDefinition],
    /// The event triggers.
    pub triggers: &'a [TriggerDefinition],
    /// The workflow's own retention limits.
    pub retention: RetentionSpec,
}

impl<'a> VersionOutline<'a> {
    fn of(number: u32, version: &'a Version, definition: &'a Definition) -> Self {
        let Definition { schedules, triggers, .. } = definition;
        let (bundle, retention) = (*definition.bundle, *definition.retention);
        let tasks = definition.tasks.len();
        Self { number, version, bundle, tasks, schedules, triggers, retention }
    }

    /// Returns the outline of the packed version before this one.
    fn previous(self, number: u32, version: &'a Version, packed: &'a PackedVersion) -> Self {
        let same = Self { number, version, bundle: packed.bundle, ..self };
        packed.outline.as_deref().map_or(
            same,
            |Outline { tasks, schedules, triggers, retention }| Self {
                tasks: *tasks,
                schedules,
                triggers,
                retention: *retention,
                ..same
            },
        )
    }
}

impl State {
    /// Returns the definition of a workflow's latest version.
    #[must_use]
    pub fn latest_definition(&self, workflow: &Name) -> Option<&Arc<Definition>> {
        Some(self.definition(self.workflows.get(workflow)?.latest().1.definition))
    }

    /// Returns the definition of a version. An old version that no live run uses is unpacked at
    /// every call, so use [`version_outlines`](Self::version_outlines) to scan versions.
    #[must_use]
    pub fn version_definition(&self, workflow: &Name, number: u32) -> Option<Arc<Definition>> {
        let versions = &self.workflows.get(workflow)?.versions;
        if let Some(stored) = self.definitions.get(&versions.get(&number)?.definition) {
            return Some(Arc::clone(&stored.definition));
        }
        let (packed, base) = self.packed_with_base(workflow)?;
        packed.unpack(versions.range(..number).count(), base).map(Arc::new)
    }

    /// Returns the definition that the runs of a backfill execute, even if newer versions have
    /// displaced it.
    pub(crate) fn backfill_definition(&self, backfill: &Backfill) -> Option<Arc<Definition>> {
        let workflow = &backfill.schedule.workflow;
        let oldest = *self.workflows.get(workflow)?.versions.keys().next()?;
        let is_own = backfill.version < oldest || backfill.runs.variant.is_some();
        let held = backfill.definition.filter(|_| is_own);
        let held = held.map(|id| Arc::clone(self.definition(id)));
        held.or_else(|| self.version_definition(workflow, backfill.version))
    }

    /// Returns the outlines of a workflow's versions, newest first.
    pub fn version_outlines<'a>(
        &'a self,
        workflow: &Name,
    ) -> impl Iterator<Item = VersionOutline<'a>> + use<'a> {
        let packed = self.packed_of(workflow);
        let found = self.workflows.get(workflow).into_iter();
        let versions = found.flat_map(|found| found.versions.iter().enumerate().rev());
        versions.scan(None, move |next, (position, (&number, version))| {
            *next = Some(match packed.get(position) {
                Some(packed) => VersionOutline::previous((*next)?, number, version, packed),
                None => VersionOutline::of(number, version, self.definition(version.definition)),
            });
            *next
        })
    }

    /// Whether versions from before the upgrade to format 3 are still being packed.
    #[must_use]
    pub fn is_packing_versions(&self) -> bool {
        !self.packing_backlog.is_empty()
    }

    /// Searches all packed versions for a definition.
    pub(super) fn packed_definition(&self, id: DefinitionId) -> Option<&Arc<Definition>> {
        self.workflows.iter().find_map(|(name, found)| {
            let position = found.versions.values().position(|it| it.definition == id)?;
            let (packed, base) = self.packed_with_base(name)?;
            packed.lend(position, base)
        })
    }

    pub(super) fn packed_of(&self, workflow: &Name) -> &[PackedVersion] {
        self.packed.get(workflow).map_or(&[], |packed| packed.all())
    }

    fn packed_with_base(&self, workflow: &Name) -> Option<(&PackedVersions, &Definition)> {
        let base = self.definitions.get(&self.whole_versions(workflow).next()?)?;
        Some((self.packed.get(workflow)?, &base.definition))
    }

    /// Returns the definitions of the versions that are not packed, oldest first.
    pub(super) fn whole_versions(&self, workflow: &Name) -> impl Iterator<Item = DefinitionId> {
        let versions = self.workflows.get(workflow).into_iter().flat_map(|it| it.versions.values());
        versions.skip(self.packed_of(workflow).len()).map(|version| version.definition)
    }

    /// Packs all versions of a workflow but the latest.
    pub(crate) fn pack_versions(&mut self, workflow: &Name) {
        while self.pack_oldest(workflow).is_some() {}
    }

    /// Packs a bounded share of the versions from before the upgrade to format 3.
    pub(crate) fn pack_backlog(&mut self) {
        let mut bytes = 0;
        while bytes < BACKLOG_BYTES_PER_ENTRY
            && let Some(workflow) = self.packing_backlog.last().cloned()
        {
            match self.pack_oldest(&workflow) {
                Some(compared) => bytes += compared,
                None => drop(self.packing_backlog.0.pop()),
            }
        }
    }

    /// Packs the oldest whole version, unless it is the latest. Returns the bytes compared.
    fn pack_oldest(&mut self, workflow: &Name) -> Option<usize> {
        let oldest = self.whole_versions(workflow).next()?;
        let next = self.whole_versions(workflow).nth(1)?;
        let (packed, bytes) = PackedVersion::new(self.definition(oldest), self.definition(next));
        self.replace_with_packed(workflow, oldest, packed);
        Some(bytes)
    }

    /// Packs the latest version, whose definition is `id`, and returns that definition with another
    /// bundle. The caller must add it as the next version. It is copied only if it is shared.
    pub(crate) fn take_latest_with_bundle(
        &mut self,
        workflow: &Name,
        id: DefinitionId,
        bundle: BundleId,
    ) -> Definition {
        self.pack_versions(workflow);
        let latest = Arc::clone(self.definition(id));
        self.replace_with_packed(workflow, id, PackedVersion::with_bundle(*latest.bundle));
        let mut definition = Arc::unwrap_or_clone(latest);
        definition.bundle.0 = Some(bundle);
        definition
    }

    fn replace_with_packed(&mut self, workflow: &Name, id: DefinitionId, packed: PackedVersion) {
        Arc::make_mut(self.packed.0.entry(workflow.clone()).or_default()).push(packed);
        self.release_definition(id);
    }

    /// Drops the oldest versions of a workflow until at most `kept` remain.
    pub(crate) fn trim_versions(&mut self, workflow: &Name, kept: usize) {
        while let Some(found) = self.workflows.get_mut(workflow)
            && found.versions.len() > kept
            && let Some((_, version)) = found.versions.pop_first()
        {
            match self.packed.0.get_mut(workflow).and_then(|all| Arc::make_mut(all).pop_oldest()) {
                Some(packed) => self.touch_bundle(packed.bundle),
                None => self.release_definition(version.definition),
            }
        }
        if self.packed_of(workflow).is_empty() {
            self.packed.0.remove(workflow);
        }
    }

    /// Checks that the oldest packed version of each workflow, which depends on all the others,
    /// unpacks to the definition with its id. This is too slow to be part of [`check`](Self::check).
    ///
    /// # Errors
    ///
    /// Names the first workflow for which it does not.
    pub fn check_packed_versions(&self) -> Result<(), String> {
        let unpacks = |name: &Name| {
            let (packed, base) = self.packed_with_base(name)?;
            let oldest = self.workflows.get(name)?.versions.values().next()?;
            Some(packed.unpack(0, base)?.id() == oldest.definition)
        };
        let broken = self.packed.keys().find(|name| unpacks(name) != Some(true));
        broken.map_or(Ok(()), |name| Err(format!("the old versions of {name} do not unpack")))
    }
}
