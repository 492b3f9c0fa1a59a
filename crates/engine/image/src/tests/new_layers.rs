//! Layers that a build writes, and the remains of its failures.

use std::io::{self, Write};
use std::path::Path;
use std::sync::mpsc;

use super::fixture::{RawTar, SmallStore, count_entries, temp_store, wait_until};
use crate::digest::from_bytes;
use crate::{ImageStore, Layer};

/// Returns a layer with the files `first` and `second`, each of which has `size` bytes.
fn two_files(size: usize) -> Vec<u8> {
    let content = vec![7; size];
    RawTar::default().file("first", &content).file("second", &content).finish()
}

async fn add(images: &ImageStore, archive: Vec<u8>) -> crate::Result<Option<Layer>> {
    let lease = images.create_lease();
    images.add_unpacked_layer(&[], &lease, move |mut output| output.write_all(&archive)).await
}

/// Returns the number of blobs, layers and temporary files of a store.
fn count_content(root: &Path) -> usize {
    let dirs = ["images/blobs/sha256", "images/layers", "images/tmp"];
    dirs.iter().map(|dir| count_entries(&root.join(dir))).sum()
}

#[tokio::test]
#[ignore = "needs root"]
async fn complete_layer_is_stored_and_unpacked() {
    let (_dir, images) = temp_store().await;
    let archive = two_files(1 << 20);
    let layer = add(&images, archive.clone()).await.unwrap().unwrap();

    assert_eq!(layer.diff_id, from_bytes(&archive));
    assert!(images.has_blob(&layer.digest).await);
    let files = images.inner.layers.path(&layer.chain_id).unwrap();
    assert_eq!(files.join("second").metadata().unwrap().len(), 1 << 20);
    assert!(add(&images, RawTar::default().finish()).await.unwrap().is_none());
}

#[tokio::test]
#[ignore = "needs root"]
async fn failed_or_truncated_layer_leaves_nothing() {
    let (dir, images) = temp_store().await;
    let lease = images.create_lease();

    // The archive is valid, so only the error of its writer shows that files are missing.
    let failing = images.add_unpacked_layer(&[], &lease, |mut output| {
        output.write_all(&two_files(1 << 20))?;
        Err(io::Error::other("the source is unreadable"))
    });
    let error = failing.await.unwrap_err();
    assert!(error.to_string().contains("the source is unreadable"), "{error}");
    assert_eq!(count_content(dir.path()), 0);

    let truncated = two_files(1 << 20)[..3 << 19].to_vec();
    let error = add(&images, truncated).await.unwrap_err();
    assert!(error.to_string().contains("layer archive"), "{error}");
    assert_eq!(count_content(dir.path()), 0);
}

#[tokio::test]
#[ignore = "needs root"]
async fn canceled_layer_leaves_nothing() {
    let (dir, images) = temp_store().await;
    let (resume, paused) = mpsc::channel::<()>();
    let write = move |mut output: io::PipeWriter| {
        let archive = two_files(1 << 20);
        let (start, end) = archive.split_at(3 << 19);
        output.write_all(start)?;
        let _ = paused.recv();
        output.write_all(end)
    };
    let building =
        tokio::spawn(
            async move { images.add_unpacked_layer(&[], &images.create_lease(), write).await },
        );

    wait_until("the layer is being unpacked", || {
        let mut staged = std::fs::read_dir(dir.path().join("images/tmp")).unwrap();
        staged.any(|entry| entry.unwrap().path().join("diff/second").exists())
    })
    .await;
    building.abort();
    building.await.unwrap_err();
    drop(resume);

    wait_until("the layer is removed", || count_content(dir.path()) == 0).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn layer_that_does_not_fit_leaves_nothing() {
    let store = SmallStore::new(32).await;

    // The first archive is too large. The second fits, but not together with its files.
    for file_size in [20 << 20, 10 << 20] {
        let error = add(&store.images, two_files(file_size)).await.unwrap_err();
        assert!(error.to_string().contains("space"), "{error}");
        assert_eq!(count_content(store.dir.path()), 0);
    }
    add(&store.images, two_files(1 << 20)).await.unwrap();
}
