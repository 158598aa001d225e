//! Generates samples of any `Deserialize` type that together reach all its enum variants.
//!
//! A deserializer invents the values. It prefers variants that no earlier sample reached and
//! otherwise chooses pseudo-randomly. A sample is kept if it reaches a new variant. Samples are
//! well-formed but not meaningful: their ids do not refer to each other.

use std::any::type_name;
use std::collections::BTreeSet;

use serde::de::value::{Error, U32Deserializer};
use serde::de::{self, DeserializeOwned, DeserializeSeed, Error as _, Visitor};

/// The samples tried for each type, in each of the two modes.
const TRIES: u64 = 4000;

/// Ends recursive types: sequences inside this many other sequences are empty.
const NESTING_MAX: usize = 5;

/// Large enums that have samples of their own. Inside another type, only the first variant is used.
const PINNED_SEPARATELY: &[&str] = &["Command", "Reply", "Rejection"];

/// The variants reached so far: the mode, the enum, and the variant's index.
pub(super) type Coverage = BTreeSet<(bool, &'static str, u32)>;

/// Returns samples with every option and collection filled, then samples with all of them empty.
pub(super) fn samples<T: DeserializeOwned>(label: &'static str, covered: &mut Coverage) -> Vec<T> {
    let mut samples = Vec::new();
    for is_full in [true, false] {
        for random in 0..TRIES {
            // This marker keeps the first sample even if the type has no enum.
            let reached = Coverage::from([(is_full, label, u32::MAX)]);
            let root = Some(label);
            let mut source =
                Source { covered, reached, root, is_full, random, count: 0, nesting: 0 };
            let value = T::deserialize(&mut source).unwrap_or_else(|e| panic!("{label}: {e}"));
            let reached = source.reached;
            if !reached.is_subset(covered) {
                covered.extend(reached);
                samples.push(value);
            }
        }
    }
    samples
}

struct Source<'a> {
    covered: &'a Coverage,
    reached: Coverage,
    /// The sample's label, until the outermost struct or enum has been entered.
    root: Option<&'static str>,
    is_full: bool,
    random: u64,
    count: u8,
    nesting: usize,
}

impl Source<'_> {
    /// Returns a non-zero number that differs from the numbers just before it.
    fn number(&mut self) -> u8 {
        self.count = self.count % 250 + 1;
        self.count
    }

    fn choose(&mut self, name: &'static str, variants: usize) -> u32 {
        let variants = u32::try_from(variants).expect("an enum has few variants");
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        let random = u32::try_from(self.random >> 33).expect("31 bits fit");
        let is_new = |index: &u32| {
            let key = (self.is_full, name, *index);
            !self.covered.contains(&key) && !self.reached.contains(&key)
        };
        let index = (0..variants).find(is_new).unwrap_or(random % variants);
        self.reached.insert((self.is_full, name, index));
        index
    }

    /// Generates a field or an item. A `Member` asks for any string, but needs a prefix.
    fn value<'de, S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        if type_name::<S::Value>().ends_with("::Member") {
            let member = format!("user:s{}", self.number());
            return seed.deserialize(de::value::StringDeserializer::new(member));
        }
        seed.deserialize(self)
    }

    fn collection<T>(&mut self, visit: impl FnOnce(Items<'_, '_>) -> T) -> T {
        let left = usize::from(self.is_full && self.nesting < NESTING_MAX);
        self.root = None;
        self.nesting += 1;
        let value = visit(Items { source: self, left });
        self.nesting -= 1;
        value
    }
}

/// Numbers exceed the next smaller type, so that narrowing a field fails to decode.
macro_rules! numbers {
    ($($method:ident $visit:ident $type:ident $base:expr),*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.$visit($base + $type::from(self.number()))
        }
    )*};
}

type Name = &'static str;
type Names = &'static [Name];

