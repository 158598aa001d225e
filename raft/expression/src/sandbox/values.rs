//! Bounds the depth and size of the values that a template builds.
//!
//! Measuring alone is not enough, because some values hide their structure. A check replaces them:
//!
//! - Lazy sequences (`a + b`, `a * n`, slices, `reverse`, `zip`, `chain`, `items`) keep their
//!   inputs, so a flat list can be a long chain inside. They are collected.
//! - A namespace can change after it was measured, and could contain itself. It is copied when it
//!   is stored in another value.
//!
//! What remains is immutable and acyclic, so each list and map is measured only once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::{fmt, ptr};

use minijinja::value::{
    DynObject, Enumerator, Kwargs, Object, ObjectRepr, Tuple, Value as Item, ValueKind,
};
use minijinja::{Error, State};

use super::invalid;
use crate::limits::{self, ITEM_VISITS_MAX, VALUE_BYTES_MAX, VALUE_DEPTH_MAX};

/// The size of an item, apart from its content.
const ITEM_BYTES: usize = 16;

/// Visits that take about as long as one step of the engine.
const VISITS_PER_STEP: usize = 4;

type Map = BTreeMap<Item, Item>;

/// The depth and size of a value.
#[derive(Clone, Copy, Debug)]
pub(super) struct Extent {
    depth: usize,
    pub(super) bytes: usize,
}

impl Extent {
    /// The extent of an empty list or map.
    pub(super) const EMPTY: Self = Self { depth: 1, bytes: ITEM_BYTES };

    fn of_leaf(value: &Item) -> Self {
        Self { depth: 0, bytes: ITEM_BYTES + value.as_str().map_or(0, str::len) }
    }

    /// Adds an item to a list or map.
    pub(super) fn add(&mut self, item: Self) -> Result<(), Error> {
        self.depth = self.depth.max(item.depth + 1);
        self.bytes += item.bytes;
        check_depth(self.depth)?;
        check_bytes(self.bytes)
    }
}

pub(super) fn check_depth(depth: usize) -> Result<(), Error> {
    if depth <= VALUE_DEPTH_MAX {
        return Ok(());
    }
    Err(invalid(format!(
        "value exceeds the nesting limit of {VALUE_DEPTH_MAX} levels; to append to a list, use \
         `list + [item]`"
    )))
}

pub(super) fn check_bytes(bytes: usize) -> Result<(), Error> {
    if bytes <= VALUE_BYTES_MAX {
        return Ok(());
    }
    Err(invalid(format!(
        "value exceeds the size limit of {VALUE_BYTES_MAX} bytes; process large data in a script"
    )))
}

/// What the checks remember during one evaluation.
#[derive(Default)]
pub(super) struct Checker {
    /// Measured lists and maps by address. Holding the value keeps its address from being reused.
    measured: BTreeMap<usize, (Item, Extent)>,
    visits: usize,
    /// Steps that [`limits::charge`] has received.
    charged: u64,
}

impl Checker {
    /// Returns the checker of an evaluation, and charges for the steps since the last call.
    pub(super) fn of<'s>(state: &'s mut State<'_, '_>) -> &'s mut Self {
        let consumed = state.fuel_levels().map_or(0, |(consumed, _)| consumed);
        let checker = state.get_or_insert_extension_with(Self::default);
        limits::charge(consumed.saturating_sub(checker.charged));
        checker.charged = consumed;
        checker
    }

    /// Counts work that the engine does not charge for.
    pub(super) fn visit(&mut self, items: usize) -> Result<(), Error> {
        self.visits = self.visits.saturating_add(items);
        if self.visits <= ITEM_VISITS_MAX {
            return Ok(());
        }
        Err(invalid(format!(
            "template exceeds the limit of {ITEM_VISITS_MAX} visits to list and map items; move \
             the work into a script"
        )))
    }

    /// Checks the result of an instruction, and returns the value to use instead.
    pub(super) fn result(&mut self, value: Item) -> Result<Item, Error> {
        // A namespace must stay assignable. It is checked on each assignment.
        let is_special = value.kind() == ValueKind::Map && address(&value).is_none();
        if value.as_object().is_none() || is_special && !value.is_kwargs() {
            return Ok(value);
        }
        Ok(self.stored(&value)?.0)
    }

    /// Checks a value that is about to be stored in another, and returns the value to store.
    pub(super) fn stored(&mut self, value: &Item) -> Result<(Item, Extent), Error> {
        let (replacement, extent) = self.measure(value, 1)?;
        Ok((replacement.unwrap_or_else(|| value.clone()), extent))
    }

    /// Measures a value at nesting `level`. Also returns its replacement, if it needs one.
    fn measure(&mut self, value: &Item, level: usize) -> Result<(Option<Item>, Extent), Error> {
        self.visit(1)?;
        let Some(object) = value.as_object() else { return Ok((None, Extent::of_leaf(value))) };
        let address = address(value);
        if let Some(extent) = self.known(object, address) {
            return Ok((None, extent));
        }
        if address.is_none() && is_leaf(object) {
            return Ok((None, Extent::of_leaf(value)));
        }
        // Input can be deep too, and this function recurses.
        check_depth(level)?;
        let (mut items, mut extent, mut is_same) = (Vec::new(), Extent::EMPTY, true);
        for item in contents(object) {
            let (replacement, of_item) = self.measure(&item, level + 1)?;
            extent.add(of_item)?;
            is_same &= replacement.is_none();
            items.push(replacement.unwrap_or(item));
        }
        if let Some(address) = address.filter(|_| is_same) {
            self.measured.insert(address, (value.clone(), extent));
            return Ok((None, extent));
        }
        Ok((Some(rebuild(value, object, items, extent)), extent))
    }

    fn known(&self, object: &DynObject, address: Option<usize>) -> Option<Extent> {
        match address {
            Some(address) => self.measured.get(&address).map(|(_, extent)| *extent),
            None => (object.downcast_ref::<Collected>().map(|collected| collected.extent))
                .or_else(|| object.downcast_ref::<Merged>().map(|merged| merged.extent)),
        }
    }
}

