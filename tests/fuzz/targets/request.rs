//! Any body of a request to Docker's API is a service, a container, filters or credentials, or is refused.
#![no_main]

use axum::http::{HeaderMap, HeaderValue};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE;
use libfuzzer_sys::fuzz_target;
use swarm_docker_types::spec;

/// Only this part of the API, which has many dependencies.
#[path = "../../../crates/docker-api/src"]
#[allow(dead_code, unused_imports, reason = "the API uses the rest")]
mod api {
    pub mod container_spec;
    pub mod error;
    pub mod fields;
    pub mod query;
    pub mod registry_auth;
    pub mod service_spec;
}

// They know each other by these names.
use api::{container_spec, error, fields, query, registry_auth, service_spec};
use fields::Fields;
use query::Filters;

fuzz_target!(|body: &[u8]| {
    let read = || Fields::parse(body);
    if let Ok(read) = read().and_then(service_spec::read) {
        // Clients send back what they were shown.
        let json = spec::service(&read).to_string();
        let reparsed = Fields::parse(json.as_bytes()).and_then(service_spec::read);
        let reparsed = reparsed.expect("what is shown can be read");
        assert_eq!(spec::service(&reparsed).to_string(), json);
    }
    let _ = read().and_then(|body| container_spec::read("name", body));
    let text = std::str::from_utf8(body).unwrap_or_default();
    if let Ok(filters) = Filters::parse(text) {
        let _ = (
            filters.until(),
            filters.of_objects(),
            filters.patterns("name").map(|names| names.matches("shop_web")),
        );
        let _ = filters.match_prune_labels(None);
    }
    if let Ok(header) = HeaderValue::from_str(&URL_SAFE.encode(body)) {
        let mut headers = HeaderMap::new();
        headers.insert("x-registry-auth", header.clone());
        headers.insert("x-registry-config", header);
        let _ = (registry_auth::of(&headers, "a"), registry_auth::all(&headers));
    }
});
