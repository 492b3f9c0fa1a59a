//! Tests for exec sessions with pipes and terminals.

use std::time::Duration;

use swarm_engine::{
    Command, Container, EngineError, LogStream, Session, SessionEvent, SessionInput, StreamOptions,
    TerminalSize,
};
use tokio::time::timeout;

use crate::node::{STEP_TIMEOUT, TestNode, node, sh};

const PIPES: StreamOptions = StreamOptions { terminal: None, stdin: true, detached: false };
const TERMINAL: StreamOptions = StreamOptions {
    terminal: Some(TerminalSize { rows: 24, columns: 80 }),
    stdin: true,
    detached: false,
};

/// Environment variable with the number of short-lived commands to run. Higher values detect rare
/// output loss.
const RUNS_ENV: &str = "SWARM_ENGINE_TEST_RUNS";

/// Returns a command that runs a shell script as `user`.
pub fn command(script: &str, user: Option<&str>) -> Command {
    let args = ["sh", "-c", script].map(str::to_owned).to_vec();
    Command { args, user: user.map(str::to_owned), ..Command::default() }
}

impl TestNode {
    async fn start_session(
        &self,
        container: &Container,
        script: &str,
        streams: StreamOptions,
    ) -> (Session, SessionInput) {
        self.engine.open_session(&container.id, command(script, None), streams).await.unwrap()
    }

    /// Runs a command without input and returns its exit code, stdout and stderr.
    pub async fn run_session(
        &self,
        container: &Container,
        command: Command,
        streams: StreamOptions,
    ) -> (i32, String, String) {
        let (session, input) =
            self.engine.open_session(&container.id, command, streams).await.unwrap();
        let result = collect_session_text(session).await;
        drop(input);
        result
    }

    /// Waits until `file` exists in the container.
    async fn wait_for_file(&self, container: &Container, file: &str) {
        let path = self.config.root.join("containers").join(&container.id).join("upper").join(file);
        let poll = async {
            let mut tick = tokio::time::interval(Duration::from_millis(5));
            while !path.exists() {
                tick.tick().await;
            }
        };
        timeout(STEP_TIMEOUT, poll).await.expect("timed out waiting for file");
    }
}

/// Reads a session to completion and returns its exit code, stdout and stderr.
pub async fn collect_session(mut session: Session) -> (i32, Vec<u8>, Vec<u8>) {
    let (mut output, mut errors) = (Vec::new(), Vec::new());
    loop {
        let event = timeout(STEP_TIMEOUT, session.next())
            .await
            .expect("timed out waiting for session event");
        match event.unwrap() {
            SessionEvent::Output(LogStream::Stderr, bytes) => errors.extend_from_slice(&bytes),
            SessionEvent::Output(_, bytes) => output.extend_from_slice(&bytes),
            SessionEvent::Exited(status) => return (status.code, output, errors),
        }
    }
}

async fn collect_session_text(session: Session) -> (i32, String, String) {
    let (code, output, errors) = collect_session(session).await;
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (code, text(output), text(errors))
}

/// Reads until the command has written `text`.
async fn read_until(session: &mut Session, text: &str) -> String {
    let mut output = String::new();
    while !output.contains(text) {
        let event = timeout(STEP_TIMEOUT, session.next())
            .await
            .expect("timed out waiting for session event");
        match event.unwrap() {
            SessionEvent::Output(_, bytes) => output += std::str::from_utf8(&bytes).unwrap(),
            SessionEvent::Exited(status) => {
                panic!("command exited with code {}: {output}", status.code)
            }
        }
    }
    output
}

