//! Tests for standalone containers: restarts and attached streams.

use std::future::ready;
use std::time::Duration;

use swarm_engine::{
    Attachment, Container, ContainerSpec, FileAction, LogStream, Output, Owner, Phase, Resources,
    SessionInput, StartOptions, TerminalSize, WaitCondition,
};
use tokio::time::timeout;

use crate::exec::collect_session;
use crate::node::{STEP_TIMEOUT, TestNode, node, sh};

pub fn standalone_sh(script: &str) -> ContainerSpec {
    ContainerSpec { owner: Owner::User, ..sh(script) }
}

/// Environment variable with the number of short-lived containers to run. Higher values detect rare
/// output loss.
const RUNS_ENV: &str = "SWARM_ENGINE_TEST_RUNS";

impl TestNode {
    async fn attach(&self, container: &Container) -> Attachment {
        self.engine.attach(&container.id).await.unwrap()
    }
}

/// Reads a container's stdout and stderr until EOF.
async fn read_all(mut output: Output) -> (String, String) {
    let (mut out, mut errors) = (Vec::new(), Vec::new());
    while let Some((stream, bytes)) =
        timeout(STEP_TIMEOUT, output.next()).await.expect("timed out waiting for output")
    {
        let buffer = if stream == LogStream::Stderr { &mut errors } else { &mut out };
        buffer.extend_from_slice(&bytes);
    }
    (String::from_utf8(out).unwrap(), String::from_utf8(errors).unwrap())
}

async fn wait_for_start(attachment: Attachment) -> (Output, SessionInput) {
    timeout(STEP_TIMEOUT, attachment.wait_for_start())
        .await
        .expect("timed out waiting for start")
        .unwrap()
}

