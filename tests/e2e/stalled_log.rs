//! A cluster keeps working while standard error of a manager and of its helpers is stalled.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;

use nix::fcntl::OFlag;
use nix::sys::stat::Mode;
use nix::unistd::mkfifo;
use support::{Cluster, DEFAULT_TIMEOUT, eventually};

/// Reboots a host with a full pipe as its log. Writes block while the returned file is open.
fn reboot_with_full_log_pipe(cluster: &Cluster, node: &str) -> File {
    let lab = cluster.lab();
    lab.power_off(node).unwrap();

    let path = lab.log_path(node).unwrap();
    fs::remove_file(&path).unwrap();
    mkfifo(&path, Mode::S_IRWXU).unwrap();
    let mut options = File::options();
    options.read(true).write(true).custom_flags(OFlag::O_NONBLOCK.bits());
    let mut pipe = options.open(&path).unwrap();
    let error = pipe.write_all(&vec![b'\n'; 2 << 20]).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::WouldBlock);

    let booted = lab.up(&|_| {});
    // A failing test prints the log, and would never reach the end of a pipe.
    fs::remove_file(&path).unwrap();
    booted.unwrap();
    lab.wait_ready(node, DEFAULT_TIMEOUT).unwrap();
    pipe
}

#[test]
#[ignore = "needs root"]
fn manager_with_unread_log_pipe_keeps_quorum_runs_tasks_and_exits() {
    // With two managers, every write needs both.
    let cluster = Cluster::with_busybox(2, 0);
    let _pipe = reboot_with_full_log_pipe(&cluster, "m2");
    eventually("the managers have a leader", || cluster.leader("m2"));

    cluster.create_idle("idle", "--mode global");
    cluster.wait_running("m2", "idle", 2);

    cluster.lab().stop("m2").expect("daemon should exit without writing its log");
}
