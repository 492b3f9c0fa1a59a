//! Tests that the error of a failed pull names its cause.

use super::simulated_registry::{Behavior, Endpoint, Response, SimulatedRegistry};
use super::*;
use crate::registry::{Registry, RegistryAccess};

async fn pull_error(registry: &SimulatedRegistry) -> String {
    let (_dir, images) = temp_store().await;
    pull(&images, &registry.name()).await.unwrap_err().to_string()
}

#[tokio::test]
async fn reports_truncated_layer() {
    let truncate_layer: Behavior = |request, response| match request.endpoint {
        Endpoint::Storage if response.body.len() > 10_000 => Response::new(200, [0; 100]),
        _ => response,
    };
    let registry = SimulatedRegistry::start(&[0; 20_000], truncate_layer).await;

    let error = pull_error(&registry).await;
    assert!(error.contains("truncated to 100 of "), "{error}");
}

#[tokio::test]
async fn retries_and_reports_dropped_connections() {
    let drop_connection: Behavior = |request, response| match request.endpoint {
        Endpoint::Manifest => Response { cut_after: 1, ..response },
        _ => response,
    };
    let registry = SimulatedRegistry::start(b"content", drop_connection).await;
    let reference = ImageRef::parse(&registry.name()).unwrap();
    let access = RegistryAccess::default();
    let client = Registry::for_pull(&access, &reference, None, None).await.unwrap();

    let error = client.fetch_manifest(None).await.unwrap_err().to_string();
    let expected = format!("connection to registry {} was interrupted", registry.host());
    assert!(error.contains(&expected), "{error}");
    assert!(registry.manifest_downloads() >= 4);
}

#[tokio::test]
async fn reports_blob_missing_from_storage() {
    let registry = SimulatedRegistry::start(b"content", |request, response| {
        if request.endpoint == Endpoint::Storage { Response::new(404, "") } else { response }
    });

    let error = pull_error(&registry.await).await;
    assert!(error.ends_with("its storage at localhost responded with status 404"), "{error}");
}

#[tokio::test]
async fn reports_blob_missing_from_registry() {
    let registry = SimulatedRegistry::start(b"content", |request, response| {
        if request.endpoint == Endpoint::Blob { Response::new(404, "") } else { response }
    });

    let error = pull_error(&registry.await).await;
    assert!(error.ends_with("a blob of the image is missing"), "{error}");
}

#[tokio::test]
async fn reports_size_limit_with_unit() {
    let registry = SimulatedRegistry::start(b"content", |_, response| response).await;
    let mut manifest = registry.manifest(b"content");
    manifest["layers"][0]["size"] = 10.into();
    registry.tag("1", &registry.add(OCI_MANIFEST, manifest.to_string()));

    let error = pull_error(&registry).await;
    assert!(error.ends_with("exceeds the limit of 10 bytes"), "{error}");
}
