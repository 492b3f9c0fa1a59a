//! Tests for copying files into and out of containers.

use std::fs;
use std::io::Read;
use std::os::unix::fs::symlink;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::fs::{CWD, RenameFlags, renameat_with};
use swarm_engine::wire::EXIT_READ_ONLY;
use swarm_engine::{
    Container, ContainerSpec, FileAction, FileInfo, LogStream, RemoveVolumes, Session,
    SessionEvent, SessionInput,
};
use tokio::time::timeout;

use crate::canary::Canary;
use crate::exec::collect_session;
use crate::node::{STEP_TIMEOUT, TestNode, node, sh};
use crate::standalone::standalone_sh;
use crate::userns::{bind, volume};

impl TestNode {
    /// Runs a file action with the given input and returns its exit code, stdout and stderr.
    pub async fn run_file_action(
        &self,
        container: &Container,
        action: FileAction,
        data: &[u8],
    ) -> (i32, Vec<u8>, String) {
        let (session, mut input) =
            self.engine.start_file_operation(&container.id, action).await.unwrap();
        let send = async {
            input.write(data).await;
            input.close();
        };
        let ((code, output, errors), ()) = tokio::join!(collect_session(session), send);
        (code, output, String::from_utf8(errors).unwrap())
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn copies_directory_without_tools_in_image() {
    let node = node().await;
    let script = "mkdir -p /a/b; echo deep > /a/b/file; chmod 640 /a/b/file; echo up; sleep 1000";
    // Copying does not depend on the container's capabilities.
    let spec = ContainerSpec { cap_drop: vec!["ALL".to_owned()], ..sh(script) };
    let container = node.run(spec).await;
    node.wait_for_output(&container, "up").await;
    let pack = FileAction::Pack { path: "/a".into(), name: "copy".to_owned() };
    let (code, archive, errors) = node.run_file_action(&container, pack, b"").await;
    assert_eq!((code, errors.as_str()), (0, ""));
    let unpack =
        FileAction::Unpack { dir: "/data".into(), keep_owners: false, options: Default::default() };
    let (code, _, errors) = node.run_file_action(&container, unpack, &archive).await;
    assert_eq!((code, errors.as_str()), (0, ""));
    let upper = node.config.root.join("containers").join(&container.id).join("upper");
    assert_eq!(fs::read_to_string(upper.join("data/copy/b/file")).unwrap(), "deep\n");

    let describe = |path: &str| FileAction::Describe { path: path.into() };
    let (_, output, _) = node.run_file_action(&container, describe("a/b/file"), b"").await;
    let info: FileInfo = serde_json::from_slice(&output).unwrap();
    assert_eq!((info.name.as_str(), info.size, info.mode & 0o777), ("file", 5, 0o640));
    let (code, _, errors) = node.run_file_action(&container, describe("/none"), b"").await;
    assert!(code == 2 && errors.starts_with("/none: "), "{code} {errors}");
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn copy_does_not_follow_symlinks_to_host() {
    let node = node().await;
    let host = node.dir().join("host");
    fs::create_dir(&host).unwrap();
    fs::write(host.join("secret"), "host data").unwrap();
    let script = format!("ln -s {} /out; echo up; sleep 1000", host.display());
    let container = node.run(sh(&script)).await;
    node.wait_for_output(&container, "up").await;
    let pack = FileAction::Pack { path: "/out/secret".into(), name: "x".to_owned() };
    assert_eq!(node.run_file_action(&container, pack, b"").await.0, 2);
    // The archive creates a symlink and then writes through it.
    let link = node.dir().join("link");
    symlink(&host, &link).unwrap();
    let mut archive = tar::Builder::new(Vec::new());
    archive.follow_symlinks(false);
    archive.append_path_with_name(&link, "escape").unwrap();
    archive.append_path_with_name(host.join("secret"), "escape/written").unwrap();
    let archive = archive.into_inner().unwrap();
    let unpack =
        FileAction::Unpack { dir: "/data".into(), keep_owners: false, options: Default::default() };
    assert_ne!(node.run_file_action(&container, unpack, &archive).await.0, 0);
    assert_eq!(fs::read_dir(&host).unwrap().count(), 1);
    node.remove_all_containers().await;
}

/// Returns an archive with one file.
pub fn archive_with(name: &str, content: &[u8]) -> Vec<u8> {
    let mut header = tar::Header::new_gnu();
    header.set_size(content.len() as u64);
    header.set_mode(0o644);
    header.set_mtime(0);
    let mut archive = tar::Builder::new(Vec::new());
    archive.append_data(&mut header, name, content).unwrap();
    archive.into_inner().unwrap()
}

/// Returns more data than all pipes and memory buffers hold. The period of the pattern is prime, so
/// that reordered chunks are detected.
fn large_content() -> Vec<u8> {
    (0..251).collect::<Vec<u8>>().repeat(32 << 10)
}

/// Returns the content of the entry with the file name `name`.
fn file_in_archive(archive: &[u8], name: &str) -> Vec<u8> {
    let mut archive = tar::Archive::new(archive);
    let mut entries = archive.entries().unwrap().map(Result::unwrap);
    let mut entry = entries.find(|entry| entry.path().unwrap().ends_with(name)).unwrap();

    let mut content = Vec::new();
    entry.read_to_end(&mut content).unwrap();
    content
}

async fn start_action(
    node: &TestNode,
    container: &Container,
    action: FileAction,
) -> (Session, SessionInput) {
    let start = node.engine.start_file_operation(&container.id, action);
    timeout(STEP_TIMEOUT, start).await.expect("container should not stay locked").unwrap()
}

async fn successful_output(session: Session) -> Vec<u8> {
    let (code, output, errors) = collect_session(session).await;
    assert_eq!(code, 0, "{}", String::from_utf8_lossy(&errors));
    output
}

async fn upload(node: &TestNode, container: &Container, directory: &str, archive: &[u8]) {
    let (code, _, errors) =
        node.run_file_action(container, unpack_action(directory), archive).await;
    assert_eq!(code, 0, "{errors}");
}

fn pack_action(directory: &str) -> FileAction {
    FileAction::Pack { path: directory.into(), name: String::new() }
}

fn unpack_action(directory: &str) -> FileAction {
    FileAction::Unpack { dir: directory.into(), keep_owners: false, options: Default::default() }
}

#[tokio::test]
#[ignore = "needs root"]
async fn copy_never_reads_device_swapped_with_file() {
    let node = node().await;
    let canary = Canary::new(&node);
    // A bind mount is not nodev, so this tests the helper's own protection.
    let shared = node.dir().join("shared");
    fs::create_dir(&shared).unwrap();
    let (file, device) = (shared.join("file"), shared.join("device"));
    fs::write(&file, [0; 1024]).unwrap();
    canary.create_device(&device);
    let spec = ContainerSpec { mounts: vec![bind(&shared, "/v")], ..standalone_sh("true") };
    let container = node.create(spec).await;
    let done = Arc::new(AtomicBool::new(false));
    let stop = done.clone();
    let swapper = std::thread::spawn(move || {
        let swap = || renameat_with(CWD, &file, CWD, &device, RenameFlags::EXCHANGE);
        while !stop.load(Ordering::Relaxed) && swap().is_ok() {}
    });
    for _ in 0..30 {
        let pack = FileAction::Pack { path: "/v".into(), name: "v".to_owned() };
        let (code, archive, errors) = node.run_file_action(&container, pack, b"").await;
        canary.assert_not_in(&archive);
        assert_eq!((code, errors.as_str()), (0, ""));
    }
    assert!(!swapper.is_finished(), "failed to swap the files");
    done.store(true, Ordering::Relaxed);
    swapper.join().unwrap();
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn offline_copy_helper_is_confined_and_removes_cgroup() {
    let node = node().await;
    let spec = ContainerSpec { mounts: vec![volume("", "/v")], ..standalone_sh("true") };
    let container = node.create(spec).await;
    upload(&node, &container, "/v", &archive_with("file", &large_content())).await;
    // The helper keeps running until its output is read.
    let (session, _) = start_action(&node, &container, pack_action("/v")).await;
    let find_confined_process = || {
        let pids = fs::read_to_string(node.cgroups().first()?.join("cgroup.procs")).ok()?;
        let process = format!("/proc/{}", pids.lines().next()?);
        let status = fs::read_to_string(format!("{process}/status")).ok()?;
        let has = |line| status.contains(line);
        (has("Seccomp:\t2") && has("CapEff:\t000000000000001b")).then_some(process)
    };
    let poll = timeout(STEP_TIMEOUT, async {
        loop {
            match find_confined_process() {
                Some(process) => break process,
                None => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    });
    let process = poll.await.expect("helper should be confined in its own cgroup");
    let mounts = fs::read_to_string(format!("{process}/mountinfo")).unwrap();
    let options = |target| {
        let mut lines = mounts.lines().map(|line| line.split(' ').collect::<Vec<_>>());
        lines.find(|fields| fields[4] == target).unwrap()[5]
    };
    assert!(options("/").contains("nodev") && options("/v").contains("nodev"), "{mounts}");
    // Any process in the helper's cgroup is denied the host's devices.
    let join = |group: &std::path::PathBuf| format!("echo 0 > {}/cgroup.procs; ", group.display());
    let script = node.cgroups().iter().map(join).collect::<String>() + "true < /dev/kmsg";
    let probe = std::process::Command::new("/bin/busybox").args(["sh", "-c", &script]).output();
    let errors = String::from_utf8(probe.unwrap().stderr).unwrap();
    assert!(errors.contains("/dev/kmsg: Operation not permitted"), "{errors}");
    assert_eq!(collect_session(session).await.0, 0);
    assert!(node.cgroups().is_empty());
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn volume_symlink_cannot_write_to_read_only_root() {
    let node = node().await;
    let shared = node.dir().join("shared");
    fs::create_dir(&shared).unwrap();
    symlink("/data", shared.join("out")).unwrap();
    let mounts = vec![bind(&shared, "/v")];
    let spec = ContainerSpec {
        read_only: true,
        no_new_privileges: true,
        mounts,
        ..standalone_sh("sleep 1000")
    };
    let container = node.create(spec).await;
    let archive = archive_with("file", b"text");
    for is_running in [false, true] {
        if is_running {
            node.engine.start(&container.id).await.unwrap();
        }
        let (code, _, errors) =
            node.run_file_action(&container, unpack_action("/v/out/"), &archive).await;
        assert_eq!(code, EXIT_READ_ONLY, "{errors}");
        assert!(errors.contains("container rootfs is marked read-only"), "{errors}");
        assert_eq!(node.run_file_action(&container, unpack_action("/v"), &archive).await.0, 0);
    }
    let upper = node.config.root.join("containers").join(&container.id).join("upper");
    assert!(!upper.join("data/file").exists());
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn copies_hard_links_repeatedly_before_start() {
    let node = node().await;
    let source = node.dir().join("source");
    fs::create_dir(&source).unwrap();
    fs::write(source.join("a"), "text").unwrap();
    fs::hard_link(source.join("a"), source.join("b")).unwrap();
    let (workdir, mounts) = (Some("/app/dir".to_owned()), vec![bind(&source, "/source")]);
    let container =
        node.create(ContainerSpec { workdir, mounts, ..standalone_sh("stat -c %h b") }).await;
    let pack = FileAction::Pack { path: "/source".into(), name: String::new() };
    let (_, archive, _) = node.run_file_action(&container, pack, b"").await;
    for _ in 0..2 {
        let (code, _, errors) =
            node.run_file_action(&container, unpack_action("/app/dir"), &archive).await;
        assert_eq!((code, errors.as_str()), (0, ""));
    }
    node.engine.start(&container.id).await.unwrap();
    node.wait_for_exit(&container).await;
    assert_eq!(node.log_output(&container).await, "2\n");
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn download_can_be_piped_into_same_stopped_container() {
    let node = node().await;
    let container = node.create(standalone_sh("true")).await;
    let content = large_content();
    upload(&node, &container, "/data", &archive_with("large", &content)).await;

    let (mut source, _) = start_action(&node, &container, pack_action("/data")).await;
    let (destination, mut input) = start_action(&node, &container, unpack_action("/etc")).await;
    while let SessionEvent::Output(LogStream::Stdout, chunk) = source.next().await.unwrap() {
        input.write(&chunk).await;
    }
    input.close();
    successful_output(source).await;
    successful_output(destination).await;

    let (copy, _) = start_action(&node, &container, pack_action("/etc")).await;
    assert!(file_in_archive(&successful_output(copy).await, "large") == content);
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn unread_downloads_do_not_block_diff_start_or_remove() {
    let node = node().await;
    let container = node.create(standalone_sh("true")).await;
    let content = large_content();
    upload(&node, &container, "/data", &archive_with("large", &content)).await;

    let (export, _) = start_action(&node, &container, FileAction::Export).await;
    timeout(STEP_TIMEOUT, node.engine.changes(&container.id)).await.unwrap().unwrap();
    timeout(STEP_TIMEOUT, node.engine.start(&container.id)).await.unwrap().unwrap();
    node.wait_for_exit(&container).await;

    let (copy, _) = start_action(&node, &container, pack_action("/data")).await;
    let remove = node.engine.remove(&container.id, RemoveVolumes::Keep);
    timeout(STEP_TIMEOUT, remove).await.unwrap().unwrap();

    for session in [export, copy] {
        assert!(file_in_archive(&successful_output(session).await, "large") == content);
    }
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn stalled_uploads_do_not_block_start_or_remove() {
    let node = node().await;
    let container = node.create(standalone_sh("sleep 1000")).await;
    let content = large_content();
    let archive = archive_with("large", &content);
    let (head, tail) = archive.split_at(archive.len() / 2);

    let (session, mut input) = start_action(&node, &container, unpack_action("/data")).await;
    input.write(head).await;
    timeout(STEP_TIMEOUT, node.engine.start(&container.id)).await.unwrap().unwrap();
    input.write(tail).await;
    input.close();
    successful_output(session).await;

    let (copy, _) = start_action(&node, &container, pack_action("/data")).await;
    assert!(file_in_archive(&successful_output(copy).await, "large") == content);
    node.engine.kill_and_wait(&container.id).await.unwrap();

    let (session, mut input) = start_action(&node, &container, unpack_action("/data")).await;
    input.write(head).await;
    let remove = node.engine.remove(&container.id, RemoveVolumes::Keep);
    timeout(STEP_TIMEOUT, remove).await.unwrap().unwrap();
    input.write(tail).await;
    input.close();

    let (code, _, errors) = collect_session(session).await;
    let errors = String::from_utf8(errors).unwrap();
    assert!(code == 1 && errors.contains("no such container"), "{code} {errors}");
    node.remove_all_containers().await;
}