#[tokio::test]
#[ignore = "needs root"]
async fn pipes_are_separate_and_stdin_closes() {
    let node = node().await;
    let container = node.run(sh("sleep 1000")).await;
    let script = "cat; echo wrong >&2; echo $A $(id -u) $PWD; ls /proc/self/fd; exit 7";
    let command = Command {
        env: vec!["A=b".to_owned()],
        workdir: Some("/etc".to_owned()),
        ..command(script, Some("web"))
    };
    let (session, mut input) =
        node.engine.open_session(&container.id, command, PIPES).await.unwrap();
    // Larger than the pipe buffer.
    let long = "0123456789abcdef".repeat(1 << 14);
    let write = async {
        input.write(long.as_bytes()).await;
        input.close();
    };
    let ((code, output, errors), ()) = tokio::join!(collect_session_text(session), write);
    // Descriptor 3 is the directory being listed.
    let expected = format!("{long}b 33 /etc\n0\n1\n2\n3\n");
    assert!(output == expected, "{} bytes", output.len());
    assert_eq!((code, errors.as_str()), (7, "wrong\n"));
    let no_input = StreamOptions { stdin: false, ..PIPES };
    let cat = crate::exec::command("cat; echo end > /dev/stdout", Some("web"));
    assert_eq!(node.run_session(&container, cat, no_input).await, (0, "end\n".into(), "".into()));
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn only_privileged_exec_gains_capabilities() {
    let node = node().await;
    let container = node.run(sh("sleep 1000")).await;
    let script = "mount -t tmpfs none /dev/shm && echo mounted";
    let (code, output, _) = node.run_session(&container, command(script, None), PIPES).await;
    assert_ne!((code, &*output), (0, "mounted\n"));
    let privileged = Command { privileged: true, ..command(script, None) };
    let expected = (0, "mounted\n".into(), "".into());
    assert_eq!(node.run_session(&container, privileged, PIPES).await, expected);
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn exec_tty_has_name_size_and_signals() {
    let node = node().await;
    let container = node.run(sh("sleep 1000")).await;
    let script = "tty; echo $TERM; stty size; PS1='> ' exec sh";
    let (mut session, mut input) = node.start_session(&container, script, TERMINAL).await;
    let output = read_until(&mut session, "> ").await;
    assert!(output.starts_with("/dev/pts/0\r\nxterm\r\n24 80\r\n"), "{output:?}");
    input.terminal.as_ref().unwrap().resize(TerminalSize { rows: 50, columns: 132 });
    input.write(b"stty size\n").await;
    read_until(&mut session, "50 132\r\n").await;
    // The shell must survive the interrupt. The command prints a marker once it is in the
    // foreground.
    input.write(b"sh -c 'echo ready; exec sleep 1000'\n").await;
    read_until(&mut session, "\nready").await;
    input.write(b"\x03").await;
    input.write(b"echo $((40 + 2)); exit 5\n").await;
    let (code, output, _) = collect_session_text(session).await;
    assert!(code == 5 && output.contains("\n42\r\n"), "{code} {output:?}");
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn invalid_command_fails_with_shell_exit_code() {
    let node = node().await;
    let container = node.run(sh("sleep 1000")).await;
    for streams in [PIPES, TERMINAL, StreamOptions { detached: true, ..StreamOptions::default() }] {
        for (name, code) in [("nothere", 127), ("/etc/passwd", 126)] {
            let command = Command { args: vec![name.to_owned()], ..Command::default() };
            let result = node.engine.open_session(&container.id, command, streams).await;
            assert_eq!(result.unwrap_err().exit_code(), Some(code), "{name}");
        }
    }
    let unknown = command("true", Some("no-such-user"));
    let error = node.engine.open_session(&container.id, unknown, PIPES).await.unwrap_err();
    assert!(error.to_string().contains("unable to find user no-such-user"), "{error}");
    node.engine.stop(&container.id, None, Some(Duration::ZERO)).await.unwrap();
    let late = node.engine.open_session(&container.id, command("true", None), PIPES).await;
    assert!(matches!(late, Err(EngineError::InvalidState { state: "exited", .. })), "{late:?}");
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn short_lived_exec_loses_no_output() {
    let node = node().await;
    let container = node.run(sh("sleep 1000")).await;
    let runs = std::env::var(RUNS_ENV).map_or(20, |runs| runs.parse().unwrap());
    for number in 0..runs {
        let script = format!("echo out {number}; echo err {number} >&2");
        let (stdout, stderr) = (format!("out {number}"), format!("err {number}"));
        let piped = node.run_session(&container, command(&script, None), PIPES).await;
        assert_eq!(piped, (0, format!("{stdout}\n"), format!("{stderr}\n")));
        let merged = node.run_session(&container, command(&script, None), TERMINAL).await;
        assert_eq!(merged, (0, format!("{stdout}\r\n{stderr}\r\n"), String::new()));
    }
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn stalled_reader_does_not_block_other_commands() {
    let node = node().await;
    let container = node.run(sh("while :; do echo beat; sleep 0.05; done")).await;
    // These sessions are never read, so the commands block indefinitely.
    let stalled_pipe = node.start_session(&container, "yes", PIPES).await;
    let stalled_tty = node.start_session(&container, "yes", TERMINAL).await;
    let (code, output, _) = node.run_session(&container, command("seq 9999", None), PIPES).await;
    assert_eq!((code, output.lines().count()), (0, 9999));
    node.wait_for_output(&container, "beat").await;
    drop((stalled_pipe, stalled_tty));
    let wait_exited = async {
        loop {
            let processes = node.run_session(&container, command("ps", None), PIPES).await.1;
            if !processes.contains("yes") {
                return;
            }
        }
    };
    timeout(STEP_TIMEOUT, wait_exited)
        .await
        .expect("commands should exit after the reader disconnects");
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn detached_exec_does_not_block_on_output() {
    let node = node().await;
    let container = node.run(sh("sleep 1000")).await;
    let script = |file: &str| {
        format!("while [ ! -e /go ]; do sleep 0.01; done; seq 99999; touch /{file}; exit 3")
    };
    for (file, streams) in [("pipes", PIPES), ("terminal", TERMINAL)] {
        let (mut session, input) = node.start_session(&container, &script(file), streams).await;
        session.detach().await;
        drop((session, input));
    }
    let detached = StreamOptions { detached: true, ..StreamOptions::default() };
    let (session, _) = node.start_session(&container, &script("never"), detached).await;
    drop(node.start_session(&container, &script("dropped"), detached).await);
    node.run_session(&container, command("touch /go", None), PIPES).await;
    for file in ["pipes", "terminal", "dropped"] {
        node.wait_for_file(&container, file).await;
    }
    // The exit status is reported even if the output is discarded.
    assert_eq!(collect_session_text(session).await, (3, String::new(), String::new()));
    node.remove_all_containers().await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn stopping_container_terminates_exec_sessions() {
    let node = node().await;
    let container = node.run(sh("sleep 1000")).await;
    let (mut session, _input) =
        node.start_session(&container, "echo up; exec sleep 1000", PIPES).await;
    read_until(&mut session, "up").await;
    node.engine.stop(&container.id, None, Some(Duration::ZERO)).await.unwrap();
    assert_eq!(collect_session_text(session).await.0, 137);
    node.remove_all_containers().await;
}
