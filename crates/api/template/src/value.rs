//! The values of templates. Cloning a value never copies its content.

use std::collections::BTreeMap;
use std::sync::Arc;

use zeroize::Zeroizing;

/// A value with the semantics of the corresponding Go type.
#[derive(Clone, PartialEq)]
pub enum Value {
    /// `nil`, or a missing value.
    Nil,
    /// `bool`
    Bool(bool),
    /// `int`
    Int(i64),
    /// `uint`
    Uint(u64),
    /// `float64`
    Float(f64),
    /// `string`. It may contain a secret, so it is zeroized when dropped.
    String(Arc<Zeroizing<String>>),
    /// A slice.
    List(Arc<[Value]>),
    /// A map with string keys.
    Map(Arc<BTreeMap<String, Value>>),
    /// A struct with its fields in declaration order.
    Struct(Arc<[(&'static str, Value)]>),
}

impl Value {
    /// Creates a map.
    pub fn map(entries: impl IntoIterator<Item = (String, Value)>) -> Self {
        Self::Map(Arc::new(entries.into_iter().collect()))
    }

    /// Returns the text of a string.
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) => Some(text),
            _ => None,
        }
    }

    /// Returns the field of a struct or the entry of a map.
    pub fn get(&self, name: &str) -> Option<&Value> {
        match self {
            Self::Map(entries) => entries.get(name),
            Self::Struct(fields) => fields.iter().find(|(n, _)| *n == name).map(|(_, value)| value),
            _ => None,
        }
    }

    /// Returns the name of the Go type.
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::Nil => "<nil>",
            Self::Bool(_) => "bool",
            Self::Int(_) => "int",
            Self::Uint(_) => "uint",
            Self::Float(_) => "float64",
            Self::String(_) => "string",
            Self::List(_) => "[]interface {}",
            Self::Map(_) if self.is_string_map() => "map[string]string",
            Self::Map(_) => "map[string]interface {}",
            Self::Struct(_) => "struct",
        }
    }

    /// Returns whether this is a map of strings, such as labels. Only the first and last entries
    /// are examined, so that the cost is constant.
    pub(super) fn is_string_map(&self) -> bool {
        let Self::Map(entries) = self else { return false };
        let mut ends = entries.first_key_value().into_iter().chain(entries.last_key_value());
        ends.all(|(_, value)| value.as_str().is_some())
    }

    pub(super) fn as_integer(&self) -> Option<i128> {
        match *self {
            Self::Int(number) => Some(number.into()),
            Self::Uint(number) => Some(number.into()),
            _ => None,
        }
    }

    /// Returns whether the value is not the zero value of its type. A struct is always true.
    pub(super) fn is_true(&self) -> bool {
        match self {
            Self::Nil => false,
            Self::Bool(flag) => *flag,
            Self::Int(number) => *number != 0,
            Self::Uint(number) => *number != 0,
            Self::Float(number) => *number != 0.0,
            Self::String(text) => !text.is_empty(),
            Self::List(items) => !items.is_empty(),
            Self::Map(entries) => !entries.is_empty(),
            Self::Struct(_) => true,
        }
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::String(Arc::new(Zeroizing::new(text)))
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl From<usize> for Value {
    fn from(number: usize) -> Self {
        Self::Int(i64::try_from(number).unwrap_or(i64::MAX))
    }
}
