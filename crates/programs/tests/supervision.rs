//! Supervision of real processes, with `swarmd-sockets` as the helper.

use std::os::unix::net::UnixListener;
use std::process::Command;
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use swarm_supervisor::socket_keeper::protocol::Request;
use swarm_supervisor::{Instance, Supervisor};

const TIMEOUT: Duration = Duration::from_secs(20);

/// Returns a supervisor and a channel that receives the PID of each process that it starts.
fn keeper_supervisor() -> (Supervisor, Receiver<Pid>) {
    let (sender, pids) = mpsc::channel();
    let supervisor = Supervisor::new(vec![env!("CARGO_BIN_EXE_swarmd-sockets").into()]);
    let supervisor = supervisor.with_spawn(move |mut command| {
        command.spawn().inspect(|child| _ = sender.send(Pid::from_child(child)))
    });
    (supervisor, pids)
}

#[test]
fn new_daemon_adopts_running_process() {
    let dir = tempfile::tempdir().unwrap();
    let (control, path) = (dir.path().join("run/control"), dir.path().join("docker.sock"));
    let listener = UnixListener::bind(&path).unwrap();
    let mut first = Instance::<Request>::new(keeper_supervisor().0, control.clone());
    first.client().unwrap().store(&path, listener).unwrap();
    drop(first);
    let (supervisor, pids) = keeper_supervisor();
    let mut second = Instance::<Request>::new(supervisor, control.clone());
    let inherited = second.client().unwrap().fetch(&path).unwrap();
    second.stop().unwrap();
    assert!(inherited.is_some());
    assert!(pids.try_recv().is_err(), "no process should be started");
    assert!(!control.exists());
}

#[test]
fn reports_exit_and_restarts_killed_process() {
    let dir = tempfile::tempdir().unwrap();
    let ((supervisor, pids), (sender, exits)) = (keeper_supervisor(), mpsc::channel());
    let supervisor = supervisor.on_exit(move || _ = sender.send(()));
    let mut keeper = Instance::<Request>::new(supervisor, dir.path().join("control"));
    keeper.client().unwrap().fetch(dir.path()).unwrap();
    kill_process(pids.try_recv().unwrap(), Signal::KILL).unwrap();
    exits.recv_timeout(TIMEOUT).unwrap();
    keeper.client().unwrap().fetch(dir.path()).unwrap_err();
    assert!(!keeper.is_connected());
    // The killed process may close its listener later than its connections.
    let deadline = Instant::now() + TIMEOUT;
    while let Err(error) = keeper.client().unwrap().fetch(dir.path()) {
        assert!(Instant::now() < deadline, "{error}");
    }
    keeper.stop().unwrap();
    assert_eq!(pids.try_iter().count(), 1);
}

#[test]
fn hung_process_is_killed_without_a_request() {
    let dir = tempfile::tempdir().unwrap();
    let (supervisor, pids) = keeper_supervisor();
    let (sender, exits) = mpsc::channel();
    let mut supervisor = supervisor.on_exit(move || _ = sender.send(()));
    let client = supervisor.start::<Request>(&dir.path().join("control")).unwrap();

    kill_process(pids.try_recv().unwrap(), Signal::STOP).unwrap();

    if exits.recv_timeout(2 * TIMEOUT).is_err() {
        client.kill().unwrap();
        panic!("the stopped process was not killed");
    }
}

#[test]
fn new_daemon_replaces_hung_process() {
    let dir = tempfile::tempdir().unwrap();
    let control = dir.path().join("control");
    let (mut supervisor, pids) = keeper_supervisor();
    drop(supervisor.start::<Request>(&control).unwrap());
    kill_process(pids.try_recv().unwrap(), Signal::STOP).unwrap();

    let mut keeper = Instance::<Request>::new(supervisor, control);
    keeper.client().unwrap().fetch(dir.path()).unwrap();
    keeper.stop().unwrap();

    assert_eq!(pids.try_iter().count(), 1);
}

#[test]
fn reports_exit_during_startup() {
    let dir = tempfile::tempdir().unwrap();
    let mut supervisor = Supervisor::new(vec!["false".into()]);
    let error = supervisor.start::<Request>(&dir.path().join("control")).unwrap_err();
    assert!(error.to_string().starts_with("swarmd-sockets exited during startup"), "{error}");
}

#[test]
fn prints_usage_without_arguments() {
    let output = Command::new(env!("CARGO_BIN_EXE_swarmd-sockets")).output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(stderr.contains("started by swarmd"), "{stderr}");
    assert_eq!(output.status.code(), Some(64));
}
