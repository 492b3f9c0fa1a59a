//! `stack logs` shows all services of a stack together, those too that come while it follows.

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::sync::mpsc;
use std::time::Duration;

use support::{Cluster, Outcome, Terminal, eventually};

/// How long a line may take: a service is deployed meanwhile.
const LINE_TIMEOUT: Duration = Duration::from_secs(60);

/// A stack of services with these names. Each says its own, and goes on.
fn stack(names: &[&str]) -> String {
    let service = |name: &&str| {
        format!(
            "  {name}:\n    image: busybox\n    stop_signal: SIGKILL\n    \
             command: [\"sh\", \"-c\", \"echo here is {name}; exec sleep 1000\"]\n"
        )
    };
    format!("services:\n{}", names.iter().map(service).collect::<String>())
}

#[test]
fn follow_includes_services_added_later() {
    let cluster = Cluster::with_busybox(1, 1);
    let dir = tempfile::tempdir().expect("a folder");
    let deploy = |names: &[&str]| {
        std::fs::write(dir.path().join("shop.yaml"), stack(names)).expect("writable");
        let line = "swarmctl stack deploy -d -c shop.yaml shop";
        Outcome::run(cluster.shell_command("m1", line).current_dir(dir.path())).ok();
    };
    deploy(&["web", "store"]);
    let logs = |flags: &str| cluster.shell("m1", &format!("swarmctl stack logs {flags} shop"));
    eventually("both have said something", || match logs("--raw") {
        output if output.stdout.lines().count() == 2 => Ok(()),
        output => Err(format!("{output:?}")),
    });
    let output = logs("--no-task-ids").ok();
    assert!(output.lines().any(|line| line.starts_with("shop_web.1@")), "{output}");
    assert!(output.lines().all(|line| !line.contains('\x1b')), "{output}");

    let mut follow = cluster.ctl_command("m1", &["stack", "logs", "--follow", "shop"]);
    let mut follow = follow.stdout(Stdio::piped()).spawn().expect("swarmctl starts");
    let lines = BufReader::new(follow.stdout.take().expect("piped")).lines();
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || lines.map_while(Result::ok).try_for_each(|line| sender.send(line)));
    let mut output: Vec<String> =
        (0..2).map(|_| receiver.recv_timeout(LINE_TIMEOUT).expect("a line")).collect();
    deploy(&["web", "store", "late"]);
    output.push(receiver.recv_timeout(LINE_TIMEOUT).expect("a line of the new service"));
    follow.kill().expect("it runs");
    follow.wait().expect("it ends");
    output.extend(receiver.iter());
    let count = |name: &str| output.iter().filter(|line| line.ends_with(name)).count();
    assert_eq!([count("web"), count("store"), count("late")], [1, 1, 1], "{output:#?}");

    // The first service of the list has the first colour.
    let mut command = cluster.ctl_command("m1", &["stack", "logs", "shop"]);
    let mut terminal = Terminal::run(command.env_remove("NO_COLOR"));
    terminal.wait_for("\x1b[36mshop_late.1.");
    assert_eq!(terminal.wait(), Some(0));
    let missing = cluster.ctl("m1", &["stack", "logs", "none"]).failure();
    assert!(missing.contains("nothing found in stack: none"), "{missing}");
}
