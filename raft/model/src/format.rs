//! Format versions: how stored and transmitted data grows without a copy of the model per release.
//!
//! bincode is positional, so a reader must know exactly which fields the writer wrote. Every log
//! entry, snapshot, history value and connection therefore has a [`FormatVersion`], and is encoded
//! and decoded inside [`FormatVersion::scope`]. Two markers make a type depend on that version:
//!
//! - A new field has the type [`Since`]. Older formats omit it, and read it as its default.
//! - A new enum variant goes last, and its content is serialized with [`since`].
//!
//! Encoding fails if the value uses anything that its format cannot hold, so data is never dropped
//! silently. Outside any scope the format is 1. JSON omits a new field unless it is set, which
//! keeps the id of every existing definition. `docs/internals/formats.md` has the recipe.

mod feature;

use std::cell::Cell;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::{fmt, io};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub use self::feature::Feature;

/// The name of the variable that holds the cluster version where it is, for as long as it exists.
///
/// A variable, because nodes of format 1 must be able to store and replicate the hold.
pub const UPGRADE_HOLD: &str = "quorate_upgrade_hold";

/// A version of the data format. The cluster version is the newest format that nodes may write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FormatVersion(pub u8);

thread_local! {
    /// The format of the innermost scope.
    static CURRENT: Cell<FormatVersion> = const { Cell::new(FormatVersion::V1) };
    /// The newest format that serialization has needed since `required_by` reset it.
    static NEEDED: Cell<FormatVersion> = const { Cell::new(FormatVersion::V1) };
}

impl FormatVersion {
    /// The format of release 0.1.0.
    pub const V1: Self = Self(1);
    /// The format of release 0.2.0, which adds the cluster version.
    pub const V2: Self = Self(2);
    /// The format of release 0.3.0.
    pub const V3: Self = Self(3);
    /// The format of release 0.4.0.
    pub const V4: Self = Self(4);
    /// The format of release 0.5.0.
    pub const V5: Self = Self(5);
    /// The format of release 0.6.0.
    pub const V6: Self = Self(6);
    /// The newest format that this build reads and writes.
    pub const LATEST: Self = Self::V6;
    /// The format of the previous release: the oldest at which a cluster serves, and that a peer
    /// may speak. Older formats are only read.
    pub const PREVIOUS: Self = Self::V5;

    /// Whether this build can read the format.
    #[must_use]
    pub fn is_supported(self) -> bool {
        (Self::V1..=Self::LATEST).contains(&self)
    }

    /// Whether a cluster or a peer with this format has the feature.
    #[must_use]
    pub fn has(self, feature: Feature) -> bool {
        self >= feature.format()
    }

    /// This format and every newer one that this build supports, oldest first.
    pub fn and_newer(self) -> impl Iterator<Item = Self> {
        (self.0..=Self::LATEST.0).map(Self)
    }

    /// Encodes or decodes in this format. The previous format is restored afterwards.
    pub fn scope<T>(self, work: impl FnOnce() -> T) -> T {
        struct Restore(FormatVersion);
        impl Drop for Restore {
            fn drop(&mut self) {
                CURRENT.set(self.0);
            }
        }
        let _restore = Restore(CURRENT.replace(self));
        work()
    }

    /// The oldest format that can hold `value`, or the latest if `value` has no JSON form.
    pub fn required_by(value: &impl Serialize) -> Self {
        NEEDED.set(Self::V1);
        let visited = Self::V1.scope(|| serde_json::to_writer(io::sink(), value));
        visited.map_or(Self::LATEST, |()| NEEDED.get())
    }
}

impl Default for FormatVersion {
    fn default() -> Self {
        Self::V1
    }
}

impl fmt::Display for FormatVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Serializes the content of an enum variant that was added in format `V`.
///
/// # Errors
///
/// If the encoding is binary and the current format is older than `V`.
pub fn since<const V: u8, T: Serialize, S: Serializer>(
    value: &T,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let (added, current) = (FormatVersion(V), CURRENT.get());
    NEEDED.set(NEEDED.get().max(added));
    if current < added && !serializer.is_human_readable() {
        let message = format_args!("format {current} cannot hold a value of format {added}");
        return Err(serde::ser::Error::custom(message));
    }
    value.serialize(serializer)
}

/// A field that was added in format `V`. Its default must mean "behave as before".
///
/// Declare it with `#[serde(default, skip_serializing_if = "Since::is_omitted")]`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Since<const V: u8, T>(pub T);

