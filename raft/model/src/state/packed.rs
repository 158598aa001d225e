//! The packed versions of one workflow, each stored as its difference from the next version.
//!
//! The deltas point forward in time, so adding a version and dropping the oldest one leave all
//! others alone. Unpacking starts from the *base*: the first version that is not packed.

use std::hash::{Hash, Hasher};
use std::sync::{Arc, OnceLock};

use bincode::config::standard;
use serde::{Deserialize, Serialize};

use crate::format::{FormatVersion, Since};
use crate::state::delta;
use crate::types::bundle::BundleId;
use crate::types::workflow::{Definition, RetentionSpec, ScheduleDefinition, TriggerDefinition};

/// Bounds the allocation that a forged length in a packed version can cause.
const DECODED_BYTES_MAX: usize = 1 << 30;

/// The first versions of a workflow, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct PackedVersions {
    versions: Vec<PackedVersion>,
    #[serde(skip)]
    lent: Lent,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct PackedVersion {
    pub(super) bundle: Option<BundleId>,
    /// Turns the encoding of the next version into that of this version.
    delta: Box<[u8]>,
    /// `None` if the next version has the same outline.
    pub(super) outline: Option<Box<Outline>>,
}

/// The fields that queries read from many versions at once, and that must not need unpacking.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Outline {
    pub(super) tasks: usize,
    pub(super) schedules: Vec<ScheduleDefinition>,
    pub(super) triggers: Vec<TriggerDefinition>,
    pub(super) retention: RetentionSpec,
}

/// The definitions that were unpacked for callers who borrow them. Not part of the state's value.
#[derive(Clone, Debug, Default)]
struct Lent(OnceLock<Vec<OnceLock<Arc<Definition>>>>);

impl PartialEq for Lent {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Lent {}

impl Hash for Lent {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl Outline {
    fn of(definition: &Definition) -> Self {
        Self {
            tasks: definition.tasks.len(),
            schedules: definition.schedules.clone(),
            triggers: definition.triggers.clone(),
            retention: *definition.retention,
        }
    }
}

impl PackedVersion {
    /// Packs a definition. Also returns the bytes that were compared, as a measure of the work.
    pub(super) fn new(definition: &Definition, next: &Definition) -> (Self, usize) {
        let (base, target) = (encode(next), encode(definition));
        let outline = Outline::of(definition);
        let outline = (outline != Outline::of(next)).then(|| Box::new(outline));
        let delta = delta::between(&base, &target);
        (Self { bundle: *definition.bundle, delta, outline }, base.len() + target.len())
    }

    /// Packs a version that differs from the next one only in its bundle.
    pub(super) fn with_bundle(bundle: Option<BundleId>) -> Self {
        Self { bundle, delta: Box::default(), outline: None }
    }
}

impl PackedVersions {
    pub(super) fn all(&self) -> &[PackedVersion] {
        &self.versions
    }

    pub(super) fn push(&mut self, version: PackedVersion) {
        self.lent = Lent::default();
        self.versions.reserve_exact(1);
        self.versions.push(version);
    }

    pub(super) fn pop_oldest(&mut self) -> Option<PackedVersion> {
        self.lent = Lent::default();
        (!self.versions.is_empty()).then(|| self.versions.remove(0))
    }

    /// Rebuilds the definition at `position`. Returns `None` if there is none, or if the deltas do
    /// not fit `base`.
    pub(super) fn unpack(&self, position: usize, base: &Definition) -> Option<Definition> {
        let bundle = Since(self.versions.get(position)?.bundle);
        let mut newer = self.versions[position..].iter().rev();
        let bytes = newer.try_fold(encode(base), |bytes, it| delta::apply(bytes, &it.delta))?;
        Some(Definition { bundle, ..decode(&bytes)? })
    }

    /// Like [`unpack`](Self::unpack), but keeps the result until the versions change.
    pub(super) fn lend(&self, position: usize, base: &Definition) -> Option<&Arc<Definition>> {
        let cells = self.lent.0.get_or_init(|| vec![OnceLock::new(); self.versions.len()]);
        let cell = cells.get(position)?;
        cell.get().or_else(|| self.unpack(position, base).map(|it| cell.get_or_init(|| it.into())))
    }
}

/// Encodes a definition without its bundle. The format is the oldest that holds the definition, so
/// a later release produces the same bytes, and stored deltas still fit them.
fn encode(definition: &Definition) -> Vec<u8> {
    let definition = Definition { bundle: Since(None), ..definition.clone() };
    let attempt = |format: FormatVersion| {
        format.scope(|| bincode::serde::encode_to_vec((format, &definition), standard())).ok()
    };
    FormatVersion::V3.and_newer().find_map(attempt).expect("the latest format holds every value")
}

fn decode(bytes: &[u8]) -> Option<Definition> {
    let (&format, bytes) = bytes.split_first()?;
    let config = standard().with_limit::<DECODED_BYTES_MAX>();
    let decoded = FormatVersion(format).scope(|| bincode::serde::decode_from_slice(bytes, config));
    decoded.ok().map(|(definition, _)| definition)
}