impl<'de> de::Deserializer<'de> for &mut Source<'_> {
    type Error = Error;

    serde::forward_to_deserialize_any! { i8 i128 char identifier ignored_any }

    numbers! {
        deserialize_u16 visit_u16 u16 1000,
        deserialize_u32 visit_u32 u32 100_000,
        deserialize_u64 visit_u64 u64 5_000_000_000,
        deserialize_u128 visit_u128 u128 20_000_000_000_000_000_000,
        deserialize_i16 visit_i16 i16 -1000,
        deserialize_i32 visit_i32 i32 -100_000,
        deserialize_i64 visit_i64 i64 -5_000_000_000,
        deserialize_f32 visit_f32 f32 0.5,
        deserialize_f64 visit_f64 f64 0.5
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom(format!("cannot generate {}", type_name::<V::Value>())))
    }

    fn deserialize_u8<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u8(self.number())
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(self.is_full)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_string(visitor)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_string(format!("s{}", self.number()))
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        // The length of a UUID.
        visitor.visit_bytes(&[(); 16].map(|()| self.number()))
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.is_full { visitor.visit_some(self) } else { visitor.visit_none() }
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V>(self, _: Name, visitor: V) -> Result<V::Value, Error>
    where
        V: Visitor<'de>,
    {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V>(self, name: Name, visitor: V) -> Result<V::Value, Error>
    where
        V: Visitor<'de>,
    {
        if name == "Json" {
            let json = format!("[{}]", self.number());
            return visitor.visit_newtype_struct(de::value::StringDeserializer::new(json));
        }
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.collection(|items| visitor.visit_seq(items))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.collection(|items| visitor.visit_map(items))
    }

    fn deserialize_tuple<V>(self, left: usize, visitor: V) -> Result<V::Value, Error>
    where
        V: Visitor<'de>,
    {
        self.root = None;
        visitor.visit_seq(Items { source: self, left })
    }

    fn deserialize_tuple_struct<V>(
        self,
        _: Name,
        left: usize,
        visitor: V,
    ) -> Result<V::Value, Error>
    where
        V: Visitor<'de>,
    {
        self.deserialize_tuple(left, visitor)
    }

    fn deserialize_struct<V>(self, _: Name, fields: Names, visitor: V) -> Result<V::Value, Error>
    where
        V: Visitor<'de>,
    {
        self.deserialize_tuple(fields.len(), visitor)
    }

    fn deserialize_enum<V>(self, name: Name, variants: Names, visitor: V) -> Result<V::Value, Error>
    where
        V: Visitor<'de>,
    {
        let index = match self.root.take() {
            Some(label) => self.choose(label, variants.len()),
            None if PINNED_SEPARATELY.contains(&name) => 0,
            // Only its first variant, `Unix`, decodes here.
            None if name == "OsString" => 0,
            None => self.choose(type_name::<V::Value>(), variants.len()),
        };
        visitor.visit_enum(Variant { source: self, index })
    }
}

/// The remaining items of a sequence, map, tuple or struct.
struct Items<'a, 'b> {
    source: &'a mut Source<'b>,
    left: usize,
}

impl<'de> de::SeqAccess<'de> for Items<'_, '_> {
    type Error = Error;

    fn next_element_seed<S>(&mut self, seed: S) -> Result<Option<S::Value>, Error>
    where
        S: DeserializeSeed<'de>,
    {
        let Some(left) = self.left.checked_sub(1) else { return Ok(None) };
        self.left = left;
        self.source.value(seed).map(Some)
    }
}

impl<'de> de::MapAccess<'de> for Items<'_, '_> {
    type Error = Error;

    fn next_key_seed<S>(&mut self, seed: S) -> Result<Option<S::Value>, Error>
    where
        S: DeserializeSeed<'de>,
    {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        self.source.value(seed)
    }
}

/// The chosen variant of an enum.
struct Variant<'a, 'b> {
    source: &'a mut Source<'b>,
    index: u32,
}

impl<'de> de::EnumAccess<'de> for Variant<'_, '_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        Ok((seed.deserialize(U32Deserializer::<Error>::new(self.index))?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, '_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        self.source.value(seed)
    }

    fn tuple_variant<V: Visitor<'de>>(self, left: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(Items { source: self.source, left })
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: Names, visitor: V) -> Result<V::Value, Error> {
        self.tuple_variant(fields.len(), visitor)
    }
}
