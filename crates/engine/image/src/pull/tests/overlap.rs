//! Tests for layers that are unpacked while they are downloaded.

use std::path::PathBuf;

use serde_json::json;

use super::simulated_registry::{Endpoint, Request, Response, SimulatedRegistry};
use super::*;
use crate::Layer;
use crate::tests::fixture::{SmallStore, wait_until};

/// Size of each file of the layers. Larger than the read buffers.
const FILE_SIZE: usize = 1 << 20;

/// Returns a layer with the files `first` and `second`.
fn two_files() -> Vec<u8> {
    let content = random_bytes(FILE_SIZE);
    RawTar::default().file("first", &content).file("second", &content).finish()
}

/// Replaces the tag `1` with an image of these uncompressed layers.
fn publish(registry: &SimulatedRegistry, layers: &[Vec<u8>], diff_ids: &[String]) {
    let layers: Vec<_> = layers.iter().map(|layer| registry.add("", layer.clone())).collect();
    let config = json!({"rootfs": {"type": "layers", "diff_ids": diff_ids}});
    let config = registry.add(OCI_CONFIG, config.to_string());
    let manifest = json!({"schemaVersion": 2, "config": config, "layers": layers});
    registry.tag("1", &registry.add(OCI_MANIFEST, manifest.to_string()));
}

fn is_large_blob(request: &Request, response: &Response) -> bool {
    request.endpoint == Endpoint::Storage && response.body.len() > FILE_SIZE
}

/// Sends three quarters of a large layer, and asks to retry every request for the rest.
fn withhold_the_end(request: &Request, response: Response) -> Response {
    if request.endpoint == Endpoint::Storage && !request.header("range").is_empty() {
        return Response::new(503, "");
    }
    if is_large_blob(request, &response) {
        return Response { cut_after: FILE_SIZE * 3 / 2, ..response };
    }
    response
}

/// Returns the paths of the file `name` in the layers below the directory `dir` of a store.
fn find_in_layers(root: &Path, dir: &str, name: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(root.join("images").join(dir)).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path().join("diff").join(name));
    paths.filter(|path| path.exists()).collect()
}

/// Returns the number of layers and staging directories of a store.
fn count_unpacked(root: &Path) -> usize {
    count_entries(&root.join("images/layers")) + count_entries(&root.join("images/tmp"))
}

fn spawn_pull(images: &ImageStore, name: String) -> tokio::task::JoinHandle<crate::Result<Image>> {
    let images = images.clone();
    tokio::spawn(async move { pull(&images, &name).await })
}

#[tokio::test]
#[ignore = "needs root"]
async fn layer_is_unpacked_during_its_download_and_usable_only_after_it() {
    let registry = SimulatedRegistry::start(b"", withhold_the_end).await;
    publish(&registry, &[two_files()], &[from_bytes(&two_files())]);
    let (dir, images) = temp_store().await;
    let pulling = spawn_pull(&images, registry.name());

    let staged = || find_in_layers(dir.path(), "tmp", "second");
    wait_until("the second file is being unpacked", || !staged().is_empty()).await;
    assert_eq!(count_entries(&dir.path().join("images/layers")), 0);
    images.get(&registry.name()).await.unwrap_err();

    // The marker shows that this directory becomes the layer, although the download was resumed.
    std::fs::write(staged()[0].with_file_name("marker"), "").unwrap();
    registry.set_behavior(|_, response| response);
    let image = pulling.await.unwrap().unwrap();
    let layer = images.layer_dirs(&image).await.unwrap().remove(0);
    assert!(layer.join("marker").exists());
    assert!(std::fs::read(layer.join("second")).unwrap() == random_bytes(FILE_SIZE));
}

#[tokio::test]
#[ignore = "needs root"]
async fn canceled_pull_leaves_no_layer_and_is_resumed() {
    let registry = SimulatedRegistry::start(b"", withhold_the_end).await;
    let layers = [RawTar::default().file("base", b"1").finish(), two_files()];
    publish(&registry, &layers, &[from_bytes(&layers[0]), from_bytes(&layers[1])]);
    let (dir, images) = temp_store().await;
    let pulling = spawn_pull(&images, registry.name());

    wait_until("one layer is complete and the other has started", || {
        !find_in_layers(dir.path(), "layers", "base").is_empty()
            && !find_in_layers(dir.path(), "tmp", "second").is_empty()
    })
    .await;
    pulling.abort();
    wait_until("both layers are removed", || count_unpacked(dir.path()) == 0).await;

    registry.set_behavior(|request, response| {
        if is_large_blob(request, &response) { Response::new(404, "") } else { response }
    });
    pull(&images, &registry.name()).await.expect("only the rest should be requested");
}

