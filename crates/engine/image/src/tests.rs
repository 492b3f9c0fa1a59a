//! Tests for the image store's public API. Unpacking and pulling are tested separately.

mod collection;
pub(super) mod fixture;
mod new_layers;

use std::io::{Cursor, Write};

use tokio::io::AsyncReadExt;

use self::fixture::{RawTar, count_entries, docker_archive, load_image, temp_store};
use super::*;

fn layer(content: &str) -> Vec<u8> {
    RawTar::default().dir("etc/").file("etc/name", content.as_bytes()).finish()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(bytes).unwrap();
    gzip.finish().unwrap()
}

#[tokio::test]
async fn docker_archive_digest_is_deterministic() {
    let (_a, one) = temp_store().await;
    let (_b, two) = temp_store().await;
    let first = load_image(&one, "web:1", &layer("x")).await;
    let second = load_image(&two, "web:1", &layer("x")).await;
    assert_eq!(first, second);
    assert_eq!(first.reference.as_deref(), Some("web:1"));
    for name in ["web:1", "docker.io/library/web:1", &format!("web:1@{}", first.digest)] {
        let image = one.get(name).await.unwrap();
        assert_eq!((&image.digest, &image.id), (&first.digest, &first.id), "{name}");
        assert_eq!(image.config.cmd, ["sh"]);
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn loads_compressed_layers_and_archives() {
    let (_dir, store) = temp_store().await;
    let (low, high) = (layer("low"), RawTar::default().file("etc/.wh.name", b"").finish());
    let high_zstd = zstd::encode_all(&high[..], 0).unwrap();
    let archive = docker_archive("two:1", &[(low.clone(), gzip(&low)), (high, high_zstd)]);
    let mut bzip2 = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast());
    bzip2.write_all(&archive).unwrap();
    let loaded = store.load(Cursor::new(bzip2.finish().unwrap())).await.unwrap();
    assert_eq!(store.load(Cursor::new(gzip(&archive))).await.unwrap(), loaded);
    let image = store.get("two:1").await.unwrap();
    let dirs = store.layer_dirs(&image).await.unwrap();
    assert_eq!(dirs.len(), 2);
    assert_eq!(std::fs::read_to_string(dirs[1].join("etc/name")).unwrap(), "low");
    assert_eq!(dirs, store.layer_dirs(&image).await.unwrap());
}

#[tokio::test]
#[ignore = "needs root"]
async fn concurrent_callers_unpack_layer_once() {
    let (dir, store) = temp_store().await;
    load_image(&store, "web:1", &layer("x")).await;
    let image = store.get("web:1").await.unwrap();
    let callers = (0..8).map(|_| store.layer_dirs(&image));
    let results = futures::future::join_all(callers).await;
    assert!(results.iter().all(|r| r.as_ref().unwrap() == results[0].as_ref().unwrap()));
    assert_eq!(count_entries(&dir.path().join("images/layers")), 1);
    assert_eq!(count_entries(&dir.path().join("images/tmp")), 0);
}

#[tokio::test]
async fn rejects_invalid_archives() {
    let (dir, store) = temp_store().await;
    let archive = docker_archive("bad:1", &[(layer("promised"), layer("delivered"))]);
    let error = store.load(Cursor::new(archive)).await.unwrap_err();
    assert!(matches!(error, ImageError::DigestMismatch { .. }), "{error}");
    assert!(store.list().await.unwrap().is_empty());
    assert_eq!(count_entries(&dir.path().join("images/tmp")), 0);
    assert_eq!(count_entries(&dir.path().join("images/blobs/sha256")), 0);
    let error = store.load(Cursor::new(b"not an archive".repeat(100))).await.unwrap_err();
    assert!(error.to_string().starts_with("invalid image: image archive"), "{error}");
    let error = store.load(Cursor::new(layer("x"))).await.unwrap_err();
    assert!(error.to_string().contains("use import instead of load"), "{error}");
}

#[tokio::test]
async fn rejects_too_many_names_before_reading_config() {
    let (_dir, store) = temp_store().await;
    let names: Vec<String> = (0..2000).map(|number| format!("z{number}:1")).collect();
    // The config is missing, but the name limit is checked first.
    let manifest = serde_json::json!([{ "Config": "config.json", "RepoTags": names }]);
    let archive = RawTar::default().file("manifest.json", manifest.to_string().as_bytes());
    let error = store.load(Cursor::new(archive.finish())).await.unwrap_err().to_string();
    assert!(error.contains("the number of tags in the archive"), "{error}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn restart_keeps_images_and_removes_temp_files() {
    let (dir, store) = temp_store().await;
    load_image(&store, "web:1", &layer("x")).await;
    store.tag("web:1", "registry.example/team/web:stable").await.unwrap();
    let root = dir.path().join("images");
    std::fs::create_dir_all(root.join("tmp/half/diff")).unwrap();
    drop(store);
    let reopened = ImageStore::open(root.clone(), RegistryAccess::default()).await.unwrap();
    assert_eq!(count_entries(&root.join("tmp")), 0);
    let list = reopened.list().await.unwrap();
    assert_eq!(list[0].repo_tags, ["registry.example/team/web:stable", "web:1"]);
    let image = reopened.get(&list[0].id[7..15]).await.unwrap();
    assert_eq!(reopened.layer_dirs(&image).await.unwrap().len(), 1);
}

#[tokio::test]
#[ignore = "needs root"]
async fn images_survive_power_loss_at_any_write() {
    let (dir, store) = temp_store().await;
    let copies = tempfile::tempdir().unwrap();
    let digest = load_image(&store, "web:1", &layer("x")).await.digest;
    let recorder = swarm_disk::PowerLossRecorder::start(dir.path(), copies.path());
    load_image(&store, "web:2", &layer("y")).await;
    store.tag("web:1", "web:3").await.unwrap();
    store.remove("web:2", Force::No, [].into()).await.unwrap();
    let copies = recorder.finish().unwrap();
    assert!(copies.len() >= 12, "{copies:?}");
    for copy in copies {
        let root = copy.join("images");
        let store = ImageStore::open(root, RegistryAccess::default()).await.unwrap();
        assert_eq!(store.get("web:1").await.unwrap().digest, digest);
        for image in store.list().await.unwrap() {
            store.layer_dirs(&store.get(&image.digest).await.unwrap()).await.unwrap();
        }
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn lost_catalog_preserves_image_content() {
    let corruptions: [fn(&Path); 3] = [
        |file| std::fs::write(file, "").unwrap(),
        |file| std::fs::write(file, r#"{"images": [{"dig"#).unwrap(),
        |file| std::fs::remove_file(file).unwrap(),
    ];
    for corrupt in corruptions {
        let (dir, store) = temp_store().await;
        let digest = load_image(&store, "web:1", &layer("x")).await.digest;
        store.layer_dirs(&store.get("web:1").await.unwrap()).await.unwrap();
        drop(store);
        let root = dir.path().join("images");
        corrupt(&root.join("images.json"));
        let reopened = ImageStore::open(root.clone(), RegistryAccess::default()).await.unwrap();
        assert!(matches!(reopened.get("web:1").await, Err(ImageError::NotFound(_))));
        reopened.tag(&digest, "web:1").await.unwrap();
        assert_eq!(reopened.get("web:1").await.unwrap().digest, digest);
        assert_eq!(count_entries(&root.join("layers")), 1);
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn import_applies_config_changes() {
    let (_dir, store) = temp_store().await;
    let new = |name| {
        let mut new = NewImage::named(name);
        new.config.user = "7:8".to_owned();
        ["80", "53/udp"].iter().try_for_each(|port| new.config.expose(port)).unwrap();
        new
    };
    let tar = gzip(&layer("x"));
    let image = store.import(Cursor::new(tar.clone()), new("my/rootfs")).await.unwrap();
    assert_eq!(image.repo_tags, ["my/rootfs:latest"]);
    assert_eq!(image.config.user, "7:8");
    assert_eq!(image.config.exposed_ports.keys().collect::<Vec<_>>(), ["53/udp", "80/tcp"]);
    let second = store.import(Cursor::new(tar), new("other")).await.unwrap();
    assert_eq!(second.digest, image.digest);
    let mut bzip2 = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast());
    bzip2.write_all(&layer("x")).unwrap();
    let plain = store.import(Cursor::new(bzip2.finish().unwrap()), new("plain")).await.unwrap();
    assert_eq!(plain.layers[0].diff_id, plain.layers[0].digest);
}

#[tokio::test]
async fn failed_import_keeps_existing_tag_and_blobs() {
    let (dir, store) = temp_store().await;
    let good = load_image(&store, "web:1", &layer("x")).await;
    let blobs = count_entries(&dir.path().join("images/blobs/sha256"));
    let malicious = RawTar::default().file("../evil", b"x").finish();
    let error = store.import(Cursor::new(malicious), NewImage::named("web:1")).await;
    assert!(matches!(error.unwrap_err(), ImageError::UnsafeEntry { .. }));
    assert_eq!(store.get("web:1").await.unwrap().digest, good.digest);
    assert_eq!(count_entries(&dir.path().join("images/blobs/sha256")), blobs);
}

#[tokio::test]
#[ignore = "needs root"]
async fn transfers_image_between_stores_by_digest() {
    let (_a, source) = temp_store().await;
    let (_b, target) = temp_store().await;
    let digest = load_image(&source, "web:1", &layer("x")).await.digest;
    let name = format!("web:1@{digest}");
    let error = target.commit(&name, &digest, None).await.unwrap_err().to_string();
    assert_eq!(error, format!("image web@{digest} is incomplete: blob {digest} is missing"));

    let copy = async |digest: &str| {
        let (file, size) = source.open_blob(digest).await.unwrap();
        let reader = tokio::fs::File::from_std(file).take(size);
        target.put_blob(digest, reader).await.unwrap();
    };
    copy(&digest).await;
    let needed = target.required_documents(&digest).await.unwrap();
    let missing = target.commit(&name, &digest, None).await.unwrap_err();
    assert!(missing.to_string().contains(&needed[0].0), "{missing}");
    for (blob, _) in &needed {
        copy(blob).await;
    }
    for layer in target.required_layers(&digest).await.unwrap() {
        copy(&layer.digest).await;
    }
    let image = target.commit(&name, &digest, None).await.unwrap();
    assert!(image.repo_tags.is_empty(), "a reference with a digest should not create a tag");
    assert_eq!(image, target.get(&name).await.unwrap());
    target.layer_dirs(&image).await.unwrap();
}

#[tokio::test]
#[ignore = "needs root"]
async fn layer_that_was_not_synced_is_restored_for_existing_containers() {
    let (dir, store) = temp_store().await;
    load_image(&store, "web:1", &RawTar::default().file("a", b"content").finish()).await;
    let image = store.get("web:1").await.unwrap();
    let layer_dir = store.inner.layers.path(&image.layers[0].chain_id).unwrap();

    // The state after a power loss: the marker is from an earlier boot, and the file is empty.
    std::fs::create_dir_all(&layer_dir).unwrap();
    std::fs::write(layer_dir.with_file_name("unsynced"), "another boot").unwrap();
    std::fs::write(layer_dir.join("a"), "").unwrap();

    ImageStore::open(dir.path().join("images"), RegistryAccess::default()).await.unwrap();
    assert_eq!(std::fs::read(layer_dir.join("a")).unwrap(), b"content");
}

#[tokio::test]
async fn discards_blob_with_digest_mismatch() {
    let (dir, store) = temp_store().await;
    let expected = digest::from_bytes(b"wanted");
    let error = store.put_blob(&expected, &b"other"[..]).await.unwrap_err();
    assert!(matches!(error, ImageError::DigestMismatch { .. }), "{error}");
    assert!(!store.has_blob(&expected).await && !store.has_blob("sha256:../../x").await);
    assert_eq!(count_entries(&dir.path().join("images/tmp")), 0);
}

#[tokio::test]
#[ignore = "needs root"]
async fn remove_keeps_shared_and_in_use_content() {
    let (dir, store) = temp_store().await;
    let one = load_image(&store, "one:1", &layer("x")).await;
    store.tag("one:1", "alias:1").await.unwrap();
    let shared = RawTar::default().file("b", b"").finish();
    let both = [(layer("x"), layer("x")), (shared.clone(), shared)];
    store.load(Cursor::new(docker_archive("two:1", &both))).await.unwrap();
    let two = store.get("two:1").await.unwrap();
    for name in ["one:1", "two:1"] {
        store.layer_dirs(&store.get(name).await.unwrap()).await.unwrap();
    }

    let error = store.remove(&one.id, Force::No, [].into()).await.unwrap_err();
    assert!(error.to_string().contains("multiple repositories"), "{error}");
    let removed = store.remove("alias:1", Force::No, [].into()).await.unwrap();
    assert_eq!(removed, [Removed::Untagged("alias:1".into())]);
    let user = crate::ImageUser { container_id: "c1".into(), is_running: true };
    let used = std::collections::HashMap::from([(one.id.clone(), user)]);
    let error = store.remove("one:1", Force::No, used.clone()).await.unwrap_err();
    assert!(error.to_string().contains("container c1 is using"), "{error}");
    store.remove("one:1", Force::Yes, used).await.unwrap();
    assert!(
        store.get(&one.id).await.is_ok(),
        "content should be retained while the image is in use"
    );
    let removed = store.remove(&one.id, Force::No, [].into()).await.unwrap();
    assert_eq!(removed, [Removed::Deleted(one.id.clone())]);

    assert_eq!(store.layer_dirs(&two).await.unwrap().len(), 2);
    let (blobs, layers) =
        (dir.path().join("images/blobs/sha256"), dir.path().join("images/layers"));
    assert_eq!((count_entries(&blobs), count_entries(&layers)), (4, 2));
    store.remove("two:1", Force::No, [].into()).await.unwrap();
    assert_eq!((count_entries(&blobs), count_entries(&layers)), (0, 0));
}

#[tokio::test]
async fn save_and_load_preserve_digest() {
    let (_a, source) = temp_store().await;
    let (_b, target) = temp_store().await;
    let original = load_image(&source, "web:1", &layer("x")).await;
    let archive = source.save(&["web:1".into()], Vec::new()).await.unwrap();
    assert_eq!(archive, source.save(&["web:1".into()], Vec::new()).await.unwrap());
    assert_eq!(target.load(Cursor::new(archive)).await.unwrap(), [original]);
}
