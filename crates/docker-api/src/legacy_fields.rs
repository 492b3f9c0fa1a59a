//! Removes the fields that API 1.52 has dropped from the inspection of containers and images.
//!
//! The responses are edited as text, because `docker inspect` shows the fields in the order in which
//! they arrive, and a container can have a hundred thousand ports.

use std::fmt;

use axum::response::{IntoResponse, Json, Response};
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::{RawValue, to_raw_value};

use crate::version::{DOCKER_29, Version};

/// The fields of `NetworkSettings` that remain. The others repeat those of the default bridge.
const NETWORK_SETTINGS: [&str; 4] = ["SandboxID", "SandboxKey", "Ports", "Networks"];
/// Fields of an image that are omitted if they are empty.
const OPTIONAL_IMAGE_FIELDS: [&str; 4] = ["Parent", "Comment", "DockerVersion", "Author"];

/// Responds with the inspection of a container, in the form of `version`.
pub fn container(response: &impl Serialize, version: Version) -> Response {
    respond(response, version, |container| {
        container.retain_in("NetworkSettings", |name, _| NETWORK_SETTINGS.contains(&name))?;
        container.retain_in("Config", |name, value| match name {
            "MacAddress" => false,
            "OnBuild" => !is_empty(value),
            _ => true,
        })
    })
}

/// Responds with the inspection of an image, in the form of `version`.
pub fn image(response: &impl Serialize, version: Version) -> Response {
    respond(response, version, |image| {
        image.retain(|name, value| !OPTIONAL_IMAGE_FIELDS.contains(&name) || !is_empty(value));
        image.retain_in("Config", |_, value| !is_empty(value))
    })
}

fn respond(
    response: &impl Serialize,
    version: Version,
    remove: impl FnOnce(&mut Object) -> serde_json::Result<()>,
) -> Response {
    if version < DOCKER_29 {
        return Json(response).into_response();
    }

    let edit = || -> serde_json::Result<Object> {
        let mut object: Object = serde_json::from_str(&serde_json::to_string(response)?)?;
        remove(&mut object)?;
        Ok(object)
    };
    match edit() {
        Ok(object) => Json(object).into_response(),
        // The response is not an object, so it has no such fields.
        Err(_) => Json(response).into_response(),
    }
}

fn is_empty(value: &RawValue) -> bool {
    matches!(value.get(), "null" | "\"\"" | "[]" | "{}")
}

/// The members of a JSON object, in order and unparsed.
struct Object(Vec<(String, Box<RawValue>)>);

impl Object {
    fn retain(&mut self, keep: impl Fn(&str, &RawValue) -> bool) {
        self.0.retain(|(name, value)| keep(name, value));
    }

    /// Applies [`Self::retain`] to the object in the member `name`.
    fn retain_in(
        &mut self,
        name: &str,
        keep: impl Fn(&str, &RawValue) -> bool,
    ) -> serde_json::Result<()> {
        if let Some((_, value)) = self.0.iter_mut().find(|(key, _)| key == name) {
            let mut nested: Self = serde_json::from_str(value.get())?;
            nested.retain(keep);
            *value = to_raw_value(&nested)?;
        }
        Ok(())
    }
}

impl Serialize for Object {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

impl<'de> Deserialize<'de> for Object {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Object {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut access: A) -> Result<Self, A::Error> {
        while let Some(member) = access.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}
