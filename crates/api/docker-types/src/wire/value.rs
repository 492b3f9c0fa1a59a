//! Field types whose JSON form differs from their form in the cluster API.

use std::fmt;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::de::{Error, Unexpected};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use swarm_api::time::to_proto;

use super::Mirror;
use super::decode::Result;
use crate::is_zero;

/// A Docker field that this daemon does not implement. Decoding fails unless the value is empty.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unsupported;

/// Like [`Unsupported`], for a field that has an effect even if it is empty. Decoding always fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Never {}

/// A duration in nanoseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Nanos(pub u64);

impl Mirror for Nanos {
    type Api = prost_types::Duration;

    fn from_api(api: &Self::Api) -> Self {
        let nanos = api.seconds.saturating_mul(1_000_000_000).saturating_add(api.nanos.into());
        Self(nanos.try_into().unwrap_or_default())
    }

    fn into_api(self) -> Result<Self::Api> {
        Ok(to_proto(Duration::from_nanos(self.0)))
    }
}

/// A value for which zero means unset, like a non-pointer field in Go.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ZeroIsUnset<T>(pub T);

impl<T: Mirror + Default + PartialEq> Mirror for ZeroIsUnset<T> {
    type Api = Option<T::Api>;

    fn from_api(api: &Self::Api) -> Self {
        Self(api.as_ref().map(T::from_api).unwrap_or_default())
    }

    fn into_api(self) -> Result<Self::Api> {
        if is_zero(&self.0) {
            return Ok(None);
        }
        self.0.into_api().map(Some)
    }
}

/// A field that Docker does not have. Docker clients drop such fields when they update an object,
/// so an absent field keeps its stored value, whereas an explicit zero value clears it. Responses
/// omit zero values.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Extension<T>(pub Option<T>);

impl<T: Default + PartialEq> Extension<T> {
    /// Creates the field for a response.
    pub fn new(value: T) -> Self {
        Self((!is_zero(&value)).then_some(value))
    }

    /// Uses the `stored` value if the field is absent.
    pub fn inherit(&mut self, stored: Self) {
        self.0 = self.0.take().or(stored.0);
    }
}

impl<T: Mirror + Default + PartialEq> Mirror for Extension<T> {
    type Api = T::Api;

    fn from_api(api: &T::Api) -> Self {
        Self::new(T::from_api(api))
    }

    fn into_api(self) -> Result<T::Api> {
        self.0.unwrap_or_default().into_api()
    }
}

/// An object that is serialized as `{}` if it is absent.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct OrEmpty<T> {
    #[serde(flatten)]
    pub object: Option<T>,
}

/// Bytes in standard base64, as in Go's JSON encoding. The `Debug` output omits them, because they
/// may be secret.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Base64(pub Vec<u8>);

impl fmt::Debug for Base64 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl Serialize for Base64 {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Base64 {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        if let Ok(bytes) = STANDARD.decode(&text) {
            return Ok(Self(bytes));
        }

        let offset = text
            .bytes()
            .position(|byte| !byte.is_ascii_alphanumeric() && !b"+/=".contains(&byte))
            .unwrap_or(text.len());
        let actual = format!("illegal base64 data at input byte {offset}");
        Err(D::Error::invalid_value(Unexpected::Other(&actual), &"valid base64"))
    }
}

/// A key or token. The `Debug` output omits it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Sensitive(pub String);

impl fmt::Debug for Sensitive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<redacted>")
    }
}

impl Mirror for Sensitive {
    type Api = String;

    fn from_api(api: &String) -> Self {
        Self(api.clone())
    }

    fn into_api(self) -> Result<String> {
        Ok(self.0)
    }
}
