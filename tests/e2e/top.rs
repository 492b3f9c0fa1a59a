//! Rendering and key bindings of `top`. The tests run it in `tmux`, which can capture the screen
//! contents.

use std::path::PathBuf;
use std::process::Command;

use support::{Cluster, Outcome, eventually, find_on_path};
use tempfile::TempDir;

/// Keeps the pane after its command exits, and hides the status bar so that all lines are usable.
const TMUX_CONFIG: &str = "set -g remain-on-exit on\nset -g status off\n";

/// A tmux session running one command. Both are terminated on drop.
struct TmuxSession {
    tmux: PathBuf,
    dir: TempDir,
}

impl TmuxSession {
    /// Runs `command` in an 80x24 terminal.
    fn run(tmux: PathBuf, command: &Command) -> Self {
        let screen = Self { tmux, dir: TempDir::new().expect("failed to create temp directory") };
        let settings = screen.dir.path().join("settings");
        std::fs::write(&settings, TMUX_CONFIG).expect("failed to write tmux config");
        let mut start = screen.command(&["new-session", "-d", "-x", "80", "-y", "24"]);
        start.arg(command.get_program()).args(command.get_args());
        for (name, value) in command.get_envs() {
            match value {
                Some(value) => start.env(name, value),
                None => start.env_remove(name),
            };
        }
        Outcome::run(&mut start).ok();
        screen
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.tmux);
        let file = |name| self.dir.path().join(name);
        command.arg("-S").arg(file("socket")).arg("-f").arg(file("settings")).args(args);
        // `TMUX` is set if the tests themselves run inside tmux.
        command.env_remove("TMUX").env("TERM", "xterm");
        command
    }

    /// Sends keys, specified by their tmux names.
    fn send_keys(&self, keys: &[&str]) {
        Outcome::run(&mut self.command(&[&["send-keys"], keys].concat())).ok();
    }

    /// Waits until the screen contains all of `texts` at the same time.
    fn wait_for_text(&self, texts: &[&str]) {
        eventually(&format!("the screen contains {texts:?}"), || {
            let screen = Outcome::run(&mut self.command(&["capture-pane", "-p"])).ok();
            if texts.iter().all(|text| screen.contains(text)) { Ok(()) } else { Err(screen) }
        });
    }
}

impl Drop for TmuxSession {
    fn drop(&mut self) {
        Outcome::run(&mut self.command(&["kill-server"]));
    }
}

#[test]
#[ignore = "needs root, tmux"]
fn displays_cluster_and_handles_key_bindings() {
    let tmux = find_on_path("tmux");
    let cluster = Cluster::with_busybox(1, 1);
    let line = "echo written by $(hostname); exec sleep 1000";
    cluster.create_service("m1", &["--name", "web", "busybox", "sh", "-c", line]);
    cluster.wait_running("m1", "web", 1);
    let error = cluster.ctl("m1", &["top"]).failure();
    assert!(error.contains("dashboard requires a terminal"), "{error}");

    let screen = TmuxSession::run(tmux, &cluster.ctl_command("m1", &["top"]));
    screen.wait_for_text(&["nodes 2/2 ready   services 1   tasks 1/1 running", "Leader", "web.1"]);
    screen.send_keys(&["s", "3"]);
    screen.wait_for_text(&["scale web to: 3_"]);
    screen.send_keys(&["Enter"]);
    screen.wait_for_text(&["tasks 3/3 running", "web.3", "web.3: running on"]);
    cluster.wait_running("m1", "web", 3);

    // Select a task, open a shell in it, and return.
    screen.send_keys(&["Enter"]);
    screen.wait_for_text(&["1/3, of web"]);
    screen.send_keys(&["/", "b.2", "Enter"]);
    screen.wait_for_text(&["1/1, of web, filter \"b.2\""]);
    screen.send_keys(&["x"]);
    screen.wait_for_text(&["/ #"]);
    screen.send_keys(&["echo $((6 * 7)) > /answer; cat /answer", "Enter"]);
    screen.wait_for_text(&["\n42\n"]);
    screen.send_keys(&["exit", "Enter"]);
    screen.wait_for_text(&["1/1, of web, filter \"b.2\"", "tasks 3/3 running"]);
    assert_eq!(cluster.ctl("m1", &["exec", "web.2", "cat", "/answer"]).ok(), "42");
    screen.send_keys(&["l"]);
    screen.wait_for_text(&["written by"]);
    screen.send_keys(&["C-c"]);
    screen.wait_for_text(&["1/1, of web, filter \"b.2\""]);

    // Draining a node requires confirmation.
    screen.send_keys(&["1", "End", "d"]);
    screen.wait_for_text(&["drain w1 and reschedule its tasks? y/n"]);
    screen.send_keys(&["y"]);
    screen.wait_for_text(&["draining w1", "Drain"]);

    cluster.lab_command("kill", &["m1"]).ok();
    screen.wait_for_text(&["last updated "]);
    cluster.lab_command("start", &["m1"]).ok();
    screen.wait_for_text(&["ready   services 1   tasks 3/3 running"]);

    Outcome::run(&mut screen.command(&["resize-window", "-x", "20", "-y", "24"])).ok();
    screen.wait_for_text(&["terminal too small"]);
    screen.send_keys(&["q"]);
    eventually("top has exited", || {
        let query = ["display-message", "-p", "#{pane_dead}"];
        let pane_dead = Outcome::run(&mut screen.command(&query)).ok();
        if pane_dead == "1" { Ok(()) } else { Err(pane_dead) }
    });
}
