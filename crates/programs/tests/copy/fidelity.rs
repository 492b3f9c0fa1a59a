//! File types and attributes that transfers and reflink copies preserve.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use rustix::fs::{CWD, FileType, Mode, SeekFrom, seek};
use swarm_volume::job::{ErrorKind, Job, JobError, Moment};
use swarm_volume::worker::Worker;

use crate::filesystem::{Filesystem, shell};
use crate::transfer::{MIB, PROGRAM, Transfer, failure};
use crate::tree::{Trees, random_bytes, set_xattr, write_at};

/// `cap_net_bind_service=ep`.
const CAPABILITY: [u8; 20] = [1, 0, 0, 2, 0, 4, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];

/// Returns an ACL that grants read access to user 77.
fn acl() -> Vec<u8> {
    let entries = [(1u8, 7u8, !0u32), (2, 4, 77), (4, 5, !0), (16, 5, !0), (32, 0, !0)];
    let entries = entries.map(|(tag, mode, id)| [[tag, 0, mode, 0], id.to_le_bytes()]);
    [&[2, 0, 0, 0], entries.as_flattened().as_flattened()].concat()
}

fn populate(root: &Path) {
    shell(
        root,
        r"mkdir -p dir/nested empty; echo text > dir/file; : > dir/empty; echo x > $'\xff\n name'
          echo program > setuid; chown 1000:2000 setuid; chmod 6755 setuid
          ln dir/file dir/nested/link; ln dir/file link
          ln -s /etc/passwd absolute; ln -s ../missing dir/dangling; ln -s dir to-dir
          chown -h 5:6 absolute; ln -P absolute absolute-link
          mkfifo fifo; ln fifo fifo-link; mknod char c 1 3; mknod block b 259 70000
          chmod 2604 block
          touch -h -d '1960-01-02 03:04:05.123456789' absolute dir/file fifo dir
          chmod 0 dir/nested; chmod 1777 empty; chown 999:998 .; chmod 2750 .",
    );
    rustix::fs::mknodat(CWD, root.join("socket"), FileType::Socket, Mode::RWXU, 0).unwrap();
    fs::write(root.join("large"), random_bytes(1, 3 * MIB + 5)).unwrap();
    set_xattr(&root.join("setuid"), "security.capability", &CAPABILITY);
    set_xattr(&root.join("dir/file"), "user.empty", b"");
    set_xattr(&root.join("large"), "system.posix_acl_access", &acl());
    set_xattr(&root.join("dir"), "system.posix_acl_default", &acl());
    set_xattr(&root.join("absolute"), "trusted.link", b"\0\xff");
    set_xattr(&root.join("char"), "trusted.device", b"1");
    set_xattr(root, "user.root", b"1");
}

fn data_extents(path: &Path) -> Vec<(u64, u64)> {
    let (file, mut extents, mut end) = (File::open(path).unwrap(), Vec::new(), 0);
    while let Ok(start) = seek(&file, SeekFrom::Data(end)) {
        end = seek(&file, SeekFrom::Hole(start)).unwrap();
        extents.push((start, end));
    }
    extents
}

async fn reflink(trees: &Trees) -> Result<(), JobError> {
    let (source, destination) = (trees.source.clone(), trees.destination.clone());
    let job = Job::Reflink { source, destination, moment: Moment::Finalize };
    let mut worker = Worker::start(Path::new(PROGRAM), &job).await?;
    worker.send(swarm_volume::job::Command::Finalize).await;
    worker.wait(|_, _| ()).await.map(drop)
}

#[tokio::test]
#[ignore = "needs root"]
async fn preserves_file_types_and_attributes() {
    let trees = Trees::create();
    populate(&trees.source);
    Transfer::start(&trees.source, &trees.destination).await.complete().await;
    trees.assert_equal();
}

#[tokio::test]
#[ignore = "needs root"]
async fn final_round_removes_stale_and_inherited_attributes() {
    let trees = Trees::create();
    populate(&trees.source);
    let mut transfer = Transfer::start(&trees.source, &trees.destination).await;
    transfer.converge().await;
    for (path, name) in
        [("absolute", "trusted.link"), ("dir/file", "user.empty"), ("", "user.root")]
    {
        rustix::fs::lremovexattr(trees.source.join(path), name).unwrap();
    }
    // A moved file does not inherit the default ACL, but its copy does. A write clears the
    // capability.
    shell(&trees.source, "echo new > new; mv new dir/; echo more >> setuid");
    set_xattr(&trees.source.join("setuid"), "security.capability", &CAPABILITY);
    transfer.finalize().await;
    trees.assert_equal();
}

#[tokio::test]
#[ignore = "needs root"]
async fn preserves_and_updates_holes_in_terabyte_file() {
    let trees = Trees::create();
    let [original, copy] = [&trees.source, &trees.destination].map(|dir| dir.join("sparse"));
    write_at(&original, 4096, &random_bytes(1, MIB));
    write_at(&original, 1 << 39, b"middle");
    shell(&trees.source, "truncate -s 1T sparse");
    let mut transfer = Transfer::start(&trees.source, &trees.destination).await;
    transfer.converge().await;
    shell(&trees.source, "fallocate --punch-hole -o 12K -l 512K sparse");
    write_at(&original, 1 << 30, &[0; 16384]);
    transfer.finalize().await;
    assert_eq!(data_extents(&original).len(), 4);
    assert_eq!(data_extents(&copy), data_extents(&original));
    assert_eq!(copy.metadata().unwrap().len(), 1 << 40);
    assert!(copy.metadata().unwrap().blocks() * 512 < MIB);
    let mut middle = [0; 6];
    File::open(&copy).unwrap().read_exact_at(&mut middle, 1 << 39).unwrap();
    assert_eq!(&middle, b"middle");
}

#[tokio::test]
#[ignore = "needs root"]
async fn reports_path_limit_to_receiver() {
    let trees = Trees::create();
    shell(&trees.source, "n=$(printf %0250d 0); for i in {1..17}; do mkdir $n; cd $n; done");
    let mut transfer = Transfer::start(&trees.source, &trees.destination).await;
    let error = failure(&mut transfer.receiver).await;
    assert_eq!(error.kind, ErrorKind::Other);
    assert!(error.message.starts_with("the source node failed: cannot copy"), "{error}");
    assert!(error.message.ends_with("the limit is 4080 bytes per path"), "{error}");
    assert_eq!(failure(&mut transfer.sender).await.kind, ErrorKind::Other);
}

#[tokio::test]
#[ignore = "needs root, mkfs.xfs"]
async fn reflink_preserves_attributes_and_shares_blocks() {
    let filesystem = Filesystem::xfs();
    let trees = Trees::create_in(filesystem.path());
    populate(&trees.source);
    // Two separate copies would not fit.
    shell(&trees.source, "head -c 200M /dev/zero > huge");
    reflink(&trees).await.unwrap();
    trees.assert_equal();
}

#[tokio::test]
#[ignore = "needs root"]
async fn reflink_of_empty_source_is_unsupported_on_tmpfs() {
    let filesystem = Filesystem::tmpfs("size=1m");
    let trees = Trees::create_in(filesystem.path());
    assert_eq!(reflink(&trees).await.unwrap_err().kind, ErrorKind::Unsupported);
    assert_eq!(trees.destination.read_dir().unwrap().count(), 0);
}
