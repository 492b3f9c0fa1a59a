//! Random changes to the source between and during rounds.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use rustix::fs::{CWD, FallocateFlags, FileType, Mode, XattrFlags};

use crate::filesystem::Filesystem;
use crate::transfer::Transfer;
use crate::tree::{Trees, random_bytes};

#[derive(Debug, Clone)]
enum Change {
    Write {
        offset: u64,
        len: u64,
    },
    Truncate(u64),
    PunchHole {
        offset: u64,
        len: u64,
    },
    Directory,
    Symlink(u8),
    Fifo,
    Remove,
    RenameFrom(PathBuf),
    LinkTo(PathBuf),
    /// Replaces a file with an identical one, which separates it from its hard links.
    Rewrite,
    Mode(u32),
    Owner(u32),
    Xattr(Option<u8>),
}

type Changes = Vec<(PathBuf, Change)>;

/// Few distinct paths, so that changes interact.
fn path() -> impl Strategy<Value = PathBuf> {
    prop_oneof![3 => "[abcd]", 2 => "[ab]/[abc]", 1 => "a/[ab]/[ab]"].prop_map(PathBuf::from)
}

fn changes() -> impl Strategy<Value = Changes> {
    let range = || (0..600_000u64, 1..300_000u64);
    let change = prop_oneof![
        6 => range().prop_map(|(offset, len)| Change::Write { offset, len }),
        1 => (0..900_000u64).prop_map(Change::Truncate),
        2 => range().prop_map(|(offset, len)| Change::PunchHole { offset, len }),
        3 => Just(Change::Directory),
        1 => (0..2u8).prop_map(Change::Symlink),
        1 => Just(Change::Fifo),
        2 => Just(Change::Remove),
        3 => path().prop_map(Change::RenameFrom),
        4 => path().prop_map(Change::LinkTo),
        2 => Just(Change::Rewrite),
        1 => (0..0o10000u32).prop_map(Change::Mode),
        1 => (0..3u32).prop_map(Change::Owner),
        2 => any::<Option<u8>>().prop_map(Change::Xattr),
    ];
    vec((path(), change), 0..40)
}

/// Applies the changes that are possible in the current state.
fn mutate(root: &Path, changes: &Changes) {
    for (path, change) in changes {
        let _ = apply(root, &root.join(path), change);
    }
}

fn apply(root: &Path, path: &Path, change: &Change) -> io::Result<()> {
    let remove = || drop(fs::remove_file(path).or_else(|_| fs::remove_dir_all(path)));
    let open = || {
        if !path.is_file() {
            remove();
        }
        File::options().write(true).create(true).truncate(false).open(path)
    };
    if matches!(change, Change::Symlink(_) | Change::Fifo | Change::Remove | Change::LinkTo(_))
        || (matches!(change, Change::Directory) && !path.is_dir())
    {
        remove();
    }
    match *change {
        Change::Write { offset, len } => open()?.write_all_at(&random_bytes(offset, len), offset),
        Change::Truncate(len) => open()?.set_len(len),
        Change::PunchHole { offset, len } => {
            let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            Ok(rustix::fs::fallocate(open()?, flags, offset, len)?)
        }
        Change::Directory => fs::create_dir(path),
        Change::Symlink(target) => std::os::unix::fs::symlink(format!("missing/{target}"), path),
        Change::Fifo => Ok(rustix::fs::mknodat(CWD, path, FileType::Fifo, Mode::RWXU, 0)?),
        Change::RenameFrom(ref from) => fs::rename(root.join(from), path),
        Change::LinkTo(ref target) => fs::hard_link(root.join(target), path),
        Change::Rewrite if path.is_file() => {
            fs::copy(path, root.join("new")).and_then(|_| fs::rename(root.join("new"), path))
        }
        Change::Remove | Change::Rewrite => Ok(()),
        Change::Mode(mode) => fs::set_permissions(path, Permissions::from_mode(mode)),
        Change::Owner(id) => std::os::unix::fs::lchown(path, Some(id), Some(id + 1)),
        Change::Xattr(Some(value)) => {
            Ok(rustix::fs::lsetxattr(path, "trusted.x", &[value], XattrFlags::empty())?)
        }
        Change::Xattr(None) => Ok(rustix::fs::lremovexattr(path, "trusted.x")?),
    }
}

fn block_on(future: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future);
}

#[test]
#[ignore = "needs root, mkfs.xfs"]
fn copy_is_exact_after_random_changes() {
    // A separate filesystem keeps the syncs short.
    let filesystem = Filesystem::xfs();
    let config = ProptestConfig { cases: 48, failure_persistence: None, ..Default::default() };
    proptest!(config, |(stale in changes(), rounds in vec((changes(), changes()), 1..3))| {
        let trees = Trees::create_in(filesystem.path());
        mutate(&trees.destination, &stale);
        for (before, between) in &rounds {
            mutate(&trees.source, before);
            block_on(async {
                let mut transfer = Transfer::start(&trees.source, &trees.destination).await;
                transfer.converge().await;
                mutate(&trees.source, between);
                transfer.finalize().await;
            });
            trees.assert_equal();
        }
    });
}

#[test]
#[ignore = "needs root, mkfs.xfs"]
fn concurrent_changes_do_not_fail_live_rounds() {
    let filesystem = Filesystem::xfs();
    let trees = Trees::create_in(filesystem.path());
    let mut runner = TestRunner::deterministic();
    for _ in 0..20 {
        let batches = vec(changes(), 20).new_tree(&mut runner).unwrap().current();
        let stop = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| {
                let batches = batches.iter().cycle().take(20_000);
                let running = batches.take_while(|_| !stop.load(Ordering::SeqCst));
                running.for_each(|batch| mutate(&trees.source, batch));
            });
            block_on(async {
                let mut transfer = Transfer::start(&trees.source, &trees.destination).await;
                transfer.converge().await;
                stop.store(true, Ordering::SeqCst);
                writer.join().unwrap();
                transfer.finalize().await;
            });
        });
        trees.assert_equal();
    }
}
