//! Differences between rounds, the bandwidth limit, and resumption.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, SystemTime};

use swarm_volume::job::{ErrorKind, Event};

use crate::filesystem::{Filesystem, shell};
use crate::transfer::{MIB, Transfer, failure, wait_until};
use crate::tree::{Trees, random_bytes, write_at};

/// Writes to one page through a mapping, and again after reading a line.
const MMAP_WRITER: &str = "
import mmap, sys
file = open(sys.argv[1], 'r+b')
mapping = mmap.mmap(file.fileno(), 0)
mapping[0:5] = b'first'
print(flush=True)
input()
mapping[0:5] = b'later'
";

/// Waits until the file's change time is old enough for a reliable stamp.
pub async fn wait_until_old(path: &Path) {
    let changed_at = path.metadata().unwrap().ctime().cast_unsigned();
    wait_until(|| SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() > changed_at + 2).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn sends_only_changed_blocks() {
    let trees = Trees::create();
    let path = trees.source.join("table");
    fs::write(&path, random_bytes(0, 40 * MIB)).unwrap();
    let mut transfer = Transfer::start(&trees.source, &trees.destination).await;
    transfer.converge().await;
    let before = transfer.sent();
    for index in 0..50 {
        write_at(&path, index * 101 * 8192, &random_bytes(index + 1, 8192));
    }
    transfer.finalize().await;
    trees.assert_equal();
    let sent = transfer.sent() - before;
    assert!(sent < 50 * 8192 * 11 / 10, "{sent}");
}

#[tokio::test]
#[ignore = "needs root, mkfs.xfs"]
async fn final_round_skips_old_files_but_not_restored_mtime() {
    let filesystem = Filesystem::xfs();
    let trees = Trees::create_in(filesystem.path());
    // The size makes the sender repeat the first round if the sync was late.
    shell(&trees.source, "head -c 70M /dev/zero > old; echo a > edited; touch -d @5 edited");
    wait_until_old(&trees.source.join("edited")).await;
    shell(&trees.source, "sync -f .");
    let mut transfer = Transfer::start(&trees.source, &trees.destination).await;
    transfer.converge().await;
    let before = transfer.returned();
    shell(&trees.source, "echo b > edited; touch -d @5 edited");
    transfer.finalize().await;
    trees.assert_equal();
    assert!(transfer.returned() - before < 1000, "the receiver sent hashes of the old file");
}

async fn copies_write_through_mapping(trees: Trees) {
    let path = trees.source.join("mapped");
    fs::write(&path, [1; 8192]).unwrap();
    let mut command = Command::new("python3");
    command.args(["-c", MMAP_WRITER]).arg(&path).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut writer = command.spawn().unwrap();
    BufReader::new(writer.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();
    wait_until_old(&path).await;
    let mut transfer = Transfer::start(&trees.source, &trees.destination).await;
    transfer.converge().await;
    writer.stdin.take().unwrap().write_all(b"\n").unwrap();
    assert!(writer.wait().unwrap().success());
    transfer.finalize().await;
    assert!(fs::read(trees.destination.join("mapped")).unwrap().starts_with(b"later"));
    trees.assert_equal();
}

#[tokio::test]
#[ignore = "needs root, python3"]
async fn copies_write_to_dirty_mapping_on_disk() {
    copies_write_through_mapping(Trees::create()).await;
}

#[tokio::test]
#[ignore = "needs root, mkfs.xfs, python3"]
async fn copies_write_to_dirty_mapping_on_xfs() {
    let filesystem = Filesystem::xfs();
    copies_write_through_mapping(Trees::create_in(filesystem.path())).await;
}

#[tokio::test]
#[ignore = "needs root, python3"]
async fn copies_write_to_dirty_mapping_on_tmpfs() {
    let filesystem = Filesystem::tmpfs("size=1m");
    copies_write_through_mapping(Trees::create_in(filesystem.path())).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn keeps_copy_fresh_after_convergence() {
    let trees = Trees::create();
    let mut transfer = Transfer::start(&trees.source, &trees.destination).await;
    transfer.converge().await;
    fs::write(trees.source.join("late"), "data").unwrap();
    wait_until(|| fs::read(trees.destination.join("late")).is_ok_and(|data| data == b"data")).await;
    transfer.finalize().await;
    trees.assert_equal();
}

#[tokio::test]
#[ignore = "needs root"]
async fn limits_bandwidth_until_finalize() {
    let trees = Trees::create();
    // At the limit, this takes longer than the deadline of `finalize`.
    shell(&trees.source, "head -c 64M /dev/zero > large; touch {1..1500}");
    let start = Instant::now();
    let mut transfer = Transfer::with_limits(&trees.source, &trees.destination, MIB / 2, 0).await;
    wait_until(|| transfer.sent() > MIB).await;
    assert!(start.elapsed() > Duration::from_secs(1));
    transfer.finalize().await;
    trees.assert_equal();
}

#[tokio::test]
#[ignore = "needs root"]
async fn reports_increasing_progress() {
    let trees = Trees::create();
    fs::write(trees.source.join("file"), random_bytes(0, 4 * MIB)).unwrap();
    let mut transfer = Transfer::with_limits(&trees.source, &trees.destination, 2 * MIB, 0).await;
    let mut done = Vec::new();
    while let Event::Progress { done_bytes, total_bytes } = transfer.receiver.next_event().await {
        assert_eq!(total_bytes, 4 * MIB);
        done.push(done_bytes);
    }
    assert!(done.len() > 2 && done.is_sorted(), "{done:?}");
    assert_eq!(done.last(), Some(&(4 * MIB)));
}

#[tokio::test]
#[ignore = "needs root"]
async fn resumes_after_either_side_is_killed() {
    let trees = Trees::create();
    fs::write(trees.source.join("file"), random_bytes(0, 32 * MIB)).unwrap();
    let copied = || trees.destination.join("file").metadata().map_or(0, |stat| stat.len());
    for (kills_sender, threshold) in [(true, 4 * MIB), (false, 8 * MIB)] {
        let transfer = Transfer::with_limits(&trees.source, &trees.destination, 4 * MIB, 0).await;
        wait_until(|| copied() > threshold).await;
        let Transfer { sender, receiver, .. } = transfer;
        let (killed, mut other) =
            if kills_sender { (sender, receiver) } else { (receiver, sender) };
        killed.kill().await;
        assert_eq!(failure(&mut other).await.kind, ErrorKind::Interrupted);
    }
    let missing = 32 * MIB - copied();
    let mut transfer = Transfer::start(&trees.source, &trees.destination).await;
    transfer.complete().await;
    trees.assert_equal();
    assert!(transfer.sent() < missing + MIB / 2);
}

#[tokio::test]
#[ignore = "needs root"]
async fn repairs_data_lost_behind_intact_metadata() {
    let trees = Trees::create();
    fs::write(trees.source.join("file"), random_bytes(0, MIB)).unwrap();
    Transfer::start(&trees.source, &trees.destination).await.complete().await;
    write_at(&trees.destination.join("file"), MIB / 2, &[0; 4096]);
    shell(&trees.destination, "touch -r ../source/file file");
    Transfer::start(&trees.source, &trees.destination).await.complete().await;
    trees.assert_equal();
}

#[tokio::test]
#[ignore = "needs root"]
async fn copies_more_files_than_the_window() {
    let trees = Trees::create();
    shell(&trees.source, "for i in {1..3000}; do echo $i > $i; done");
    let mut transfer = Transfer::start(&trees.source, &trees.destination).await;
    transfer.converge().await;
    shell(&trees.source, "rm *0; for f in *1; do echo more >> $f; done");
    transfer.finalize().await;
    trees.assert_equal();
}
