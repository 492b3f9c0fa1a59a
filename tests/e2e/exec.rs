//! `exec` in tasks, from any manager and from the task's own node.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use support::{Cluster, Outcome, Terminal, eventually, find_tool};

/// Starts a cluster with tasks s.1 and s.2 on the worker w1.
fn cluster() -> Cluster {
    let cluster = Cluster::with_busybox(1, 1);
    let placement = ["--constraint", "node.hostname==w1", "--replicas", "2"];
    cluster.create_service(
        "m1",
        &[&["--name", "s"], &placement[..], &["busybox", "sleep", "1000"]].concat(),
    );
    cluster.wait_running("m1", "s", 2);
    cluster
}

/// Waits until `swarmctl logs s.1` on `node` prints `expected`.
fn wait_for_log(cluster: &Cluster, node: &str, expected: &str) {
    eventually("the task's log is printed", || {
        let output = cluster.ctl(node, &["logs", "s.1"]).ok();
        if output == expected { Ok(()) } else { Err(output) }
    });
}

/// Runs a command with `input` as its standard input.
fn run_with_input(command: &mut Command, input: &str) -> Outcome {
    let line = format!("{command:?}");
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("failed to start command");
    let mut stdin = child.stdin.take().expect("stream should be piped");
    let input = input.to_owned();
    let writer = std::thread::spawn(move || stdin.write_all(input.as_bytes()));
    let output = child.wait_with_output().expect("failed to wait for command");
    writer.join().expect("writer thread panicked").expect("failed to write input");
    Outcome::from_output(line, output)
}

#[test]
#[ignore = "needs root"]
fn interactive_exec_reaches_task_on_remote_node() {
    let cluster = cluster();
    let shell = cluster.ctl_command("m1", &["exec", "-it", "-e", "PS1=> ", "s.2", "sh"]);
    let mut terminal = Terminal::run(&shell);
    terminal.wait_for("> ");
    terminal.type_keys("tty; stty size; echo $TERM\n");
    let output = terminal.wait_for("xterm\r\n");
    assert!(output.contains("/dev/pts/0\r\n24 80\r\n"), "{output:?}");
    terminal.resize(50, 132);
    eventually("the container's terminal is resized", || {
        terminal.type_keys("stty size\n");
        let output = terminal.wait_for("\n> ");
        if output.contains("50 132") { Ok(()) } else { Err(output) }
    });
    // Ctrl-C interrupts the command, not the shell.
    terminal.type_keys("echo begun; sleep 1000\n");
    terminal.wait_for("\nbegun");
    terminal.type_keys("\x03");
    terminal.type_keys("exit 5\n");
    assert_eq!(terminal.wait(), Some(5));

    // The command keeps running after the client detaches.
    let line = "echo up; while [ ! -e /go ]; do usleep 10000; done; touch /left";
    let mut terminal =
        Terminal::run(&cluster.ctl_command("m1", &["exec", "-it", "s.2", "sh", "-c", line]));
    terminal.wait_for("up");
    terminal.type_keys("\x10\x11");
    assert_eq!(terminal.wait(), Some(0));
    cluster.ctl("m1", &["exec", "s.2", "touch", "/go"]).ok();
    eventually("the detached command completes", || {
        match cluster.ctl("m1", &["exec", "s.2", "ls", "/left"]) {
            outcome if outcome.code == Some(0) => Ok(()),
            missing => Err(missing.stderr),
        }
    });
}

#[test]
#[ignore = "needs root"]
fn name_takes_precedence_over_an_abbreviated_id() {
    let cluster = Cluster::with_busybox(1, 1);
    let swarmctl = |args: &str| cluster.shell("m1", &format!("swarmctl {args}"));
    let id = swarmctl("run -d --hostname unrelated busybox sleep 1000").ok();
    assert_eq!(swarmctl(&format!("exec {} hostname", &id[..4])).ok(), "unrelated");

    let service = &id[..5];
    cluster.create_idle(service, "--hostname task --constraint node.hostname==w1");
    cluster.wait_running("m1", service, 1);
    assert_eq!(swarmctl(&format!("exec {service} hostname")).ok(), "task");

    let task_id = swarmctl(&format!("service ps -q {service}")).ok();
    for name in [&id[..6], &task_id[..6]] {
        let run = format!("run -d --node w1 --name {name} --hostname remote busybox sleep 1000");
        let remote_id = swarmctl(&run).ok();
        assert_eq!(swarmctl(&format!("exec {name} hostname")).ok(), "remote");

        // In a large cluster, a name that does not exist would match some container.
        let error = swarmctl(&format!("exec {} hostname", &remote_id[..8])).failure();
        assert!(error.contains("no such container"), "{error}");
    }

    let bridge_id = swarmctl("network create -d bridge unrelated").ok();
    let overlay = &bridge_id[..4];
    swarmctl(&format!("network create -d overlay --attachable --subnet 10.77.0.0/24 {overlay}"))
        .ok();
    for (network, is_overlay) in [(overlay, true), (&bridge_id[..5], false)] {
        let addresses = swarmctl(&format!("run --rm --network {network} busybox ip address")).ok();
        assert_eq!(addresses.contains("10.77.0."), is_overlay, "{addresses}");
    }

    cluster.lab().kill("w1").unwrap();
    let error = swarmctl(&format!("rm -f {}", &id[..6])).failure();
    assert!(error.contains("may also be a name (unreachable nodes: w1)"), "{error}");
}

