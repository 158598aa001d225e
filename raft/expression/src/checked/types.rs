//! The types of operands. A value of any type may also be null or missing.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;

/// A larger shape forgets its fields, so that a template cannot build an exponential one.
const SHAPE_SIZE_MAX: usize = 128;

/// The type of a value, as the file declares it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Type {
    /// Null, or an item of an empty list.
    Null,
    /// True or false.
    Bool,
    /// An integer or a fraction.
    Number,
    /// A date, or a date with a time.
    Time,
    /// The state of a task or a run.
    State,
    /// Text that the author declared, wrote or built.
    Text,
    /// Text from a script, a variable or a header, which may spell a value of any type.
    Outside,
    /// Outside text after a slice or a filter for text. It spells no list and no map.
    Piece,
    /// A result, which brings its type with it.
    Json,
    /// A list or a map.
    Shape(Arc<Shape>),
    /// A name such as `tasks`, whose entries [`Types`](super::Types) knows.
    Lookup(&'static str),
}

/// The types in a list or a map.
#[derive(Debug, PartialEq, Eq)]
pub struct Shape {
    is_list: bool,
    /// By key, or by index.
    fields: BTreeMap<String, Type>,
    /// The type of a field that is not listed.
    rest: Type,
    /// The type of any field.
    any: Type,
    size: usize,
}

impl Type {
    /// A list with items of one type.
    #[must_use]
    pub fn list(items: Self) -> Self {
        Self::shape(true, BTreeMap::new(), items)
    }

    /// A map with these fields. Any other field has the type `rest`.
    #[must_use]
    pub fn map<'n>(fields: impl IntoIterator<Item = (&'n str, Self)>, rest: Self) -> Self {
        Self::shape(false, fields.into_iter().map(|(key, of)| (key.to_owned(), of)).collect(), rest)
    }

    /// A list with a type for each position.
    pub(super) fn tuple(items: impl IntoIterator<Item = Self>) -> Self {
        let fields = items.into_iter().enumerate().map(|(at, of)| (at.to_string(), of));
        Self::shape(true, fields.collect(), Self::Null)
    }

    /// The type of a value in a workflow file. `of_text` gives the type of each string.
    pub fn of_value(value: &Value, of_text: &dyn Fn(&str) -> Self) -> Self {
        let inner = |value| Self::of_value(value, of_text);
        match value {
            Value::Null => Self::Null,
            Value::Bool(_) => Self::Bool,
            Value::Number(_) => Self::Number,
            Value::String(text) => of_text(text),
            Value::Array(items) => Self::tuple(items.iter().map(inner)),
            Value::Object(fields) => {
                Self::map(fields.iter().map(|(key, it)| (key.as_str(), inner(it))), Self::Null)
            }
        }
    }

    fn shape(is_list: bool, mut fields: BTreeMap<String, Self>, mut rest: Self) -> Self {
        let any = fields.values().fold(rest.clone(), |any, field| any.join(field));
        if any.size() >= SHAPE_SIZE_MAX {
            return Self::Json;
        }
        let size = |fields: &BTreeMap<String, Self>, rest: &Self| {
            1 + rest.size() + fields.values().map(Self::size).sum::<usize>()
        };
        if size(&fields, &rest) > SHAPE_SIZE_MAX {
            (fields, rest) = (BTreeMap::new(), any.clone());
        }
        let size = size(&fields, &rest);
        Self::Shape(Arc::new(Shape { is_list, fields, rest, any, size }))
    }

    fn size(&self) -> usize {
        self.as_shape().map_or(1, |shape| shape.size)
    }

    fn as_shape(&self) -> Option<&Shape> {
        if let Self::Shape(shape) = self { Some(shape) } else { None }
    }

    /// The type of a value that has either type.
    #[must_use]
    pub fn join(&self, other: &Self) -> Self {
        if let (Some(one), Some(other)) = (self.as_shape(), other.as_shape()) {
            if one.is_list != other.is_list {
                return Self::Json;
            }
            let keys = one.fields.keys().chain(other.fields.keys());
            let fields = keys.map(|key| (key.clone(), one.field(key).join(other.field(key))));
            return Self::shape(one.is_list, fields.collect(), one.rest.join(&other.rest));
        }
        self.absorbs(other).or_else(|| other.absorbs(self)).unwrap_or(Self::Json)
    }

    fn absorbs(&self, other: &Self) -> Option<Self> {
        let absorbs = match self {
            _ if self == other || *other == Self::Null => true,
            Self::Bool => other.is_untyped(),
            Self::Number => other.is_untyped() || other.is_result(),
            Self::Time => other.is_untyped() || matches!(other, Self::Text | Self::Json),
            Self::State | Self::Piece => *other == Self::Text,
            Self::Outside => !matches!(other, Self::Bool | Self::Number | Self::Time),
            Self::Null | Self::Text | Self::Json | Self::Shape(_) | Self::Lookup(_) => false,
        };
        absorbs.then(|| self.clone())
    }

    /// The type of the value under a key, or under any key.
    #[must_use]
    pub fn field(&self, key: Option<&str>) -> Self {
        match (self.as_shape(), key) {
            (Some(shape), Some(key)) => shape.field(key).clone(),
            (Some(shape), None) => shape.any.clone(),
            (None, _) if self.is_result() => Self::Json,
            (None, _) => self.as_piece(),
        }
    }

    /// The type of what a loop takes from the value: the items of a list, or the keys of a map.
    #[must_use]
    pub fn items(&self) -> Self {
        if self.is_map() { Self::Json } else { self.field(None) }
    }

    /// The type of the text that a filter for text makes of the value.
    pub(super) fn as_piece(&self) -> Self {
        if self.is_untyped() || self.is_result() { Self::Piece } else { Self::Text }
    }

    pub(super) fn is_list(&self) -> bool {
        self.as_shape().is_some_and(|shape| shape.is_list)
    }

    pub(super) fn is_map(&self) -> bool {
        self.as_shape().is_some_and(|shape| !shape.is_list) || matches!(self, Self::Lookup(_))
    }

    pub(super) fn is_structure(&self) -> bool {
        self.is_list() || self.is_map()
    }

    /// Whether it is text that only its use can give a type.
    #[must_use]
    pub fn is_untyped(&self) -> bool {
        matches!(self, Self::Outside | Self::Piece)
    }

    pub(super) fn is_result(&self) -> bool {
        matches!(self, Self::Json | Self::Null)
    }

    /// Whether it is known to be text.
    pub(super) fn is_text(&self) -> bool {
        matches!(self, Self::Text | Self::State | Self::Time)
    }

    /// Whether a number may stand for it, if its use asks for one.
    pub(super) fn may_be_number(&self) -> bool {
        matches!(self, Self::Number | Self::Bool) || self.is_untyped() || self.is_result()
    }

    /// The words for the type in an error.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool => "a boolean",
            Self::Number => "a number",
            Self::Time => "a date or a time",
            Self::State => "a state",
            Self::Text | Self::Outside | Self::Piece => "text",
            Self::Json => "a result",
            Self::Shape(shape) if shape.is_list => "a list",
            Self::Shape(_) | Self::Lookup(_) => "a map",
        }
    }
}

impl Shape {
    fn field(&self, key: &str) -> &Type {
        self.fields.get(key).unwrap_or(&self.rest)
    }
}
