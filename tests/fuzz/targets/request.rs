//! Fuzzes Docker API request parsing: service specs, container specs, filters and credentials.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE;
use http::{HeaderMap, HeaderValue};
use serde_json::json;
use swarm_docker_api::parsers::{Fields, for_all_registries, for_image, parse_container};
use swarm_docker_types::spec::ServiceSpec;
use swarm_docker_types::wire::Mirror;
use swarm_spec::filter::FilterSet;

/// Checks one input, and panics on a violation.
pub fn check(body: &[u8]) {
    if let Ok(parsed) = Fields::parse(body).and_then(Fields::convert::<ServiceSpec>) {
        // Clients send inspected specs back in updates, so specs must round-trip.
        let json = json!(ServiceSpec::from_api(&parsed)).to_string();
        let reparsed = Fields::parse(json.as_bytes()).and_then(Fields::convert::<ServiceSpec>);
        let reparsed = reparsed.expect("serialized spec should parse");
        assert_eq!(json!(ServiceSpec::from_api(&reparsed)).to_string(), json);
    }

    let _ = Fields::parse(body).and_then(|body| parse_container("name", body));
    let text = std::str::from_utf8(body).unwrap_or_default();
    if let Ok(filters) = FilterSet::from_json(text, &["id", "label", "label!", "name", "until"]) {
        let _ = (
            filters.until(),
            filters.to_object_filters(),
            filters.patterns("name").map(|names| names.matches("shop_web")),
        );
        let _ = filters.match_prune_labels(None);
    }

    if let Ok(header) = HeaderValue::from_str(&URL_SAFE.encode(body)) {
        let mut headers = HeaderMap::new();
        headers.insert("x-registry-auth", header.clone());
        headers.insert("x-registry-config", header);
        let _ = (for_image(&headers, "a"), for_all_registries(&headers));
    }
}
