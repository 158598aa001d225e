//! Renders a value on one line with its field and variant names.
//!
//! JSON cannot express maps with struct keys. `Debug` hides secrets and shows fields that serde
//! skips. This serializer sees exactly what bincode sees, plus the names. It omits type names, so
//! a type can be renamed.

use serde::de::value::Error;
use serde::ser::{self, Serialize};

pub(super) fn render<T: Serialize + ?Sized>(value: &T) -> String {
    value.serialize(Renderer).expect("a sample can be rendered")
}

struct Renderer;

/// A sequence, map or struct that is being rendered.
struct Group {
    open: String,
    items: Vec<String>,
    close: char,
}

impl Group {
    fn new(variant: &str, open: char, close: char) -> Result<Self, Error> {
        Ok(Self { open: format!("{variant}{open}"), items: Vec::new(), close })
    }

    fn text(&self) -> String {
        format!("{}{}{}", self.open, self.items.join(","), self.close)
    }
}

macro_rules! scalars {
    ($($method:ident $type:ty),*) => {$(
        fn $method(self, value: $type) -> Result<String, Error> {
            Ok(format!("{value:?}"))
        }
    )*};
}

type Name = &'static str;

impl ser::Serializer for Renderer {
    type Ok = String;
    type Error = Error;
    type SerializeSeq = Group;
    type SerializeTuple = Group;
    type SerializeTupleStruct = Group;
    type SerializeTupleVariant = Group;
    type SerializeMap = Group;
    type SerializeStruct = Group;
    type SerializeStructVariant = Group;

    scalars! {
        serialize_bool bool, serialize_char char, serialize_str &str,
        serialize_i8 i8, serialize_i16 i16, serialize_i32 i32, serialize_i64 i64,
        serialize_u8 u8, serialize_u16 u16, serialize_u32 u32, serialize_u64 u64,
        serialize_i128 i128, serialize_u128 u128, serialize_f32 f32, serialize_f64 f64
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Result<String, Error> {
        Ok(format!("0x{}", hex::encode(bytes)))
    }

    fn serialize_none(self) -> Result<String, Error> {
        Ok("None".to_owned())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<String, Error> {
        Ok(format!("Some({})", render(value)))
    }

    fn serialize_unit(self) -> Result<String, Error> {
        Ok("()".to_owned())
    }

    fn serialize_unit_struct(self, _: Name) -> Result<String, Error> {
        self.serialize_unit()
    }

    fn serialize_unit_variant(self, _: Name, _: u32, variant: Name) -> Result<String, Error> {
        Ok(variant.to_owned())
    }

    fn serialize_newtype_struct<T>(self, _: Name, value: &T) -> Result<String, Error>
    where
        T: Serialize + ?Sized,
    {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: Name,
        _: u32,
        variant: Name,
        value: &T,
    ) -> Result<String, Error> {
        Ok(format!("{variant}({})", render(value)))
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Group, Error> {
        Group::new("", '[', ']')
    }

    fn serialize_tuple(self, _: usize) -> Result<Group, Error> {
        Group::new("", '(', ')')
    }

    fn serialize_tuple_struct(self, _: Name, _: usize) -> Result<Group, Error> {
        Group::new("", '(', ')')
    }

    fn serialize_tuple_variant(
        self,
        _: Name,
        _: u32,
        name: Name,
        _: usize,
    ) -> Result<Group, Error> {
        Group::new(name, '(', ')')
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Group, Error> {
        Group::new("", '{', '}')
    }

    fn serialize_struct(self, _: Name, _: usize) -> Result<Group, Error> {
        Group::new("", '{', '}')
    }

    fn serialize_struct_variant(
        self,
        _: Name,
        _: u32,
        name: Name,
        _: usize,
    ) -> Result<Group, Error> {
        Group::new(name, '{', '}')
    }
}

macro_rules! groups {
    ($($kind:ident $method:ident $($field:ident)?),*) => {$(
        impl ser::$kind for Group {
            type Ok = String;
            type Error = Error;

            fn $method<T>(&mut self, $($field: Name,)? value: &T) -> Result<(), Error>
            where
                T: Serialize + ?Sized,
            {
                self.items.push([$($field, ":",)? render(value).as_str()].concat());
                Ok(())
            }

            fn end(self) -> Result<String, Error> {
                Ok(self.text())
            }
        }
    )*};
}

groups! {
    SerializeSeq serialize_element,
    SerializeTuple serialize_element,
    SerializeTupleStruct serialize_field,
    SerializeTupleVariant serialize_field,
    SerializeStruct serialize_field field,
    SerializeStructVariant serialize_field field
}

impl ser::SerializeMap for Group {
    type Ok = String;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        self.items.push(render(key));
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        let key = self.items.pop().expect("a key precedes its value");
        self.items.push(format!("{key}=>{}", render(value)));
        Ok(())
    }

    fn end(self) -> Result<String, Error> {
        Ok(self.text())
    }
}