impl Drop for Checker {
    fn drop(&mut self) {
        limits::charge((self.visits.min(ITEM_VISITS_MAX) / VISITS_PER_STEP) as u64);
    }
}

/// The address of a plain list, tuple or map.
fn address(value: &Item) -> Option<usize> {
    fn of<T: 'static>(value: &Item) -> Option<usize> {
        value.downcast_object_ref::<T>().map(|object| ptr::from_ref(object).addr())
    }
    of::<Vec<Item>>(value).or_else(|| of::<Map>(value)).or_else(|| of::<Tuple>(value))
}

/// Whether an object holds no value that the template built: a function, a lookup such as `tasks`,
/// or `loop`.
fn is_leaf(object: &DynObject) -> bool {
    if object.repr() != ObjectRepr::Map {
        return object.repr() == ObjectRepr::Plain;
    }
    // The type of `loop` is private. A namespace cannot imitate these keys: its own are sorted.
    let is_loop = |keys: &mut dyn Iterator<Item = Item>| {
        keys.take(2).eq([Item::from("index0"), Item::from("index")])
    };
    object.try_iter().is_none_or(|mut keys| is_loop(&mut keys))
}

/// The items of a sequence, or the keys and values of a map in turn.
fn contents(object: &DynObject) -> Box<dyn Iterator<Item = Item>> {
    if object.repr() == ObjectRepr::Map {
        Box::new(object.try_iter_pairs().into_iter().flatten().flat_map(<[Item; 2]>::from))
    } else {
        Box::new(object.try_iter().into_iter().flatten())
    }
}

/// Builds a value like `value` from checked [`contents`].
fn rebuild(value: &Item, object: &DynObject, items: Vec<Item>, extent: Extent) -> Item {
    if object.repr() == ObjectRepr::Map {
        let mut items = items.into_iter();
        let pairs = std::iter::from_fn(|| items.next().zip(items.next()));
        if value.is_kwargs() {
            return pairs.map(|(key, value)| (key.to_string(), value)).collect::<Kwargs>().into();
        }
        return Item::from_object(pairs.collect::<Map>());
    }
    if object.downcast_ref::<Tuple>().is_some() {
        return Tuple::from(items).into();
    }
    let is_group = object.get_value(&Item::from("list")).is_some();
    Item::from_object(Collected { items, repr: object.repr(), is_group, extent })
}

/// The items of a lazy sequence. It keeps the kind of the original, which templates can test.
#[derive(Debug)]
struct Collected {
    items: Vec<Item>,
    repr: ObjectRepr,
    /// Whether this is a pair from `groupby`, whose items also have names.
    is_group: bool,
    extent: Extent,
}

impl Object for Collected {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        self.repr
    }

    fn get_value(self: &Arc<Self>, key: &Item) -> Option<Item> {
        let at = match key.as_str() {
            Some("grouper") if self.is_group => 0,
            Some("list") if self.is_group => 1,
            Some(_) | None => key.as_usize()?,
        };
        self.items.get(at).cloned()
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Seq(self.items.len())
    }

    fn render(self: &Arc<Self>, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.items.as_slice() {
            [grouper, list] if self.is_group => {
                f.debug_tuple("").field(grouper).field(list).finish()
            }
            items => f.debug_list().entries(items).finish(),
        }
    }
}

/// Maps chained with a lookup such as `vars`, which has no list of keys to collect.
#[derive(Debug)]
pub(super) struct Merged {
    pub(super) maps: DynObject,
    /// The extent of the list of the chained maps.
    pub(super) extent: Extent,
}

impl Object for Merged {
    fn get_value(self: &Arc<Self>, key: &Item) -> Option<Item> {
        self.maps.get_value(key)
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        self.maps.enumerate()
    }
}
