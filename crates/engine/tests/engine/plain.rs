//! Containers of users: started again and again, with streams for those who attach themselves.

use std::future::ready;
use std::time::Duration;

use swarm_engine::{
    Attachment, Condition, Container, ContainerSpec, FileAction, LogStream, Output, Owner, Phase,
    Resources, SessionInput, Surroundings, TerminalSize,
};
use tokio::time::timeout;

use crate::node::{DEADLINE, Node, node, sh};
use crate::session::collect;

pub fn of_user(line: &str) -> ContainerSpec {
    ContainerSpec { owner: Owner::User, ..sh(line) }
}

/// Names how many containers that end at once are run. Many more than by default find rare losses.
const RUNS: &str = "SWARM_ENGINE_TEST_RUNS";

impl Node {
    async fn attach(&self, container: &Container) -> Attachment {
        self.engine.attach(&container.id).await.unwrap()
    }
}

/// Reads all that a container writes.
async fn whole(mut output: Output) -> (String, String) {
    let (mut out, mut errors) = (Vec::new(), Vec::new());
    while let Some((stream, bytes)) = timeout(DEADLINE, output.next()).await.expect("comes in time")
    {
        let to = if stream == LogStream::Stderr { &mut errors } else { &mut out };
        to.extend_from_slice(&bytes);
    }
    (String::from_utf8(out).unwrap(), String::from_utf8(errors).unwrap())
}

async fn started(attachment: Attachment) -> (Output, SessionInput) {
    timeout(DEADLINE, attachment.started()).await.expect("starts in time").unwrap()
}

#[tokio::test]
async fn who_attaches_before_the_start_gets_every_word() {
    let Some(node) = node().await else { return };
    let runs = std::env::var(RUNS).map_or(10, |runs| runs.parse().unwrap());
    for number in 0..runs {
        for tty in [false, true] {
            let line = format!("echo word {number}; echo wrong {number} >&2");
            let container = node.create(ContainerSpec { tty, ..of_user(&line) }).await;
            let attachment = node.attach(&container).await;
            node.engine.start(&container.id).await.unwrap();
            let heard = whole(started(attachment).await.0).await;
            let (word, wrong) = (format!("word {number}"), format!("wrong {number}"));
            if tty {
                assert_eq!(heard, (format!("{word}\r\n{wrong}\r\n"), String::new()));
            } else {
                assert_eq!(heard, (format!("{word}\n"), format!("{wrong}\n")));
            }
            node.clear().await;
        }
    }
}

#[tokio::test]
async fn what_is_written_before_the_start_arrives_and_the_input_has_an_end() {
    let Some(node) = node().await else { return };
    let spec = ContainerSpec { stdin: true, ..of_user("cat; echo end") };
    let container = node.create(spec).await;
    let attachment = node.attach(&container).await;
    node.engine.start(&container.id).await.unwrap();
    let (output, mut input) = started(attachment).await;
    let long = "0123456789abcdef".repeat(1 << 14);
    input.write(long.as_bytes()).await;
    input.close();
    node.engine.close_input(&container.id).await.unwrap();
    assert!(whole(output).await.0 == format!("{long}end\n"));
    node.clear().await;
}

#[tokio::test]
async fn a_listener_who_sleeps_loses_nothing_and_stops_nobody() {
    let Some(node) = node().await else { return };
    let container = node.create(of_user("seq 1000000")).await;
    let attachment = node.attach(&container).await;
    node.engine.start(&container.id).await.unwrap();
    let (output, _input) = started(attachment).await;
    // It ends although nobody has read anything.
    assert_eq!(node.wait(&container).await.code, 0);
    let heard = whole(output).await.0;
    assert!(heard.lines().count() == 1_000_000 && heard.ends_with("\n1000000\n"));
    node.clear().await;
}

#[tokio::test]
async fn a_terminal_of_the_first_process_has_a_name_a_size_and_signals() {
    let Some(node) = node().await else { return };
    let console = TerminalSize { rows: 24, columns: 80 };
    let line = "trap 'echo caught; exit 3' INT; tty; stty size; while :; do sleep 0.02; done";
    for (init, user) in [(false, None), (true, None), (false, Some("web".to_owned()))] {
        let spec = ContainerSpec { tty: true, stdin: true, console, init, user, ..of_user(line) };
        let container = node.create(spec).await;
        let attachment = node.attach(&container).await;
        node.engine.start(&container.id).await.unwrap();
        let (mut output, mut input) = started(attachment).await;
        let mut heard = String::new();
        while !heard.contains("24 80\r\n") {
            heard += std::str::from_utf8(&output.next().await.unwrap().1).unwrap();
        }
        assert!(heard.starts_with("/dev/pts/0\r\n"), "{heard:?}");
        node.engine.resize(&container.id, TerminalSize { rows: 5, columns: 6 }).await.unwrap();
        input.write(b"\x03").await;
        assert!(whole(output).await.0.contains("caught"));
        assert_eq!(node.wait(&container).await.code, 3);
        node.clear().await;
    }
}

