//! Config JSON. The data is base64-encoded, matching Docker.

use serde_json::Value;
use swarm_api::Config;

use crate::{ObjectBuilder, base64, map_to_json, object_header, templating};

/// Converts a config to the `config inspect` format.
pub fn config(config: &Config) -> Value {
    let spec = config.spec.clone().unwrap_or_default();
    let annotations = spec.annotations.unwrap_or_default();
    let spec = ObjectBuilder::default()
        .set("Name", annotations.name)
        .set("Labels", map_to_json(&annotations.labels))
        .set("Data", base64(&spec.data))
        .set_non_empty("Templating", templating(&spec.template_driver))
        .build();
    object_header(&config.id, config.meta.as_ref()).set("Spec", spec).build()
}
