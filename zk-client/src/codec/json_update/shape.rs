//! What a type shows to a serializer, and JSON does not: whether an object is a struct or a map,
//! which of its fields is the tag of an enum, and whether an array is a set.

use std::any::type_name;
use std::sync::LazyLock;

use serde::ser::{self, Serialize, Serializer};

use crate::codec::CodecError;

/// The types with which `serde` writes the tag of an enum. No derived field has one of them: they
/// are `str`, which is unsized, and a private type. So this learns them from two examples.
static TAG_TYPES: LazyLock<Vec<&str>> = LazyLock::new(|| {
    #[derive(serde::Serialize)]
    #[serde(tag = "tag")]
    enum InternallyTagged {
        Variant,
    }
    #[derive(serde::Serialize)]
    #[serde(tag = "tag", content = "content")]
    enum AdjacentlyTagged {
        Variant,
    }
    let examples = (InternallyTagged::Variant, AdjacentlyTagged::Variant);
    let examples = record(&examples).expect("the examples cannot fail").parts;
    let tags = examples.into_iter().flat_map(|example| example.parts);
    tags.map(|tag| tag.rust_type).collect()
});

/// How a type writes a value.
#[derive(Default)]
pub(super) struct Shape {
    pub(super) kind: Kind,
    /// Only for comparisons with other shapes.
    pub(super) rust_type: &'static str,
    /// The fields that `skip_serializing_if` has left out. Only a [`Kind::Struct`] reports them.
    pub(super) skipped_fields: Vec<&'static str>,
    /// The shapes of the fields or elements, in the order of the JSON.
    pub(super) parts: Vec<Self>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Kind {
    /// A scalar, a sequence, or a value without a recorded shape.
    #[default]
    Other,
    Set,
    Map,
    /// A struct, or a variant with fields, and its name.
    Struct(&'static str),
    /// A struct with a flattened field. `serde` writes it as a map without a length.
    FlatStruct,
    /// The object around a variant of an externally tagged enum.
    Variant,
}

impl Shape {
    pub(super) fn of<T: Serialize>(value: &T) -> Result<Self, CodecError> {
        record(value).map_err(CodecError::new)
    }

    pub(super) fn is_tag(&self) -> bool {
        TAG_TYPES.contains(&self.rust_type)
    }

    fn new(kind: Kind) -> Self {
        Self {
            kind,
            ..Self::default()
        }
    }

    fn add_part<T: Serialize + ?Sized>(&mut self, part: &T) -> RecordResult<()> {
        self.parts.push(record(part)?);
        Ok(())
    }

    fn into_variant(self) -> Self {
        Self {
            parts: vec![self],
            ..Self::new(Kind::Variant)
        }
    }
}

type RecordResult<T = Shape> = Result<T, serde_json::Error>;

fn record<T: Serialize + ?Sized>(value: &T) -> RecordResult {
    let mut shape = value.serialize(ShapeRecorder)?;
    shape.rust_type = type_name::<T>();
    Ok(shape)
}

/// A serializer whose result is the shape of the value.
struct ShapeRecorder;

/// Implements methods for values that start without a kind and without parts.
macro_rules! record_plain {
    ($($method:ident($($argument:ty),*)),*) => {$(
        fn $method(self, $(_: $argument),*) -> RecordResult {
            Ok(Shape::default())
        }
    )*};
}

impl Serializer for ShapeRecorder {
    type Ok = Shape;
    type Error = serde_json::Error;
    type SerializeSeq = Shape;
    type SerializeTuple = Shape;
    type SerializeTupleStruct = Shape;
    type SerializeTupleVariant = Shape;
    type SerializeMap = Shape;
    type SerializeStruct = Shape;
    type SerializeStructVariant = Shape;

    record_plain! {
        serialize_i8(i8), serialize_i16(i16), serialize_i32(i32), serialize_i64(i64),
        serialize_u8(u8), serialize_u16(u16), serialize_u32(u32), serialize_u64(u64),
        serialize_i128(i128), serialize_u128(u128), serialize_f32(f32), serialize_f64(f64),
        serialize_bool(bool), serialize_char(char), serialize_str(&str), serialize_bytes(&[u8]),
        serialize_none(), serialize_unit(), serialize_unit_struct(&str),
        serialize_unit_variant(&str, u32, &str), serialize_seq(Option<usize>),
        serialize_tuple(usize), serialize_tuple_struct(&str, usize),
        serialize_tuple_variant(&str, u32, &str, usize)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> RecordResult {
        record(value)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &str, value: &T) -> RecordResult {
        record(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &str,
        _: u32,
        _: &str,
        value: &T,
    ) -> RecordResult {
        Ok(record(value)?.into_variant())
    }

    fn serialize_map(self, length: Option<usize>) -> RecordResult {
        Ok(Shape::new(length.map_or(Kind::FlatStruct, |_| Kind::Map)))
    }

    fn serialize_struct(self, name: &'static str, _: usize) -> RecordResult {
        Ok(Shape::new(Kind::Struct(name)))
    }

    fn serialize_struct_variant(
        self,
        _: &str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> RecordResult {
        Ok(Shape::new(Kind::Struct(variant)))
    }

    /// A set that this does not recognize looks changed when its order changes. That can only cause
    /// a refusal.
    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, elements: I) -> RecordResult {
        let mut shape = Shape::default();
        let collection = type_name::<I>().split('<').next().unwrap_or_default();
        if collection.ends_with("::HashSet") {
            shape.kind = Kind::Set;
        }
        for element in elements {
            shape.add_part(&element)?;
        }
        Ok(shape)
    }
}

/// Implements a trait for a compound value: the method for a part, the result, and other methods.
macro_rules! record_parts {
    ($compound:ident: $method:ident($($name:ty)?) => $finish:expr $(, $other:item)?) => {
        impl ser::$compound for Shape {
            type Ok = Self;
            type Error = serde_json::Error;

            fn $method<T>(&mut self, $(_: $name,)? part: &T) -> RecordResult<()>
            where
                T: Serialize + ?Sized,
            {
                self.add_part(part)
            }

            fn end(self) -> RecordResult {
                Ok($finish(self))
            }

            $($other)?
        }
    };
}

record_parts!(SerializeSeq: serialize_element() => Self::from);
record_parts!(SerializeTuple: serialize_element() => Self::from);
record_parts!(SerializeTupleStruct: serialize_field() => Self::from);
record_parts!(SerializeTupleVariant: serialize_field() => Self::into_variant);
record_parts!(SerializeMap: serialize_value() => Self::from,
    fn serialize_key<T: Serialize + ?Sized>(&mut self, _: &T) -> RecordResult<()> {
        Ok(())
    }
);
record_parts!(SerializeStruct: serialize_field(&str) => Self::from,
    fn skip_field(&mut self, name: &'static str) -> RecordResult<()> {
        self.skipped_fields.push(name);
        Ok(())
    }
);
record_parts!(SerializeStructVariant: serialize_field(&str) => Self::into_variant,
    fn skip_field(&mut self, name: &'static str) -> RecordResult<()> {
        self.skipped_fields.push(name);
        Ok(())
    }
);
