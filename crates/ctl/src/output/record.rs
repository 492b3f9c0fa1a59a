//! Output records: table rows and documents whose fields users select by name in `--format`
//! templates.

use std::ops::Deref;

use serde::Serialize;
use serde_json::{Map, Value};

/// A JSON object that is built for printing.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Record(Value);

impl Record {
    /// Creates a record without fields.
    pub fn new() -> Self {
        Self(Map::new().into())
    }

    /// Adds or replaces a field.
    pub fn set(mut self, name: &str, value: impl Serialize) -> Self {
        // Serialization fails only for maps with non-string keys, which records never contain.
        self.0[name] = serde_json::to_value(value).unwrap_or_default();
        self
    }

    /// Adds or replaces all fields of `object`. Has no effect unless `object` is a JSON object.
    pub fn merge(mut self, object: Value) -> Self {
        let Value::Object(fields) = object else { return self };
        for (name, value) in fields {
            self = self.set(&name, value);
        }
        self
    }
}

impl Deref for Record {
    type Target = Value;

    fn deref(&self) -> &Value {
        &self.0
    }
}

impl From<Record> for Value {
    fn from(record: Record) -> Self {
        record.0
    }
}
