//! Tests for data of a cluster version that is newer than the binary.

use swarm_api::cluster::version::MinorVersion;

use super::*;
use crate::tables::version::tests::cluster;
use crate::{
    ArchiveError, ArchiveMeta, OfflineReplica, View, amend_view, create_group, read_archive,
    write_archive,
};

fn newer() -> MinorVersion {
    MinorVersion::of_binary().next()
}

fn newer_view() -> View {
    amend_view(&View::default(), UnixTime::EPOCH, |tx| tx.create(cluster(newer()))).unwrap()
}

#[track_caller]
fn assert_names_required_version(message: &str) {
    assert!(message.contains(&format!("install swarmd {}", newer())), "{message}");
    assert!(!message.contains("corrupt"), "{message}");
}

#[tokio::test]
async fn newer_snapshot_is_not_corruption() {
    let dir = tempfile::tempdir().unwrap();
    let config = test_config(dir.path(), 1);
    create_group(&config.dir, &KEY.into(), &member(1), 5, &newer_view()).unwrap();

    let offline = OfflineReplica::read(&config.dir, &KEY.into());
    assert_names_required_version(&offline.unwrap_err().to_string());

    let transport = Arc::new(TestTransport { network: Arc::default(), from: 1 });
    let Err(StoreError::Fatal(message)) = Replica::open(config, transport).await else {
        panic!("expected a fatal error");
    };
    assert_names_required_version(&message);
}

#[test]
fn newer_archive_is_not_corruption() {
    let mut file = Vec::new();
    let emit = |chunk: &[u8]| {
        file.extend_from_slice(chunk);
        Ok(())
    };
    write_archive(&newer_view(), &ArchiveMeta::default(), &KEY, emit).unwrap();

    let error = read_archive(&*file, &KEY).unwrap_err();
    assert!(matches!(error, ArchiveError::Version(_)), "{error}");
    assert_names_required_version(&error.to_string());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_stops_at_the_entry_that_raises_the_version() {
    let test = TestCluster::new();
    let group = test.start_group(2).await;

    // The leader applies its own result, as a newer binary would. The follower decodes the entry.
    group[0].store().transact(UnixTime::EPOCH, |tx| tx.create(cluster(newer()))).await.unwrap();
    let failure = group[1].watch_fatal_error();
    wait_until("the follower stops", async || failure.borrow().is_some()).await;
    assert_names_required_version(failure.borrow().as_deref().unwrap());
    assert!(group[1].store().view().cluster().is_none());

    for replica in &group {
        test.stop(replica).await;
    }
    let offline = OfflineReplica::read(&test.dir.path().join("m2"), &KEY.into());
    assert_names_required_version(&offline.unwrap_err().to_string());
}
