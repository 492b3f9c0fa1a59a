//! Decodes request bodies as Docker does: keys are case-insensitive, null is equivalent to absent,
//! and unknown keys are ignored. Errors contain the path of the field.

use std::collections::BTreeMap;
use std::fmt::Display;

use serde::de::value::StringDeserializer;
use serde::de::{self, DeserializeOwned, DeserializeSeed, Expected, Unexpected, Visitor};
use serde::{Deserializer, forward_to_deserialize_any};
use serde_json::Value;

/// An invalid or unsupported value in a request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// A value has the wrong JSON type or is out of range.
    #[error("invalid JSON: {} must be {expected}, not {actual}", describe(.path))]
    Type { path: String, expected: String, actual: String },
    /// A string is not one of the allowed values.
    #[error("invalid {path} \"{text}\": expected {expected}")]
    Choice { path: String, text: String, expected: String },
    /// A field or feature that Docker implements but this daemon does not.
    #[error("{0} is not supported")]
    Unsupported(String),
    /// Any other invalid input.
    #[error("{0}")]
    Invalid(String),
}

/// Result type for decoding and conversion.
pub type Result<T, E = DecodeError> = std::result::Result<T, E>;

fn describe(path: &str) -> &str {
    if path.is_empty() { "the request body" } else { path }
}

impl DecodeError {
    /// Prepends the key or `[index]` of the enclosing value to the path.
    pub fn within(mut self, parent: &str) -> Self {
        if let Self::Type { path, .. } | Self::Choice { path, .. } | Self::Unsupported(path) =
            &mut self
        {
            let needs_dot = !parent.is_empty() && !path.is_empty() && !path.starts_with('[');
            let separator = if needs_dot { "." } else { "" };
            *path = format!("{parent}{separator}{path}");
        }
        self
    }
}

impl de::Error for DecodeError {
    fn custom<T: Display>(message: T) -> Self {
        Self::Invalid(message.to_string())
    }

    fn invalid_value(actual: Unexpected<'_>, expected: &dyn Expected) -> Self {
        // The enclosing values add the path as the error propagates.
        let path = String::new();
        let expected = expected.to_string();
        match actual {
            Unexpected::Str(text) => Self::Choice { path, text: text.to_owned(), expected },
            actual => Self::Type { path, expected, actual: actual.to_string() },
        }
    }
}

/// Decodes a JSON value.
pub fn decode<T: DeserializeOwned>(value: Value) -> Result<T> {
    T::deserialize(Decoder(value))
}

/// Deserializer that applies the rules of this module to a JSON value.
struct Decoder(Value);

impl Decoder {
    /// Returns a type error. The error contains the value only if it is a number, because strings
    /// may be secret.
    fn mismatch(&self, expected: &str) -> DecodeError {
        let actual = match &self.0 {
            Value::Null => "null".into(),
            Value::Bool(_) => "a boolean".into(),
            Value::Number(_) => "a number".into(),
            Value::String(_) => "a string".into(),
            Value::Array(_) => "a list".into(),
            Value::Object(_) => "an object".into(),
        };
        DecodeError::Type { path: String::new(), expected: expected.into(), actual }
    }

    fn check_integer(&self, min: i128, max: i128) -> Result<()> {
        if let Value::Number(number) = &self.0
            && number.as_i128().is_some_and(|number| (min..=max).contains(&number))
        {
            return Ok(());
        }

        let expected = format!("an integer from {min} to {max}");
        match &self.0 {
            Value::Number(number) => {
                Err(DecodeError::Type { path: String::new(), expected, actual: number.to_string() })
            }
            _ => Err(self.mismatch(&expected)),
        }
    }

    fn into_entries(self) -> Result<impl Iterator<Item = (String, Value)>> {
        match self.0 {
            Value::Null => Ok(serde_json::Map::new().into_iter()),
            Value::Object(map) => Ok(map.into_iter()),
            _ => Err(self.mismatch("an object")),
        }
    }
}

