//! Invalid streams, and the confinement of the processes.

use std::fs;

use prost::Message;
use swarm_volume::copy::protocol::{
    Announcement, Close, Data, Entry, Extent, FILE_WINDOW, Kind, Metadata, Request, RequestFrame,
    Response, ResponseFrame, Round, Special, VERSION,
};
use swarm_volume::job::{ErrorKind, Job, JobError};
use tokio::io::AsyncWriteExt;

use crate::filesystem::shell;
use crate::transfer::{Transfer, failure, start};
use crate::tree::{Trees, describe};

fn frame(message: &impl Message) -> Vec<u8> {
    [(message.encoded_len() as u32).to_le_bytes().to_vec(), message.encode_to_vec()].concat()
}

fn entry(name: &str, kind: Kind) -> Request {
    Request::Entry(Entry { name: name.into(), kind: Some(kind) })
}

fn file(name: &str) -> Request {
    entry(name, Kind::File(Vec::new()))
}

fn metadata(mode: u32) -> Metadata {
    Metadata { mode, ..Metadata::default() }
}

fn special(name: &str, mode: u32, target: &str) -> Request {
    entry(
        name,
        Kind::Special(Special { metadata: metadata(mode), target: target.into(), device: 0 }),
    )
}

/// Sends the start of a final round, `requests` and `trailer`. Checks that nothing outside of the
/// destination changes.
async fn receive(requests: Vec<Request>, trailer: &[u8]) -> JobError {
    let trees = Trees::create();
    fs::write(trees.source.join("secret"), "secret").unwrap();
    let before = describe(&trees.source);
    let job = Job::Receive { destination: trees.destination.clone(), min_free_bytes: 0 };
    let (mut receiver, mut stream) = start(&job).await;
    let prelude = [
        Request::Announce(Announcement { version: VERSION, bytes: 0, inodes: 0 }),
        Request::Begin(Round { number: 1, is_final: true }),
    ];
    let frames = prelude.into_iter().chain(requests).map(|r| RequestFrame { request: Some(r) });
    let bytes: Vec<_> = frames.flat_map(|f| frame(&f)).chain(trailer.iter().copied()).collect();
    // The receiver may exit before it has read everything.
    let _ = stream.write_all(&bytes).await;
    let _ = stream.shutdown().await;
    let error = failure(&mut receiver).await;
    assert_eq!(describe(&trees.source), before);
    assert_eq!(trees.parent.path().read_dir().unwrap().count(), 2);
    assert!(!error.message.contains("exited unexpectedly"), "{error}");
    error
}

