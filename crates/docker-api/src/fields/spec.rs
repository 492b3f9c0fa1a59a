//! Parsers for fields shared by several spec types.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use swarm_api::Annotations;

use super::Fields;
use crate::error::{Error, Result};

impl Fields {
    /// Reads the name and labels.
    pub fn annotations(&mut self) -> Result<Annotations> {
        Ok(Annotations { name: self.string("Name")?, labels: self.string_map("Labels")? })
    }

    /// Reads base64-encoded bytes.
    pub fn base64_bytes(&mut self, key: &str) -> Result<Vec<u8>> {
        let path = self.field_path(key);
        let text = self.string(key)?;
        STANDARD.decode(text).map_err(|error| {
            Error::invalid(format!("invalid JSON: {path} must be valid base64: {error}"))
        })
    }

    /// Reads the templating driver of a secret or config. Returns an empty string if templating is disabled.
    pub fn template_driver(&mut self) -> Result<String> {
        let mut driver = self.object("Templating")?;
        driver.reject_if_set("Options")?;
        driver.string("Name")
    }

    /// Reads a string map. Returns `None` if it is absent, so that callers can distinguish an omitted map from an empty one.
    pub fn optional_string_map(&mut self, key: &str) -> Result<Option<BTreeMap<String, String>>> {
        if self.has(key) { self.string_map(key).map(Some) } else { Ok(None) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_base64_data() {
        let decode = |json: &str| Fields::parse(json.as_bytes()).unwrap().base64_bytes("Data");
        assert_eq!(decode(r#"{"data":"aGk="}"#).unwrap(), b"hi");
        assert_eq!(decode("{}").unwrap(), b"");
        let message = decode(r#"{"Data":"hi!"}"#).unwrap_err().message;
        assert!(message.starts_with("invalid JSON: Data must be valid base64"), "{message}");
    }

    #[test]
    fn rejects_templating_options() {
        let mut body = Fields::parse(br#"{"Templating":{"Name":"golang","Options":{"a":"b"}}}"#);
        let message = body.as_mut().unwrap().template_driver().unwrap_err().message;
        assert!(message.starts_with("Templating.Options is not"), "{message}");
    }
}
