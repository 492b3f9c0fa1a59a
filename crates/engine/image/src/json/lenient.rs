//! Reads JSON as Go's `encoding/json` does. Performs no I/O.
//!
//! Field names match regardless of case, and the last of several wins. `null` is the zero value of
//! any type. Invalid UTF-8 and unpaired surrogates become U+FFFD.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, IntoDeserializer, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, forward_to_deserialize_any};
use serde_json::{Error, Value};

/// Length of an escape such as `\u00e9`.
const ESCAPE_LEN: usize = 6;

pub(super) fn from_slice<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    let mut text = String::from_utf8_lossy(bytes).into_owned().into_bytes();
    replace_unpaired_surrogates(&mut text);
    T::deserialize(serde_json::from_slice::<Json>(&text)?)
}

fn replace_unpaired_surrogates(text: &mut [u8]) {
    let mut index = 0;
    while index < text.len() {
        if text[index] != b'\\' {
            index += 1;
            continue;
        }

        match (code_unit(text, index), code_unit(text, index + ESCAPE_LEN)) {
            (Some(0xd800..=0xdbff), Some(0xdc00..=0xdfff)) => index += 2 * ESCAPE_LEN,
            (Some(0xd800..=0xdfff), _) => {
                text[index..index + ESCAPE_LEN].copy_from_slice(br"\ufffd");
            }
            // The escaped character may be another backslash.
            _ => index += 2,
        }
    }
}

/// Returns the value of the `\u` escape at `index`, if there is one.
fn code_unit(text: &[u8], index: usize) -> Option<u16> {
    let digits = text.get(index..index + ESCAPE_LEN)?.strip_prefix(br"\u")?;
    u16::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
}

/// JSON value that keeps the order and repetitions of keys.
enum Json {
    Null,
    /// A boolean, number or string.
    Scalar(Value),
    Array(Vec<Json>),
    Object(Vec<(String, Json)>),
}

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(JsonVisitor)
    }
}

struct JsonVisitor;

impl<'de> Visitor<'de> for JsonVisitor {
    type Value = Json;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Json, E> {
        Ok(Json::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Json, E> {
        Ok(Json::Scalar(value.into()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Json, E> {
        Ok(Json::Scalar(value.into()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Json, E> {
        Ok(Json::Scalar(value.into()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Json, E> {
        Ok(Json::Scalar(value.into()))
    }

    fn visit_str<E>(self, value: &str) -> Result<Json, E> {
        Ok(Json::Scalar(value.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Json, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = access.next_element()? {
            items.push(item);
        }
        Ok(Json::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Json, A::Error> {
        let mut members = Vec::new();
        while let Some(member) = access.next_entry()? {
            members.push(member);
        }
        Ok(Json::Object(members))
    }
}

impl Json {
    fn or_zero(self, zero: Self) -> Self {
        if matches!(self, Self::Null) { zero } else { self }
    }
}

impl<'de> IntoDeserializer<'de, Error> for Json {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Json {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self {
            Self::Null => visitor.visit_unit(),
            Self::Scalar(value) => value.deserialize_any(visitor),
            Self::Array(items) => {
                visitor.visit_seq(SeqDeserializer::<_, Error>::new(items.into_iter()))
            }
            Self::Object(members) => {
                visitor.visit_map(MapDeserializer::<_, Error>::new(members.into_iter()))
            }
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self {
            Self::Null => visitor.visit_none(),
            value => visitor.visit_some(value),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.or_zero(Self::Scalar("".into())).deserialize_any(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let members = match self.or_zero(Self::Object(Vec::new())) {
            Self::Object(members) => members,
            other => return other.deserialize_any(visitor),
        };

        let mut known = BTreeMap::new();
        for (key, value) in members {
            let field = fields.iter().find(|field| field.eq_ignore_ascii_case(&key));
            match (field, value) {
                (None, _) => {}
                // The field then has its default value.
                (Some(field), Self::Null) => drop(known.remove(field)),
                (Some(field), value) => drop(known.insert(*field, value)),
            }
        }
        visitor.visit_map(MapDeserializer::<_, Error>::new(known.into_iter()))
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str bytes byte_buf unit
        unit_struct newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}
