//! JSON request bodies, which handlers [`decode`] as a whole or field by field.

mod decoded_size;
mod syntax;

use std::collections::BTreeMap;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{FromRequest, Request};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use serde::de::DeserializeOwned;
use serde_json::Value;
use swarm_budget::Reservation;
use swarm_docker_types::wire::Mirror;
use swarm_docker_types::wire::decode::decode;
use swarm_docker_types::wire::value::Unsupported;
use tokio::time::timeout;

use crate::error::{Error, Result};

/// A JSON object. Reading a field removes it.
#[derive(Debug, Default)]
pub struct Fields {
    /// Location of this object in the request body, for error messages. Empty at the top level.
    json_path: String,
    /// Values by lowercase field name.
    values: BTreeMap<String, Value>,
    /// Memory reservation that charges the parsed body to the caller. Only set on the top-level
    /// object.
    _memory: Option<Reservation>,
}

/// Timeout for reading the request body, so that slow clients cannot hold resources indefinitely.
pub const BODY_TIMEOUT: Duration = Duration::from_secs(60);

impl<S: Send + Sync> FromRequest<S> for Fields {
    type Rejection = Error;

    /// Parses the request body, which must be declared as JSON. An empty body is treated as an
    /// empty object.
    async fn from_request(request: Request, _: &S) -> Result<Self> {
        let content_type = request.headers().get(CONTENT_TYPE).cloned();
        let body = Self::read_body(request).await?;
        if !body.is_empty() {
            syntax::check_content_type(content_type.as_ref())?;
        }
        Self::from_body(&body)
    }
}

impl Fields {
    /// Parses the request body regardless of its `Content-Type`.
    pub async fn from_any_content_type(request: Request) -> Result<Self> {
        Self::from_body(&Self::read_body(request).await?)
    }

    async fn read_body(request: Request) -> Result<Bytes> {
        timeout(BODY_TIMEOUT, Bytes::from_request(request, &()))
            .await
            .map_err(|_| Error::new(StatusCode::REQUEST_TIMEOUT, "timed out reading request body"))?
            .map_err(|error| Error::new(error.status(), error.body_text()))
    }

    fn from_body(body: &[u8]) -> Result<Self> {
        if body.is_empty() {
            return Ok(Self::default());
        }

        let memory = swarm_budget::reserve(decoded_size::estimate(body))
            .map_err(|error| Error::new(StatusCode::TOO_MANY_REQUESTS, error.to_string()))?;
        Ok(Self { _memory: memory, ..Self::parse(body)? })
    }

    /// Parses a JSON object.
    pub fn parse(json: &[u8]) -> Result<Self> {
        Self::new(String::new(), syntax::parse(json)?)
    }

    fn new(json_path: String, value: Value) -> Result<Self> {
        let map: BTreeMap<String, Value> = match value {
            Value::Object(map) => map.into_iter().collect(),
            other => decode(other).map_err(|error| error.within(&json_path))?,
        };
        let values = map.into_iter().map(|(key, value)| (key.to_ascii_lowercase(), value));
        Ok(Fields { json_path, values: values.collect(), _memory: None })
    }

    /// Decodes the whole object.
    pub fn decode<T: DeserializeOwned>(self) -> Result<T> {
        let object = Value::Object(self.values.into_iter().collect());
        Ok(decode(object).map_err(|error| error.within(&self.json_path))?)
    }

    /// Decodes a copy of the whole object, for an object whose fields belong to several types.
    pub fn clone_as<T: DeserializeOwned>(&self) -> Result<T> {
        Self { json_path: self.json_path.clone(), values: self.values.clone(), _memory: None }
            .decode()
    }

    /// Decodes the whole object as a `T` and converts it to the cluster API's type.
    pub fn convert<T: DeserializeOwned + Mirror>(self) -> Result<T::Api> {
        Ok(self.decode::<T>()?.into_api()?)
    }

    /// Removes and decodes the value of `key`. Returns the default value if it is absent or null.
    fn read<T: DeserializeOwned + Default>(&mut self, key: &str) -> Result<T> {
        let value = decode::<Option<T>>(self.take(key));
        Ok(value.map_err(|error| error.within(&self.field_path(key)))?.unwrap_or_default())
    }

    /// Removes and returns the value of `key`, or null if absent.
    pub fn take(&mut self, key: &str) -> Value {
        self.values.remove(&key.to_ascii_lowercase()).unwrap_or_default()
    }

    /// Returns the value of `key` without removing it.
    pub fn peek(&self, key: &str) -> Option<&Value> {
        self.values.get(&key.to_ascii_lowercase())
    }

    /// Returns whether `key` is present and not null.
    pub fn has(&self, key: &str) -> bool {
        self.values.get(&key.to_ascii_lowercase()).is_some_and(|value| !value.is_null())
    }

    /// Returns the full path of `key` for error messages, such as
    /// `TaskTemplate.ContainerSpec.Image`.
    pub fn field_path(&self, key: &str) -> String {
        if self.json_path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.json_path) }
    }

    /// Reads a string. Defaults to empty.
    pub fn string(&mut self, key: &str) -> Result<String> {
        self.read(key)
    }

    /// Reads a boolean. Defaults to `false`.
    pub fn flag(&mut self, key: &str) -> Result<bool> {
        self.read(key)
    }

    /// Reads an object. Defaults to empty.
    pub fn object(&mut self, key: &str) -> Result<Fields> {
        Fields::new(self.field_path(key), self.take(key))
    }

    /// Reads an array of strings. A single string is treated as a one-element array, as in Docker's
    /// `Cmd`.
    pub fn strings(&mut self, key: &str) -> Result<Vec<String>> {
        self.read(key)
    }

    /// Returns an unsupported error if `key` is set to a non-empty value.
    pub fn reject_if_set(&mut self, key: &str) -> Result<()> {
        self.read(key).map(|Unsupported| ())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn fields(value: Value) -> Fields {
        Fields::new(String::new(), value).unwrap()
    }

    #[test]
    fn keys_are_case_insensitive_and_null_is_absent() {
        let mut spec = fields(json!({"name": "web", "LABELS": {"a": "b"}, "Mode": null}));
        assert_eq!(spec.string("Name").unwrap(), "web");
        assert_eq!(spec.take("Labels")["a"], "b");
        assert!(!spec.has("Mode") && spec.object("Mode").unwrap().string("x").unwrap().is_empty());
    }

    #[test]
    fn type_errors_include_field_path() {
        let mut spec = fields(json!({"A": {"B": ["x", 1]}}));
        let message = spec.object("A").unwrap().strings("B").unwrap_err().message;
        assert_eq!(message, "invalid JSON: A.B[1] must be a string, not a number");
        for (value, actual) in [(json!(300), "300"), (json!(1.5), "1.5"), (json!("1"), "a string")]
        {
            let message = fields(json!({"N": value})).read::<u8>("N").unwrap_err().message;
            let expected = "invalid JSON: N must be an integer from 0 to 255, not ";
            assert_eq!(message.strip_prefix(expected), Some(actual), "{message}");
        }
    }

    #[test]
    fn rejects_unsupported_field_when_set() {
        let mut spec = fields(json!({"Runtime": "plugin", "Isolation": ""}));
        assert!(spec.reject_if_set("Isolation").is_ok());
        assert!(spec.reject_if_set("Runtime").unwrap_err().message.starts_with("Runtime is not"));
    }
}
