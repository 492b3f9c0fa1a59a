//! Tests for the copies of managed volumes.

use super::*;

fn id(generation: u64) -> CopyId {
    CopyId { volume_id: "v1".into(), generation }
}

fn open() -> (tempfile::TempDir, VolumeStore) {
    let dir = tempfile::tempdir().unwrap();
    let store = VolumeStore::open(dir.path().to_owned()).unwrap();
    (dir, store)
}

async fn stage_with(store: &VolumeStore, id: &CopyId, text: &str) {
    fs::write(store.stage(id, "op").await.unwrap().data_dir.join("file"), text).unwrap();
    store.seal(id, "op", "data", BTreeMap::new()).await.unwrap();
}

fn read(volume: &Volume) -> String {
    fs::read_to_string(volume.mountpoint.join("file")).unwrap()
}

#[tokio::test]
async fn adoption_preserves_data_and_rejects_unexpected_stamp() {
    let (_dir, store) = open();
    let volume = store.create("data", "local", BTreeMap::new(), BTreeMap::new()).await.unwrap();
    fs::write(volume.mountpoint.join("file"), "kept").unwrap();
    store.adopt("data", &id(1), None, BTreeMap::new()).await.unwrap();
    assert_eq!(read(&store.get_copy("data", &id(1)).await.unwrap()), "kept");
    let result = store.adopt("data", &id(2), None, BTreeMap::new()).await;
    assert!(matches!(result, Err(EngineError::WrongCopy(_))), "{result:?}");
}

#[tokio::test]
async fn promotes_only_sealed_copy_after_older_one_is_retired() {
    let (_dir, store) = open();
    store.stage(&id(2), "op").await.unwrap();
    assert!(store.promote("data", &id(2)).is_err(), "an incomplete copy must not be promoted");
    store.adopt("data", &id(1), None, BTreeMap::new()).await.unwrap();
    stage_with(&store, &id(2), "new").await;
    assert!(store.promote("data", &id(2)).is_err());
    store.retire("data", &id(1)).unwrap();
    assert!(store.list().await.unwrap().is_empty());
    store.promote("data", &id(2)).unwrap();
    assert_eq!(store.copies().await.unwrap().retired, [id(1)].into());
    for generation in [1, 2] {
        store.delete_copy(&id(generation)).await.unwrap();
    }
    assert!(store.copies().await.unwrap().retired.is_empty());
    assert_eq!(read(&store.get_copy("data", &id(2)).await.unwrap()), "new");
}

#[tokio::test]
async fn promotion_renames_unmanaged_volume() {
    let (_dir, store) = open();
    let volume = store.create("data", "local", BTreeMap::new(), BTreeMap::new()).await.unwrap();
    fs::write(volume.mountpoint.join("file"), "unmanaged").unwrap();
    stage_with(&store, &id(2), "moved").await;
    store.promote("data", &id(2)).unwrap();
    let volumes = store.list().await.unwrap();
    assert_eq!(volumes.iter().map(read).collect::<Vec<_>>(), ["moved", "unmanaged"]);
    assert!(volumes[1].name.starts_with("data.replaced-"), "{}", volumes[1].name);
}

#[tokio::test]
async fn seal_applies_only_to_its_operation() {
    let (_dir, store) = open();
    stage_with(&store, &id(2), "old").await;
    assert!(store.stage(&id(2), "op").await.unwrap().is_sealed);
    let staged = store.stage(&id(2), "other").await.unwrap();
    assert!(!staged.is_sealed && !staged.data_dir.join("file").exists());
}

#[tokio::test]
async fn stamp_and_fence_survive_corrupt_record() {
    let (dir, store) = open();
    store.adopt("data", &id(1), None, BTreeMap::new()).await.unwrap();
    store.fence("data", &id(1), "op").unwrap();
    fs::write(dir.path().join("data/volume.json"), "{").unwrap();
    let store = VolumeStore::open(dir.path().to_owned()).unwrap();
    let expected = ActiveCopy { id: id(1), fence: Some("op".into()) };
    assert_eq!(store.copies().await.unwrap().active["data"], expected);
    assert!(store.fence("data", &id(1), "other").is_err());
    store.lift_fence("data", "other").await.unwrap();
    assert!(matches!(store.remove("data").await, Err(EngineError::VolumeFenced(_))));
    store.lift_fence("data", "op").await.unwrap();
    store.check_access("data", Some(id(1))).await.unwrap();
}

#[tokio::test]
async fn copy_without_data_directory_is_missing() {
    let (dir, store) = open();
    store.adopt("data", &id(1), None, BTreeMap::new()).await.unwrap();
    fs::remove_dir(dir.path().join("data").join(VOLUME_DATA_DIR)).unwrap();
    assert!(store.copies().await.unwrap().active.is_empty());
    assert!(store.check_access("data", Some(id(1))).await.is_err());
}

#[tokio::test]
async fn retires_generation_that_was_allocated_again() {
    let (_dir, store) = open();
    for _ in 0..2 {
        store.adopt("data", &id(1), None, BTreeMap::new()).await.unwrap();
        store.retire("data", &id(1)).unwrap();
    }
    assert_eq!(store.copies().await.unwrap().retired, [id(1)].into());
}