#[test]
#[ignore = "needs root"]
fn exec_forwards_streams_exit_code_and_user() {
    let cluster = cluster();
    let exec = |args: &[&str]| cluster.ctl("m1", &[&["exec"], args].concat());
    let sh = |flags: &[&str], line| exec(&[flags, &["s.1", "sh", "-c", line]].concat());
    let large_input = "0123456789abcdef".repeat(1 << 16);
    let echo =
        run_with_input(&mut cluster.ctl_command("m1", &["exec", "-i", "s.1", "cat"]), &large_input);
    assert!(echo.stdout == large_input && echo.code == Some(0), "{} bytes", echo.stdout.len());

    let flags = ["-u", "1000:1000", "-w", "/etc", "-e", "A=b"];
    let outcome = sh(&flags, "echo $A $PWD $(id -u); echo wrong >&2; exit 7");
    let expected = (Some(7), "b /etc 1000\n", "wrong\n");
    assert_eq!((outcome.code, &*outcome.stdout, &*outcome.stderr), expected);
    for (command, code) in [("nothere", 127), ("/etc/passwd", 126)] {
        let outcome = exec(&["s.1", command]);
        assert_eq!(outcome.code, Some(code), "{outcome:#?}");
        outcome.failure();
    }
    exec(&["-d", "s.1", "sh", "-c", "seq 99999; touch /done"]).ok();
    eventually("the detached command completes", || match exec(&["s.1", "ls", "/done"]) {
        outcome if outcome.code == Some(0) => Ok(()),
        missing => Err(missing.stderr),
    });

    let task_ids = cluster.ctl("m1", &["service", "ps", "-q", "s"]).ok();
    let task = task_ids.lines().next().expect("service should have a task");
    assert_eq!(exec(&[task, "echo", "found"]).ok(), "found");
    let ambiguous = exec(&["s", "true"]).failure();
    assert!(ambiguous.contains("specify one of: s.1 on w1, s.2 on w1"), "{ambiguous}");
    assert!(exec(&["t.1", "true"]).failure().contains("no such container, task or service: t.1"));
    // The `since` and `before` filters accept a task on any node.
    let filtered = |key: &str| {
        let filter = format!("{key}=s.1");
        let args = ["ps", "--nodes", "--format", "{{.Names}}", "--filter", &filter];
        cluster.ctl("m1", &args).ok()
    };
    let names = filtered("since") + &filtered("before");
    assert!(names.contains("s.2") && !names.contains("s.1"), "{names}");
    let read_caps = ["s.1", "grep", "CapEff", "/proc/self/status"];
    assert_ne!(exec(&read_caps).ok(), exec(&[&["--privileged"][..], &read_caps].concat()).ok());

    let dir = tempfile::tempdir().expect("failed to create temp directory");
    std::fs::create_dir(dir.path().join("site")).expect("failed to create directory");
    std::fs::write(dir.path().join("site/page"), "hello").expect("failed to write file");
    let path = |name: &str| dir.path().join(name).display().to_string();
    cluster.ctl("m1", &["cp", &path("site"), "s.1:/srv"]).ok();
    assert_eq!(exec(&["s.1", "cat", "/srv/page"]).ok(), "hello");
    cluster.ctl("m1", &["cp", "s.1:/srv/page", &path("back")]).ok();
    assert_eq!(std::fs::read_to_string(path("back")).expect("failed to read copied file"), "hello");
    let missing = cluster.ctl("m1", &["cp", "s.1:/none", &path("none")]).failure();
    assert!(missing.contains(":/none: no such file"), "{missing}");

    // A worker can only resolve its own tasks.
    assert_eq!(cluster.ctl("w1", &["exec", "s.2", "echo", "here"]).ok(), "here");
    let unknown = cluster.ctl("w1", &["exec", "t.1", "true"]);
    assert!(unknown.stderr.contains("this node is a worker"), "{unknown:#?}");
    sh(&[], "echo logged > /proc/1/fd/1").ok();
    wait_for_log(&cluster, "w1", "logged");

    // The command receives a hangup when its client disconnects.
    let is_running = || sh(&[], "ps | grep -c '[s]leep 999'").stdout == "1\n";
    for input in ["--env=STDIN=closed", "--interactive"] {
        let mut sleeping = cluster.ctl_command("m1", &["exec", input, "s.1", "sleep", "999"]);
        let mut sleeping =
            sleeping.stdin(Stdio::piped()).spawn().expect("failed to start swarmctl");
        eventually("the command is running", || is_running().then_some(()).ok_or_else(String::new));
        sleeping.kill().expect("failed to kill swarmctl");
        sleeping.wait().expect("failed to wait for swarmctl");
        eventually("the command has exited", || {
            (!is_running()).then_some(()).ok_or_else(String::new)
        });
    }
}

