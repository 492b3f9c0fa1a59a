//! Secret JSON. The secret data is never included.

use serde_json::Value;
use swarm_api::Secret;

use crate::{ObjectBuilder, map_to_json, object_header, templating};

/// Converts a secret to the `secret inspect` format.
pub fn secret(secret: &Secret) -> Value {
    let spec = secret.spec.clone().unwrap_or_default();
    let annotations = spec.annotations.unwrap_or_default();
    let spec = ObjectBuilder::default()
        .set("Name", annotations.name)
        .set("Labels", map_to_json(&annotations.labels))
        .set_non_empty("Templating", templating(&spec.template_driver))
        .build();
    object_header(&secret.id, secret.meta.as_ref()).set("Spec", spec).build()
}