impl<const V: u8, T: Default + PartialEq> Since<V, T> {
    /// Whether serialization skips the field: it is unset, and the current format predates it.
    pub fn is_omitted(&self) -> bool {
        CURRENT.get().0 < V && self.0 == T::default()
    }
}

impl<const V: u8, T> Deref for Since<V, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

/// An unset field adds nothing, so nodes of different releases report the same state hash.
impl<const V: u8, T: Default + PartialEq + Hash> Hash for Since<V, T> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        if self.0 != T::default() {
            self.0.hash(hasher);
        }
    }
}

impl<const V: u8, T: Serialize> Serialize for Since<V, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        since::<V, T, S>(&self.0, serializer)
    }
}

impl<'de, const V: u8, T: Default + Deserialize<'de>> Deserialize<'de> for Since<V, T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if CURRENT.get().0 < V && !deserializer.is_human_readable() {
            return Ok(Self::default());
        }
        T::deserialize(deserializer).map(Self)
    }
}

#[cfg(test)]
mod tests {
    use bincode::config::standard;
    use serde::de::DeserializeOwned;

    use super::*;

    #[derive(Debug, PartialEq, Hash, Serialize, Deserialize)]
    struct Released {
        name: String,
        count: u32,
    }

    #[derive(Debug, PartialEq, Hash, Serialize, Deserialize)]
    struct Grown {
        name: String,
        #[serde(default, skip_serializing_if = "Since::is_omitted")]
        owner: Since<2, Option<String>>,
        count: u32,
    }

    fn released() -> Released {
        Released { name: "etl".into(), count: 7 }
    }

    fn grown(owner: Option<&str>) -> Grown {
        Grown { name: "etl".into(), owner: Since(owner.map(str::to_owned)), count: 7 }
    }

    fn encode(format: FormatVersion, value: &impl Serialize) -> Result<Vec<u8>, String> {
        format.scope(|| bincode::serde::encode_to_vec(value, standard())).map_err(|e| e.to_string())
    }

    fn decode<T: DeserializeOwned>(format: FormatVersion, bytes: &[u8]) -> T {
        let decoded = format.scope(|| bincode::serde::decode_from_slice(bytes, standard()));
        let (value, read) = decoded.unwrap();
        assert_eq!(read, bytes.len());
        value
    }

    #[test]
    fn unset_field_leaves_old_bytes_json_and_hash_unchanged() {
        let old = encode(FormatVersion::V1, &[released(), released()]).unwrap();
        assert_eq!(encode(FormatVersion::V1, &[grown(None), grown(None)]).unwrap(), old);
        assert_eq!(decode::<[Grown; 2]>(FormatVersion::V1, &old), [grown(None), grown(None)]);

        let json = serde_json::to_string(&released()).unwrap();
        assert_eq!(serde_json::to_string(&grown(None)).unwrap(), json);
        assert_eq!(serde_json::from_str::<Grown>(&json).unwrap(), grown(None));

        let hasher = std::hash::BuildHasherDefault::<std::hash::DefaultHasher>::new();
        let old = std::hash::BuildHasher::hash_one(&hasher, released());
        assert_eq!(std::hash::BuildHasher::hash_one(&hasher, grown(None)), old);
        assert_ne!(std::hash::BuildHasher::hash_one(&hasher, grown(Some("ann"))), old);
    }

    #[test]
    fn new_format_holds_the_field_set_or_unset() {
        let values = [grown(Some("ann")), grown(None)];
        let bytes = encode(FormatVersion::V2, &values).unwrap();
        assert_eq!(decode::<[Grown; 2]>(FormatVersion::V2, &bytes), values);
        let json = serde_json::to_string(&values).unwrap();
        assert_eq!(serde_json::from_str::<[Grown; 2]>(&json).unwrap(), values);
    }

    #[test]
    fn old_format_refuses_a_set_field_instead_of_dropping_it() {
        let error = encode(FormatVersion::V1, &grown(Some("ann"))).unwrap_err();
        assert!(error.contains("format 1 cannot hold a value of format 2"), "{error}");
    }

    #[test]
    fn required_format_follows_the_fields_that_are_set() {
        assert_eq!(FormatVersion::required_by(&grown(Some("ann"))), FormatVersion::V2);
        assert_eq!(FormatVersion::required_by(&grown(None)), FormatVersion::V1);
    }

    #[test]
    fn scope_is_restored_after_a_panic() {
        let panicked = std::panic::catch_unwind(|| FormatVersion::V2.scope(|| panic!("inside")));
        assert!(panicked.is_err());
        assert_eq!(CURRENT.get(), FormatVersion::V1);
    }
}