#[tokio::test]
#[ignore = "needs root"]
async fn corrupt_layer_is_a_digest_mismatch_and_leaves_nothing() {
    let base = RawTar::default().file("base", b"1").finish();
    let layers = [base.clone(), two_files()];
    let diff_ids = [from_bytes(&base), from_bytes(&two_files())];

    let corrupt_header = SimulatedRegistry::start(b"", |request, mut response| {
        if is_large_blob(request, &response) {
            response.body[0] ^= 1;
        }
        response
    })
    .await;
    publish(&corrupt_header, &layers, &diff_ids);

    // The archive that is sent is valid and has the diff ID, but is not the blob.
    let forged = SimulatedRegistry::start(b"", |request, response| {
        if is_large_blob(request, &response) { Response::new(200, two_files()) } else { response }
    })
    .await;
    publish(&forged, &[base, vec![7; two_files().len()]], &diff_ids);

    let wrong_diff_id = SimulatedRegistry::start(b"", |_, response| response).await;
    publish(&wrong_diff_id, &layers, &[diff_ids[0].clone(), from_bytes(b"other")]);

    for registry in [corrupt_header, forged, wrong_diff_id] {
        let (dir, images) = temp_store().await;
        let error = pull(&images, &registry.name()).await.unwrap_err();

        assert!(matches!(error, ImageError::DigestMismatch { .. }), "{error}");
        assert_eq!(count_unpacked(dir.path()), 0, "{error}");
        assert_eq!(count_entries(&dir.path().join("images/blobs/sha256")), 0, "{error}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn blob_that_expands_too_much_is_unpacked_only_after_verification() {
    let archive = RawTar::default().file("zeros", &vec![0; FILE_SIZE]).finish();
    let blob = zstd::encode_all(&archive[..], 1).unwrap();
    let diff_id = from_bytes(&archive);
    let size = blob.len() as u64;
    let layers = [Layer { digest: from_bytes(&blob), size, chain_id: diff_id.clone(), diff_id }];
    let digest = &layers[0].digest;

    let (dir, images) = temp_store().await;
    let unpacker = images.create_unpacker(&layers).await;
    let stream = unpacker.start(digest).await;
    images.put_layer(digest, std::io::Cursor::new(blob), &stream).await.unwrap();
    unpacker.finish(digest, stream).await.unwrap();

    // Only a layer that was unpacked from its stream is recorded as verified.
    assert!(images.inner.verified_layers().is_empty());
    assert_eq!(find_in_layers(dir.path(), "layers", "zeros").len(), 1);
}

#[tokio::test]
#[ignore = "needs root"]
async fn failed_pull_keeps_the_layer_of_a_concurrent_pull() {
    let base = RawTar::default().file("base", b"1").finish();
    let layers = [base.clone(), two_files()];
    let slow = SimulatedRegistry::start(b"", withhold_the_end).await;
    publish(&slow, &layers, &[from_bytes(&base), from_bytes(&two_files())]);
    let invalid = SimulatedRegistry::start(b"", |_, response| response).await;
    let escaping = RawTar::default().file("../evil", b"x").finish();
    let diff_ids = [from_bytes(&base), from_bytes(&escaping)];
    publish(&invalid, &[base, escaping], &diff_ids);

    let (dir, images) = temp_store().await;
    let pulling = spawn_pull(&images, slow.name());
    let has_base = || !find_in_layers(dir.path(), "layers", "base").is_empty();
    wait_until("the shared layer is unpacked", has_base).await;

    let error = pull(&images, &invalid.name()).await.unwrap_err();
    assert!(matches!(error, ImageError::UnsafeEntry { .. }), "{error}");
    assert!(has_base());

    slow.set_behavior(|_, response| response);
    pulling.await.unwrap().unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn pull_that_fills_the_disk_fails_and_leaves_no_layer() {
    let base = RawTar::default().file("base", b"1").finish();
    let content = vec![0; 12 << 20];
    let large = RawTar::default().file("first", &content).file("second", &content).finish();
    let diff_ids = [from_bytes(&base), from_bytes(&large)];
    let store = SmallStore::new(16).await;

    // The manifest reveals the size of the first blob, and only unpacking that of the second.
    for blob in [large.clone(), zstd::encode_all(&large[..], 1).unwrap()] {
        let registry = SimulatedRegistry::start(b"", |_, response| response).await;
        publish(&registry, &[base.clone(), blob], &diff_ids);
        let error = pull(&store.images, &registry.name()).await.unwrap_err();

        assert!(matches!(error, ImageError::InsufficientSpace(_)), "{error}");
        store.images.get(&registry.name()).await.unwrap_err();
        wait_until("the layers are removed", || count_unpacked(store.dir.path()) == 0).await;
    }
}