#[tokio::test]
async fn a_container_runs_again_with_its_files_and_what_it_is_given_for_the_run() {
    let Some(mut node) = node().await else { return };
    let line = "echo run >> /runs; cat /runs; grep other /etc/hosts; exit 4";
    let container = node.create(of_user(line)).await;
    node.reopen().await;
    let state = node.engine.inspect(&container.id).unwrap();
    assert_eq!((state.phase, state.pid), (Phase::Created, None), "it was not started yet");
    for run in 1..=2 {
        let next = node.engine.end(&container.id, Condition::NextEnd).unwrap();
        let hosts = vec![("192.0.2.7".parse().unwrap(), format!("other{run}"))];
        let surroundings = Surroundings { hosts, ..Surroundings::default() };
        node.engine.set_up_in(&container.id, surroundings, ready(true)).await.unwrap();
        node.engine.start(&container.id).await.unwrap();
        assert_eq!(timeout(DEADLINE, next).await.unwrap().code, 4);
    }
    let gone = node.engine.set_up_in(&container.id, Surroundings::default(), ready(false));
    assert!(gone.await.unwrap_err().to_string().contains("called off"));
    let said = node.output(&container).await;
    assert_eq!(said, "run\n192.0.2.7\tother1\nrun\nrun\n192.0.2.7\tother2\n");
    let removed = node.engine.end(&container.id, Condition::Removed).unwrap();
    node.clear().await;
    assert_eq!(timeout(DEADLINE, removed).await.unwrap().code, 4);
}

#[tokio::test]
async fn files_are_reached_before_the_start_and_after_the_end() {
    let Some(node) = node().await else { return };
    let container = node.create(of_user("cat /etc/motd; echo left > /left; rm /etc/group")).await;
    let mut archive = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_size(6);
    header.set_mode(0o640);
    header.set_uid(33);
    header.set_gid(34);
    header.set_mtime(0);
    archive.append_data(&mut header, "motd", &b"hello\n"[..]).unwrap();
    let archive = archive.into_inner().unwrap();
    let unpack = FileAction::Unpack { folder: "/etc".into(), keep_owners: true };
    let (session, mut input) = node.engine.open_files(&container.id, unpack).await.unwrap();
    input.write(&archive).await;
    input.close();
    let ended = collect(session).await;
    assert_eq!((ended.0, String::from_utf8_lossy(&ended.2)), (0, "".into()));
    node.engine.start(&container.id).await.unwrap();
    node.wait(&container).await;
    assert_eq!(node.output(&container).await, "hello\n");
    let pack = FileAction::Pack { path: "/left".into(), name: "left".into() };
    let (session, _) = node.engine.open_files(&container.id, pack).await.unwrap();
    let (_, packed, _) = collect(session).await;
    assert!(packed.windows(5).any(|text| text == b"left\n"));
    let changes = node.engine.changes(&container.id).await.unwrap();
    let changes: Vec<_> =
        changes.iter().map(|c| (c.path.to_str().unwrap(), c.kind as u8)).collect();
    assert_eq!(changes, [("/etc", 0), ("/etc/group", 2), ("/etc/motd", 1), ("/left", 1)]);
    node.clear().await;
}

#[tokio::test]
async fn a_container_is_suspended_limited_and_renamed_while_it_runs() {
    let Some(node) = node().await else { return };
    let line = "while :; do echo beat; sleep 0.02; done";
    let container = node.run(ContainerSpec { name: "first".into(), ..of_user(line) }).await;
    node.said(&container, "beat").await;
    node.engine.pause(&container.id).await.unwrap();
    assert!(node.engine.inspect(&container.id).unwrap().is_paused);
    assert!(node.engine.pause(&container.id).await.is_err());
    node.engine.unpause(&container.id).await.unwrap();
    let memory = Resources { memory: Some(64 << 20), ..Resources::default() };
    node.engine.limit(&container.id, memory).await.unwrap();
    assert_eq!(node.engine.usage(&container.id).await.unwrap().memory_limit, Some(64 << 20));
    node.engine.rename(&container.id, "other").await.unwrap();
    assert_eq!(node.engine.inspect("other").unwrap().id, container.id);
    assert!(node.engine.inspect(&container.name).is_err());
    node.engine.pause("other").await.unwrap();
    // A suspended container can be ended like any other.
    let ended = node.engine.stop("other", None, Some(Duration::ZERO)).await.unwrap();
    assert_eq!(ended.code, 137);
    node.clear().await;
}