macro_rules! integers {
    ($($method:ident: $type:ty),*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            self.check_integer(<$type>::MIN.into(), <$type>::MAX.into())?;
            self.deserialize_any(visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for Decoder {
    type Error = DecodeError;

    forward_to_deserialize_any!(i128 u128 f32 char str bytes byte_buf unit newtype_struct);
    forward_to_deserialize_any!(tuple_struct identifier ignored_any);
    integers!(deserialize_i8: i8, deserialize_i16: i16, deserialize_i32: i32, deserialize_i64: i64);
    integers!(deserialize_u8: u8, deserialize_u16: u16, deserialize_u32: u32, deserialize_u64: u64);

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.0.deserialize_any(visitor).map_err(de::Error::custom)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_bool(self.0.as_bool().ok_or_else(|| self.mismatch("true or false"))?)
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_f64(self.0.as_f64().ok_or_else(|| self.mismatch("a number"))?)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        match self.0 {
            Value::Null => visitor.visit_str(""),
            Value::String(text) => visitor.visit_string(text),
            _ => Err(self.mismatch("a string")),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if self.0.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    /// A single string is treated as a one-element list, as in Docker's `Cmd`.
    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let items = match self.0 {
            Value::Null => Vec::new(),
            Value::Array(items) => items,
            text @ Value::String(_) => vec![text],
            _ => return Err(self.mismatch("a list")),
        };
        visitor.visit_seq(Items(items.into_iter().enumerate()))
    }

    /// As in Go, an array of a fixed length is truncated or padded with zeros.
    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value> {
        let mut items: Vec<Value> = decode(self.0)?;
        items.resize(len, Value::from(0));
        visitor.visit_seq(Items(items.into_iter().enumerate()))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        visitor.visit_map(Entries { remaining: self.into_entries()?, current: Default::default() })
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        // Serde matches keys exactly, so each key is replaced by the spelling of its field.
        let mut known = BTreeMap::new();
        for (key, value) in self.into_entries()? {
            let field = fields.iter().find(|field| field.eq_ignore_ascii_case(&key));
            if let Some(field) = field
                && !value.is_null()
            {
                known.insert((*field).to_owned(), value);
            }
        }

        visitor.visit_map(Entries { remaining: known.into_iter(), current: Default::default() })
    }

    /// Accepts only empty values. See [`super::value::Unsupported`].
    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value> {
        let is_empty = match &self.0 {
            Value::Null => true,
            Value::Bool(flag) => !flag,
            Value::Number(number) => number.as_f64() == Some(0.0),
            Value::String(text) => text.is_empty(),
            Value::Array(items) => items.is_empty(),
            Value::Object(fields) => fields.is_empty(),
        };
        if is_empty { visitor.visit_unit() } else { Err(DecodeError::Unsupported(String::new())) }
    }

    /// Accepts no value for an enum without variants. See [`super::value::Never`].
    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        if variants.is_empty() {
            return Err(DecodeError::Unsupported(String::new()));
        }
        self.0.deserialize_enum(name, variants, visitor).map_err(de::Error::custom)
    }
}

/// The elements of a list, with the indices for error paths.
struct Items(std::iter::Enumerate<std::vec::IntoIter<Value>>);

impl<'de> de::SeqAccess<'de> for Items {
    type Error = DecodeError;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>> {
        let Some((index, item)) = self.0.next() else { return Ok(None) };
        let item = seed.deserialize(Decoder(item));
        item.map(Some).map_err(|error| error.within(&format!("[{index}]")))
    }
}

/// The entries of an object.
struct Entries<I> {
    remaining: I,
    /// The entry whose key has been read and whose value is read next.
    current: (String, Value),
}

impl<'de, I: Iterator<Item = (String, Value)>> de::MapAccess<'de> for Entries<I> {
    type Error = DecodeError;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>> {
        let Some(entry) = self.remaining.next() else { return Ok(None) };
        self.current = entry;
        seed.deserialize(StringDeserializer::new(self.current.0.clone())).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value> {
        let (key, value) = std::mem::take(&mut self.current);
        seed.deserialize(Decoder(value)).map_err(|error| error.within(&key))
    }
}