#[tokio::test]
#[ignore = "needs root"]
async fn attach_before_start_receives_all_output() {
    let node = node().await;
    let runs = std::env::var(RUNS_ENV).map_or(10, |runs| runs.parse().unwrap());
    for number in 0..runs {
        for tty in [false, true] {
            let script = format!("echo out {number}; echo err {number} >&2");
            let container = node.create(ContainerSpec { tty, ..standalone_sh(&script) }).await;
            let attachment = node.attach(&container).await;
            node.engine.start(&container.id).await.unwrap();
            let received = read_all(wait_for_start(attachment).await.0).await;
            let (stdout, stderr) = (format!("out {number}"), format!("err {number}"));
            if tty {
                assert_eq!(received, (format!("{stdout}\r\n{stderr}\r\n"), String::new()));
            } else {
                assert_eq!(received, (format!("{stdout}\n"), format!("{stderr}\n")));
            }
            node.remove_all_containers().await;
        }
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn attached_stdin_delivers_data_and_eof() {
    let node = node().await;
    let spec = ContainerSpec { stdin: true, ..standalone_sh("cat; echo end") };
    let container = node.create(spec).await;
    let attachment = node.attach(&container).await;
    node.engine.start(&container.id).await.unwrap();
    let (output, mut input) = wait_for_start(attachment).await;
    let long = "0123456789abcdef".repeat(1 << 14);
    input.write(long.as_bytes()).await;
    input.close();
    node.engine.close_stdin(&container.id).await.unwrap();
    assert!(read_all(output).await.0 == format!("{long}end\n"));
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn slow_reader_loses_no_output_and_does_not_block() {
    let node = node().await;
    let container = node.create(standalone_sh("seq 1000000")).await;
    let attachment = node.attach(&container).await;
    node.engine.start(&container.id).await.unwrap();
    let (output, _input) = wait_for_start(attachment).await;
    // The container exits even though its output has not been read.
    assert_eq!(node.wait_for_exit(&container).await.code, 0);
    let received = read_all(output).await.0;
    assert!(received.lines().count() == 1_000_000 && received.ends_with("\n1000000\n"));
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn main_process_tty_has_name_size_and_signals() {
    let node = node().await;
    let console = TerminalSize { rows: 24, columns: 80 };
    let script = "trap 'echo caught; exit 3' INT; tty; stty size; while :; do sleep 0.02; done";
    for (init, user) in [(false, None), (true, None), (false, Some("web".to_owned()))] {
        let spec =
            ContainerSpec { tty: true, stdin: true, console, init, user, ..standalone_sh(script) };
        let container = node.create(spec).await;
        let attachment = node.attach(&container).await;
        node.engine.start(&container.id).await.unwrap();
        let (mut output, mut input) = wait_for_start(attachment).await;
        let mut received = String::new();
        while !received.contains("24 80\r\n") {
            received += std::str::from_utf8(&output.next().await.unwrap().1).unwrap();
        }
        assert!(received.starts_with("/dev/pts/0\r\n"), "{received:?}");
        node.engine.resize(&container.id, TerminalSize { rows: 5, columns: 6 }).await.unwrap();
        input.write(b"\x03").await;
        assert!(read_all(output).await.0.contains("caught"));
        assert_eq!(node.wait_for_exit(&container).await.code, 3);
        node.remove_all_containers().await;
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn restart_keeps_files_and_applies_start_options() {
    let mut node = node().await;
    let script = "echo run >> /runs; cat /runs; grep other /etc/hosts; exit 4";
    let container = node.create(standalone_sh(script)).await;
    node.reopen().await;
    let state = node.engine.inspect(&container.id).unwrap();
    assert_eq!(
        (state.phase, state.pid),
        (Phase::Created, None),
        "container should not be started yet"
    );
    for run in 1..=2 {
        let next = node.engine.wait_for(&container.id, WaitCondition::NextExit).unwrap();
        let hosts = vec![("192.0.2.7".parse().unwrap(), format!("other{run}"))];
        let options = StartOptions { hosts, ..StartOptions::default() };
        node.engine.set_up_with(&container.id, options, ready(true)).await.unwrap();
        node.engine.start(&container.id).await.unwrap();
        assert_eq!(timeout(STEP_TIMEOUT, next).await.unwrap().code, 4);
    }
    let canceled = node.engine.set_up_with(&container.id, StartOptions::default(), ready(false));
    assert!(canceled.await.unwrap_err().to_string().contains("setup canceled"));
    let output = node.log_output(&container).await;
    assert_eq!(output, "run\n192.0.2.7\tother1\nrun\nrun\n192.0.2.7\tother2\n");
    let removed = node.engine.wait_for(&container.id, WaitCondition::Removed).unwrap();
    node.remove_all_containers().await;
    assert_eq!(timeout(STEP_TIMEOUT, removed).await.unwrap().code, 4);
}

#[tokio::test]
#[ignore = "needs root"]
async fn copies_files_before_start_and_after_exit() {
    let node = node().await;
    let container =
        node.create(standalone_sh("cat /etc/motd; echo left > /left; rm /etc/group")).await;
    let mut archive = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_size(6);
    header.set_mode(0o640);
    header.set_uid(33);
    header.set_gid(34);
    header.set_mtime(0);
    archive.append_data(&mut header, "motd", &b"hello\n"[..]).unwrap();
    let archive = archive.into_inner().unwrap();
    let unpack =
        FileAction::Unpack { dir: "/etc".into(), keep_owners: true, options: Default::default() };
    let (session, mut input) =
        node.engine.start_file_operation(&container.id, unpack).await.unwrap();
    input.write(&archive).await;
    input.close();
    let result = collect_session(session).await;
    assert_eq!((result.0, String::from_utf8_lossy(&result.2)), (0, "".into()));
    node.engine.start(&container.id).await.unwrap();
    node.wait_for_exit(&container).await;
    assert_eq!(node.log_output(&container).await, "hello\n");
    let pack = FileAction::Pack { path: "/left".into(), name: "left".into() };
    let (session, _) = node.engine.start_file_operation(&container.id, pack).await.unwrap();
    let (_, packed, _) = collect_session(session).await;
    assert!(packed.windows(5).any(|text| text == b"left\n"));
    let changes = node.engine.changes(&container.id).await.unwrap();
    let changes: Vec<_> =
        changes.iter().map(|c| (c.path.to_str().unwrap(), c.kind as u8)).collect();
    assert_eq!(changes, [("/etc", 0), ("/etc/group", 2), ("/etc/motd", 1), ("/left", 1)]);
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn pauses_updates_and_renames_running_container() {
    let node = node().await;
    let script = "while :; do echo beat; sleep 0.02; done";
    let container = node.run(ContainerSpec { name: "first".into(), ..standalone_sh(script) }).await;
    node.wait_for_output(&container, "beat").await;
    node.engine.pause(&container.id).await.unwrap();
    assert!(node.engine.inspect(&container.id).unwrap().is_paused);
    assert!(node.engine.pause(&container.id).await.is_err());
    node.engine.unpause(&container.id).await.unwrap();
    let memory = Resources { memory: Some(64 << 20), ..Resources::default() };
    node.engine.update_resources(&container.id, memory).await.unwrap();
    assert_eq!(node.engine.usage(&container.id).await.unwrap().memory_limit, Some(64 << 20));
    node.engine.rename(&container.id, "other").await.unwrap();
    assert_eq!(node.engine.inspect("other").unwrap().id, container.id);
    assert!(node.engine.inspect(&container.name).is_err());
    node.engine.pause("other").await.unwrap();
    // A paused container can be stopped.
    let status = node.engine.stop("other", None, Some(Duration::ZERO)).await.unwrap();
    assert_eq!(status.code, 137);
    node.remove_all_containers().await;
}