#[test]
#[ignore = "needs root, docker"]
fn docker_cli_execs_and_attaches_to_task_container() {
    let docker = find_tool("docker");
    let cluster = Cluster::with_busybox(1, 0);
    let line = "while [ ! -e /go ]; do echo beat; usleep 20000; done; echo err >&2; exit 3";
    let flags = ["--name", "s", "--restart-condition", "none", "busybox", "sh", "-c", line];
    cluster.create_service("m1", &flags);
    cluster.wait_running("m1", "s", 1);
    let host = format!("unix://{}", cluster.docker_socket("m1").display());
    let command = |args: &[&str]| {
        let mut command = Command::new(&docker);
        command.args(["--host", &host]).args(args);
        command
    };
    let run = |args: &[&str]| Outcome::run(&mut command(args));
    let container = run(&["ps", "-q"]).ok();
    let exec = |args: &[&str]| run(&[&["exec"], args].concat());

    let flags = ["-u", "1000", "-w", "/etc", "-e", "A=b", &container, "sh", "-c"];
    let outcome = exec(&[&flags[..], &["echo $A $PWD $(id -u); echo wrong >&2; exit 7"]].concat());
    let expected = (Some(7), "b /etc 1000\n", "wrong\n");
    assert_eq!((outcome.code, &*outcome.stdout, &*outcome.stderr), expected);
    assert_eq!(exec(&[&container, "nothere"]).code, Some(127));
    let echo = run_with_input(&mut command(&["exec", "-i", &container, "cat"]), "to and fro\n");
    assert_eq!((echo.code, &*echo.stdout), (Some(0), "to and fro\n"));

    let shell = command(&["exec", "-it", "-e", "PS1=> ", &container, "sh"]);
    let mut terminal = Terminal::run(&shell);
    terminal.wait_for("> ");
    eventually("the container's terminal size matches the client's", || {
        terminal.type_keys("stty size\n");
        let output = terminal.wait_for("\n> ");
        if output.contains("24 80") { Ok(()) } else { Err(output) }
    });
    terminal.type_keys("exit 5\n");
    assert_eq!(terminal.wait(), Some(5));

    let mut attached = command(&["attach", &container]);
    let attached = attached.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut attached = attached.expect("failed to start docker");
    let mut lines = BufReader::new(attached.stdout.take().expect("stream should be piped")).lines();
    assert_eq!(
        lines.next().expect("output should not be empty").expect("failed to read line"),
        "beat"
    );
    exec(&["-d", &container, "touch", "/go"]).ok();
    lines.for_each(|line| assert_eq!(line.expect("failed to read line"), "beat"));
    let outcome =
        Outcome::from_output("docker attach".into(), attached.wait_with_output().unwrap());
    assert_eq!((outcome.code, &*outcome.stderr), (Some(3), "err\n"));
}

#[test]
#[ignore = "needs root"]
fn copy_of_followed_symlink_keeps_link_name() {
    let cluster = cluster();
    let line = "mkdir /e; touch /.profile /e/key; ln -s /.profile /file; ln -s /e/. /directory";
    cluster.ctl("m1", &["exec", "s.1", "sh", "-c", line]).ok();
    let dir = tempfile::tempdir().expect("failed to create temp directory");
    for source in ["s.1:/file", "s.1:/directory"] {
        cluster.ctl("m1", &["cp", "-L", source, &dir.path().display().to_string()]).ok();
    }
    let exists =
        ["file", "directory/key", ".profile", "key"].map(|name| dir.path().join(name).exists());
    assert_eq!(exists, [true, true, false, false]);
}
