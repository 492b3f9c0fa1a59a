//! Volume JSON.

use std::collections::BTreeMap;

use serde_json::Value;
use swarm_api::Volume;

use crate::time::rfc3339_or_zero;
use crate::{ObjectBuilder, map_to_json};

/// Converts a map, or returns null if it is empty, matching Docker's volume output.
fn map_or_null(values: &BTreeMap<String, String>) -> Value {
    if values.is_empty() { Value::Null } else { map_to_json(values) }
}

/// Label that Docker uses to mark anonymous volumes.
pub const ANONYMOUS_LABEL: &str = "com.docker.volume.anonymous";

/// Converts a volume to the `volume inspect` format.
pub fn volume(volume: &Volume) -> Value {
    let mut labels = volume.labels.clone();
    if volume.anonymous {
        labels.insert(ANONYMOUS_LABEL.into(), String::new());
    }
    ObjectBuilder::default()
        .set("CreatedAt", rfc3339_or_zero(volume.created_at.as_ref()))
        .set("Driver", volume.driver.as_str())
        .set("Labels", map_or_null(&labels))
        .set("Mountpoint", volume.mountpoint.as_str())
        .set("Name", volume.name.as_str())
        .set("Options", map_or_null(&volume.options))
        .set("Scope", "local")
        .build()
}