#[tokio::test]
#[ignore = "needs root"]
async fn receiver_rejects_invalid_names() {
    for name in ["", ".", "..", "../escape", "/escape", "a/b", "a\0b"] {
        for request in [file(name), entry(name, Kind::Directory(()))] {
            assert_eq!(receive(vec![request], b"").await.kind, ErrorKind::Corrupt, "{name:?}");
        }
    }
    for target in ["", "../source/secret", "/etc/passwd", "a/../b"] {
        let error = receive(vec![entry("link", Kind::HardLink(target.into()))], b"").await;
        assert_eq!(error.kind, ErrorKind::Corrupt, "{target:?}");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn receiver_rejects_invalid_requests() {
    let extent = |start, end| Extent { start, end };
    let data = |start, end| Request::Data(Data { extent: extent(start, end), hash: vec![0; 16] });
    let close = |metadata| Request::Close(Close { metadata, ..Close::default() });
    let leave = || Request::Leave(metadata(0o040755));
    let cases = [
        vec![data(0, 4)],
        vec![file("a"), data(0, 4)],
        vec![file("a"), data(0, 1 << 30)],
        vec![file("a"), data(u64::MAX - 4, u64::MAX)],
        vec![file("a"), Request::Hash(extent(0, 1 << 30))],
        vec![file("a"), Request::Hole(extent(9, 1))],
        vec![file("a"), close(None)],
        vec![file("a"), close(Some(Metadata { uid: u32::MAX, ..metadata(0o100644) }))],
        vec![file("a"), leave(), Request::End(true)],
        vec![special("a", 0o100644, "")],
        vec![Request::End(true)],
        vec![leave(), leave()],
        vec![leave(), file("a")],
        (0..=FILE_WINDOW).map(|index| file(&index.to_string())).collect(),
    ];
    for (index, requests) in cases.into_iter().enumerate() {
        let error = receive(requests, b"data").await;
        assert_eq!(error.kind, ErrorKind::Corrupt, "case {index}: {error}");
        assert!(!error.message.ends_with("too long"), "case {index} was accepted");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn receiver_bounds_frames_and_depth() {
    assert!(receive(Vec::new(), &[0xff; 4]).await.message.ends_with("message is too long"));
    assert!(receive(Vec::new(), &[1, 0, 0, 0, 0xff]).await.message.ends_with("malformed message"));
    assert_eq!(receive(Vec::new(), &[9, 0, 0, 0, 1]).await.kind, ErrorKind::Interrupted);
    let error = receive(vec![entry("d", Kind::Directory(())); 600], b"").await;
    assert!(error.message.ends_with("the limit is 512 nested directories"), "{error}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn receiver_does_not_follow_symlinks() {
    let symlink = |target| special("link", 0o120777, target);
    let steal = entry("stolen", Kind::HardLink(b"link/secret".into()));
    let error = receive(vec![symlink("../source"), steal], b"").await;
    assert!(error.message.starts_with("failed to open \"/link\""), "{error}");

    let enter = vec![symlink("../source"), entry("link", Kind::Directory(())), file("new")];
    assert_eq!(receive(enter, b"").await.kind, ErrorKind::Interrupted);
    let close = Request::Close(Close { metadata: Some(metadata(0o100777)), ..Close::default() });
    let overwrite = vec![symlink("../source/secret"), file("link"), close];
    assert_eq!(receive(overwrite, b"").await.kind, ErrorKind::Interrupted);
}

#[tokio::test]
#[ignore = "needs root"]
async fn sender_rejects_invalid_responses() {
    let trees = Trees::create();
    let response = |response| frame(&ResponseFrame { response: Some(response) });
    let started = response(Response::Started(1));
    let hashes = response(Response::Hashes(Vec::new()));
    for bytes in [vec![0xff; 4], vec![0; 4], hashes.repeat(2000), [started, hashes].concat()] {
        let job = Job::Send { source: trees.source.clone(), bandwidth_limit: 0 };
        let (mut sender, mut stream) = start(&job).await;
        stream.write_all(&bytes).await.unwrap();
        assert_eq!(failure(&mut sender).await.kind, ErrorKind::Corrupt);
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn processes_see_only_their_directory() {
    let trees = Trees::create();
    shell(&trees.source, "touch file");
    // Unlike the original, the duplicate is not closed on exec.
    let _leaked = rustix::io::dup(fs::File::open("/dev/full").unwrap()).unwrap();
    let mut transfer = Transfer::start(&trees.source, &trees.destination).await;
    transfer.converge().await;
    // The threads that started the processes have exited, so any thread can have inherited them.
    let mut children = String::new();
    for thread in fs::read_dir("/proc/self/task").unwrap() {
        children += &fs::read_to_string(thread.unwrap().path().join("children")).unwrap();
    }
    let mut mounts = Vec::new();
    for pid in children.split_whitespace() {
        let read = |name| fs::read_to_string(format!("/proc/{pid}/{name}")).unwrap();
        assert!(read("status").contains("Seccomp:\t2"));
        assert!(!read("environ").split('\0').any(|variable| variable.starts_with("PATH=")));
        let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).unwrap();
        let mut files = descriptors.filter_map(|entry| fs::read_link(entry.ok()?.path()).ok());
        assert!(!files.any(|path| path.ends_with("full")));
        let network = |pid| fs::read_link(format!("/proc/{pid}/ns/net")).unwrap();
        assert_ne!(network(pid), network("self"));
        for line in read("mountinfo").lines() {
            let fields: Vec<_> = line.split(' ').collect();
            assert!(fields[5].contains("nodev") && fields[5].contains("nosymfollow"), "{line}");
            mounts.push(format!("{} {}", fields[4], &fields[5][..2]));
        }
    }
    mounts.sort();
    assert_eq!(mounts, ["/ ro", "/ ro", "/data ro", "/destination rw"]);
}
