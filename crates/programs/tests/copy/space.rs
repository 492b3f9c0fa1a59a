//! Destinations with too little disk space.

use std::fs;

use swarm_volume::job::{Command, ErrorKind};

use crate::filesystem::{Filesystem, shell};
use crate::transfer::{MIB, Transfer, failure};
use crate::tree::{Trees, random_bytes};

async fn space_error(transfer: &mut Transfer) -> String {
    let error = failure(&mut transfer.receiver).await;
    assert_eq!(error.kind, ErrorKind::InsufficientSpace, "{error}");
    error.message
}

#[tokio::test]
#[ignore = "needs root"]
async fn rejects_source_that_does_not_fit_before_copying() {
    let (trees, disk) = (Trees::create(), Filesystem::tmpfs("size=8m"));
    fs::write(trees.source.join("file"), random_bytes(0, 6 * MIB)).unwrap();
    let mut transfer = Transfer::with_limits(&trees.source, disk.path(), 0, 3 * MIB).await;
    assert_eq!(
        space_error(&mut transfer).await,
        "insufficient disk space: 6.0 MiB needed, 8.0 MiB available, \
         of which 3.0 MiB must remain free"
    );
    assert_eq!(disk.path().read_dir().unwrap().count(), 0);
}

#[tokio::test]
#[ignore = "needs root"]
async fn rejects_source_with_too_many_inodes() {
    let (trees, disk) = (Trees::create(), Filesystem::tmpfs("nr_inodes=10"));
    shell(&trees.source, "touch {1..20}");
    let mut transfer = Transfer::start(&trees.source, disk.path()).await;
    assert!(space_error(&mut transfer).await.contains("20 inodes needed"));
}

#[tokio::test]
#[ignore = "needs root"]
async fn does_not_count_present_data_holes_or_hard_links() {
    let (trees, disk) = (Trees::create(), Filesystem::tmpfs("size=8m"));
    fs::write(trees.source.join("file"), random_bytes(0, 6 * MIB)).unwrap();
    shell(&trees.source, "ln file link; truncate -s 1G sparse");
    for _ in 0..2 {
        Transfer::with_limits(&trees.source, disk.path(), 0, MIB).await.complete().await;
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn keeps_minimum_free_when_source_grows() {
    let (trees, disk) = (Trees::create(), Filesystem::tmpfs("size=8m"));
    let mut transfer = Transfer::with_limits(&trees.source, disk.path(), 0, 4 * MIB).await;
    transfer.converge().await;
    fs::write(trees.source.join("file"), random_bytes(0, 6 * MIB)).unwrap();
    transfer.sender.send(Command::Finalize).await;
    space_error(&mut transfer).await;
    assert!(disk.path().join("file").metadata().unwrap().len() <= 4 * MIB);
}

#[tokio::test]
#[ignore = "needs root"]
async fn reports_sizes_when_another_process_fills_the_disk() {
    let (trees, disk) = (Trees::create(), Filesystem::tmpfs("size=8m"));
    shell(disk.path(), "mkdir copy");
    shell(&trees.source, "touch first");
    let mut transfer = Transfer::start(&trees.source, &disk.path().join("copy")).await;
    transfer.converge().await;
    fs::write(disk.path().join("other"), random_bytes(0, 8 * MIB)).unwrap();
    fs::write(trees.source.join("file"), random_bytes(0, MIB)).unwrap();
    transfer.sender.send(Command::Finalize).await;
    assert!(space_error(&mut transfer).await.contains("needed, 0 B available"));
}
