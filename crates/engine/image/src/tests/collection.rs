//! Tests of what the garbage collector counts, keeps and removes.

use std::collections::HashSet;
use std::io::Write;

use super::fixture::{RawTar, count_entries, temp_store};
use crate::{
    CachedStep, History, Image, ImageStore, Layer, NewImage, RegistryAccess, STEP_COMMENT_PREFIX,
};

const FILE_SIZE: u64 = 100_000;

async fn add_layer(store: &ImageStore, parents: &[Layer], byte: u8) -> Vec<Layer> {
    let archive = RawTar::default().file("data", &vec![byte; FILE_SIZE as usize]).finish();
    let lease = store.create_lease();
    let layer = store.add_unpacked_layer(parents, &lease, move |mut out| out.write_all(&archive));
    let layer = layer.await.unwrap();
    parents.iter().cloned().chain(layer).collect()
}

async fn build(store: &ImageStore, tag: &str, byte: u8) -> Image {
    let layers = add_layer(store, &[], byte).await;
    let step = History { comment: format!("{STEP_COMMENT_PREFIX}key"), ..History::default() };
    store.assemble(NewImage::named(tag), layers, vec![step]).await.unwrap()
}

fn step(key: &str, layers: Vec<Layer>) -> CachedStep {
    CachedStep { key: key.into(), layers, has_layer: true, ..CachedStep::default() }
}

#[tokio::test]
#[ignore = "needs root"]
async fn cache_counts_both_forms_of_every_layer_that_it_holds() {
    let (_dir, store) = temp_store().await;
    let lower = add_layer(&store, &[], 1).await;
    let both = add_layer(&store, &lower, 2).await;
    let expected = both[0].size + both[1].size + 2 * FILE_SIZE;
    store.add_cached_step(step("lower", lower)).await.unwrap();
    store.add_cached_step(step("upper", both)).await.unwrap();

    for (key, freed) in [("lower", 0), ("upper", expected)] {
        let usage = store.step_usage().await.unwrap();
        assert_eq!(usage.iter().map(|step| step.size).sum::<u64>(), expected);
        assert_eq!(store.prune_steps(move |step| step.key == key).await.unwrap().1, freed);
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn replaced_step_leaves_no_layer() {
    let (dir, store) = temp_store().await;
    for byte in [1, 2] {
        let layers = add_layer(&store, &[], byte).await;
        store.add_cached_step(step("same", layers)).await.unwrap();
    }
    assert_eq!(count_entries(&dir.path().join("images/layers")), 1);
}

#[tokio::test]
#[ignore = "needs root"]
async fn layer_of_a_step_that_was_pruned_during_its_build_is_removed_afterwards() {
    let (dir, store) = temp_store().await;
    let layers = add_layer(&store, &[], 1).await;
    let lease = store.create_lease();
    lease.add(&layers);
    store.add_cached_step(step("key", layers)).await.unwrap();
    store.prune_steps(|_| true).await.unwrap();

    store.remove_leftover_layers().await.unwrap();
    assert_eq!(count_entries(&dir.path().join("images/layers")), 1);
    drop(lease);
    store.remove_leftover_layers().await.unwrap();
    assert_eq!(count_entries(&dir.path().join("images/layers")), 0);
}

#[tokio::test]
#[ignore = "needs root"]
async fn opens_the_build_cache_of_version_0_1() {
    let (dir, store) = temp_store().await;
    let old = step("old", add_layer(&store, &[], 1).await);
    let root = dir.path().join("images");
    std::fs::write(root.join("steps.json"), serde_json::to_vec(&[&old]).unwrap()).unwrap();
    drop(store);

    for _ in 0..2 {
        let store = ImageStore::open(root.clone(), RegistryAccess::default()).await.unwrap();
        assert_eq!(store.cached_steps(), std::slice::from_ref(&old));
        assert!(!root.join("steps.json").exists());
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn superseded_images_are_collected_unless_they_are_used_or_spare_copies() {
    let (_dir, store) = temp_store().await;
    let mut images = Vec::new();
    for byte in 0..6 {
        images.push(build(&store, "web", byte).await);
    }
    let builds = store.tagged_builds().await.unwrap();
    assert_eq!((builds.len(), &builds[0].digest), (1, &images[5].digest));

    let mut candidates = store.gc_candidates().await.unwrap();
    candidates.retain(|candidate| candidate.is_superseded);
    let digests: Vec<String> = candidates.into_iter().map(|image| image.digest).collect();
    assert_eq!(digests, [2, 1, 0].map(|index| images[index].digest.clone()));
    let size = images[0].layers[0].size + FILE_SIZE;
    assert_eq!(store.additional_sizes(digests.clone()).await.unwrap(), [size; 3]);

    let spare = images[0].digest.clone();
    store.set_spares("m2", [("web:1".to_owned(), spare.clone())].into()).await.unwrap();
    assert_eq!(store.find_spare("web:1", |node| node == "m2"), Some(spare));
    assert_eq!(store.find_spare("web:1", |_| false), None);

    let used = HashSet::from([images[1].id.clone()]);
    assert_eq!(store.collect(digests.into_iter().collect(), move || used).await.unwrap(), 1);
    assert!(store.get(&images[2].id).await.is_err());
    assert!(!store.has_blob(&images[2].layers[0].digest).await);
}

#[tokio::test]
#[ignore = "needs root"]
async fn old_builds_of_a_pipeline_that_tags_each_one_are_collected() {
    let (_dir, store) = temp_store().await;
    let loaded = add_layer(&store, &[], 100).await;
    store.assemble(NewImage::named("web:loaded"), loaded, vec![History::default()]).await.unwrap();
    build(&store, "other:1", 101).await;
    let mut images = Vec::new();
    for byte in 0..12 {
        images.push(build(&store, &format!("web:{byte}"), byte).await);
    }
    store.tag("web:0", "web:stable").await.unwrap();

    let candidates = store.gc_candidates().await.unwrap();
    let [candidate] = &candidates[..] else { panic!("expected one: {candidates:?}") };
    assert_eq!(candidate.digest, images[1].digest);
    assert!(!candidate.is_superseded, "a tag must stay until the disk is nearly full");

    let digests = images.iter().map(|image| image.digest.clone()).collect();
    assert_eq!(store.collect(digests, HashSet::new).await.unwrap(), 1);
    assert!(!store.has_image("web:1") && store.has_image("web:0"));
}

#[tokio::test]
#[ignore = "needs root"]
async fn only_build_of_a_clone_can_be_collected() {
    let (_dir, store) = temp_store().await;
    let preview = build(&store, "preview-12/web:swarm-clone", 1).await;
    build(&store, "shop/web:1", 2).await;

    let candidates = store.gc_candidates().await.unwrap();
    assert_eq!(Vec::from_iter(candidates.into_iter().map(|image| image.digest)), [preview.digest]);
}

#[tokio::test]
#[ignore = "needs root"]
async fn idle_layers_are_removed_and_can_be_unpacked_again() {
    let (dir, store) = temp_store().await;
    let idle = build(&store, "web", 1).await;
    let leased = build(&store, "web", 2).await;
    let used = HashSet::from([build(&store, "web", 3).await.id]);
    build(&store, "web", 4).await;
    let lease = store.create_lease();
    lease.add(&leased.layers);

    store.remove_idle_layers(move || used).await.unwrap();
    assert_eq!(count_entries(&dir.path().join("images/layers")), 3);
    let layers = store.layer_dirs(&idle).await.unwrap();
    assert_eq!(std::fs::metadata(layers[0].join("data")).unwrap().len(), FILE_SIZE);
}
