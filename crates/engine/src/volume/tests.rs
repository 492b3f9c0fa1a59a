//! Tests for the volume store.

use std::thread;

use super::*;

#[tokio::test]
async fn rejects_removal_of_volume_in_use() {
    let dir = tempfile::tempdir().unwrap();
    let store = VolumeStore::open(dir.path().to_owned()).unwrap();
    let volume = store.create("data", "local", BTreeMap::new(), BTreeMap::new()).await.unwrap();
    assert!(volume.mountpoint.is_dir());
    store.acquire("data", "c1");
    let error = store.remove("data").await.unwrap_err();
    assert_eq!(error.to_string(), "volume data is in use by container c1");
    store.release("c1").await;
    store.remove("data").await.unwrap();
    assert!(store.list().await.unwrap().is_empty());
}

#[tokio::test]
async fn rejects_invalid_names_drivers_and_options() {
    let dir = tempfile::tempdir().unwrap();
    let store = VolumeStore::open(dir.path().to_owned()).unwrap();
    let none = BTreeMap::new;
    assert!(store.create("../x", "local", none(), none()).await.is_err());
    assert!(store.create("x", "nfs", none(), none()).await.is_err());
    let size = [("size".to_owned(), "1g".to_owned())].into();
    assert!(store.create("x", "local", none(), size).await.is_err());
    let error = store.get("x").await.unwrap_err();
    assert_eq!(error.to_string(), "no such volume: x");
}

#[test]
fn acquire_during_removal_gets_usable_volume() {
    let dir = tempfile::tempdir().unwrap();
    let store = VolumeStore::open(dir.path().to_owned()).unwrap();
    let create = || store.ensure_exists("data", BTreeMap::new(), BTreeMap::new(), false).unwrap();
    for _ in 0..50 {
        let mountpoint = create().mountpoint;
        (0..50).for_each(|number: i32| fs::write(mountpoint.join(number.to_string()), "").unwrap());
        thread::scope(|scope| {
            scope.spawn(|| match store.remove_blocking("data") {
                Ok(()) | Err(EngineError::VolumeInUse { .. }) => {}
                Err(error) => panic!("{error}"),
            });
            store.acquire("data", "c1");
            fs::write(create().mountpoint.join("new"), "").unwrap();
        });
        assert!(mountpoint.join("new").exists());
        store.containers_by_volume.lock().clear();
    }
    store.remove_blocking("data").unwrap();
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[test]
fn corrupt_record_preserves_volume_data() {
    let dir = tempfile::tempdir().unwrap();
    let store = VolumeStore::open(dir.path().to_owned()).unwrap();
    let labels = || [("a".to_owned(), "b".to_owned())].into();
    type Corruption = fn(&Path);
    let cases: [(&str, Corruption); 4] = [
        ("empty", |file| fs::write(file, "").unwrap()),
        ("truncated", |file| fs::write(file, r#"{"name":"tr"#).unwrap()),
        ("missing", |file| fs::remove_file(file).unwrap()),
        ("intact", |_| ()),
    ];
    for (name, corrupt) in cases {
        let volume = store.ensure_exists(name, labels(), BTreeMap::new(), false).unwrap();
        fs::write(volume.mountpoint.join("file"), "kept").unwrap();
        corrupt(&dir.path().join(name).join("volume.json"));
    }
    let store = VolumeStore::open(dir.path().to_owned()).unwrap();
    for (name, _) in cases {
        let volume = store.ensure_exists(name, labels(), BTreeMap::new(), false).unwrap();
        assert_eq!(fs::read_to_string(volume.mountpoint.join("file")).unwrap(), "kept");
        assert_eq!(volume.labels.is_empty(), name != "intact");
        store.remove_blocking(name).unwrap();
    }
}

#[test]
fn power_loss_preserves_labels_and_data() {
    let (dir, copies) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let store = VolumeStore::open(dir.path().to_owned()).unwrap();
    let labels: BTreeMap<_, _> = [("a".to_owned(), "b".to_owned())].into();
    let create = |store: &VolumeStore, name: &str| {
        store.ensure_exists(name, labels.clone(), BTreeMap::new(), false).unwrap()
    };
    fs::write(create(&store, "old").mountpoint.join("file"), "kept").unwrap();
    let recorder = swarm_disk::PowerLossRecorder::start(&store.root, copies.path());
    create(&store, "new");
    let copies = recorder.finish().unwrap();
    assert!(copies.len() >= 4, "{copies:?}");
    for copy in copies {
        let store = VolumeStore::open(copy).unwrap();
        assert_eq!(create(&store, "new").labels, labels);
        let old = store.load("old").unwrap();
        assert_eq!(old.labels, labels);
        assert_eq!(fs::read_to_string(old.mountpoint.join("file")).unwrap(), "kept");
    }
}

#[test]
fn recreates_empty_volume_after_record_loss() {
    let dir = tempfile::tempdir().unwrap();
    let options = || {
        let options = [("type", "tmpfs"), ("device", "tmpfs")];
        options.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
    };
    let create =
        |store: &VolumeStore| store.ensure_exists("fast", BTreeMap::new(), options(), false);
    create(&VolumeStore::open(dir.path().to_owned()).unwrap()).unwrap();
    fs::write(dir.path().join("fast/volume.json"), "").unwrap();
    let store = VolumeStore::open(dir.path().to_owned()).unwrap();
    assert_eq!(create(&store).unwrap().options, options());
}
