//! `swarmctl` from a machine that is in no cluster: how it gets there, and what each role may do. The nodes of a lab have
//! networks of their own, and the test is in none of them.

mod operator;

use std::fs::Permissions;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use support::{Cluster, Outcome, binary, eventually, program};
use tempfile::TempDir;

mod audit;

const FLAGS: &str = "--docker-api-tcp 0.0.0.0:2376";
const STACK: &str = "com.docker.stack.namespace=shop";

/// A cluster, and a user with contexts.
struct Outside {
    cluster: Cluster,
    home: TempDir,
}

impl Outside {
    fn new(managers: u8, workers: u8) -> Self {
        let cluster = Cluster::with_flags(managers, workers, FLAGS);
        Self { cluster, home: TempDir::new().expect("a folder") }
    }

    /// Makes a client on m1, and imports its file here under its name.
    fn invite(&self, name: &str, flags: &str) {
        let line = format!("swarmctl client create {flags} {name}");
        let mut create = self.cluster.shell_command("m1", &line);
        Outcome::of(create.current_dir(self.home.path())).ok();
        self.ctl("default", &format!("context import {name} {name}.dockercontext")).ok();
    }

    /// `swarmctl LINE` of the user.
    fn command(&self, context: &str, line: &str) -> Command {
        let swarmctl = binary("swarmctl");
        let programs = swarmctl.parent().expect("binaries are in a folder").display();
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = Command::new(&swarmctl);
        command
            .args(line.split(' ').filter(|word| !word.is_empty()))
            .current_dir(self.home.path())
            .env("PATH", format!("{}/bin:{programs}:{path}", self.home.path().display()))
            .env("SWARM_CONFIG", self.home.path().join("config"))
            .env("SWARM_CONTEXT", context)
            .env_remove("SWARM_HOST")
            .env_remove("DOCKER_HOST");
        command
    }

    fn ctl(&self, context: &str, line: &str) -> Outcome {
        Outcome::of(&mut self.command(context, line))
    }

    /// Waits until a client gets in: a node needs a moment for its certificate.
    fn wait_served(&self, context: &str) {
        eventually(&format!("{context} is served"), || {
            let outcome = self.ctl(context, "service ls");
            if outcome.code == Some(0) { Ok(()) } else { Err(outcome.stderr) }
        });
    }
}

#[test]
fn each_role_may_do_what_it_is_for_and_no_more() {
    let outside = Outside::new(1, 1);
    outside.invite("admin", "--role admin");
    outside.invite("ops", "--role operator --stack shop");
    outside.invite("viewer", "--role viewer");
    for name in ["admin", "ops", "viewer"] {
        outside.wait_served(name);
    }
    outside.cluster.sleepers("other", "--constraint node.role==worker");
    outside.cluster.wait_running("m1", "other", 1);
    let create = format!("service create --label {STACK} --name shop_web busybox sleep 1000");
    // What is asked, and whether a viewer, the operator of stack shop, and an admin may.
    let table = [
        (create.as_str(), [false, true, false]),
        ("service ls", [true, true, true]),
        ("service logs shop_web", [true, true, true]),
        ("node ls", [true, true, true]),
        ("ps", [true, true, true]),
        ("info", [true, true, true]),
        ("exec shop_web true", [false, true, true]),
        ("exec other true", [false, false, true]),
        ("exec --privileged shop_web true", [false, false, true]),
        ("cp shop_web:/bin/busybox copied", [false, true, true]),
        ("service scale shop_web=2", [false, true, true]),
        ("service scale other=2", [false, false, true]),
        ("service create -d --name free busybox true", [false, false, true]),
        (
            "service create -d --label com.docker.stack.namespace=shop --name shop_bind \
             --mount type=bind,source=/,target=/host busybox true",
            [false, false, true],
        ),
        ("run --rm busybox true", [false, false, true]),
        ("image ls", [true, true, true]),
        ("join-token -q worker", [false, false, true]),
        ("node update --availability active m1", [false, false, true]),
        ("client ls", [true, true, true]),
        ("client create --role admin more", [false, false, true]),
        // Whose a node is, root on it decides.
        ("leave --force", [false, false, false]),
        ("service rm shop_web", [false, true, false]),
    ];
    for (line, may) in table {
        for (name, may) in ["viewer", "ops", "admin"].into_iter().zip(may) {
            // Its second user would find the name taken, or nothing left.
            if name == "admin" && !may && line != "leave --force" {
                continue;
            }
            let outcome = outside.ctl(name, line);
            assert_eq!(outcome.code == Some(0), may, "{name}: {outcome:?}");
        }
    }
    // Whatever connects to a program of the node would be led to the operator's container.
    let listen = || TcpListener::bind("127.0.0.1:5432").expect("the port is free");
    let _program = outside.cluster.lab().in_network("w1", listen).expect("the host is up");
    let create = format!("service create -d --label {STACK} --name shop_db -p 5432:80 busybox");
    eventually("the managers know whose the port is", || {
        let outcome = outside.ctl("ops", &create);
        if outcome.stderr.contains("port 5432 is used by a process") {
            return Ok(());
        }
        outside.ctl("ops", "service rm shop_db");
        Err(format!("{outcome:?}"))
    });
}

#[test]
fn a_client_that_is_removed_or_expired_is_refused_at_once_also_while_it_listens() {
    let outside = Outside::new(1, 0);
    outside.invite("ops", "--role operator");
    outside.wait_served("ops");
    outside.cluster.sleepers("web", "");
    outside.cluster.wait_running("m1", "web", 1);
    let listen = ["service logs -f web", "exec web sleep 1000"];
    let listening = listen.map(|line| {
        let mut command = outside.command("ops", line);
        Listening(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("it starts"))
    });
    // Its stream is open when its command runs.
    eventually("the command runs", || {
        let found = outside.cluster.ctl("m1", &["exec", "web", "pidof", "sleep"]);
        if found.stdout.split_whitespace().count() == 2 { Ok(()) } else { Err(found.stdout) }
    });
    outside.cluster.ctl("m1", &["client", "revoke", "ops"]).ok();
    eventually("its next command is refused", || {
        let outcome = outside.ctl("ops", "service ls");
        let why = "the cluster has removed this client";
        if outcome.stderr.contains(why) { Ok(()) } else { Err(format!("{outcome:?}")) }
    });
    for mut listening in listening {
        eventually("its stream ends", || match listening.0.try_wait() {
            Ok(Some(_)) => Ok(()),
            other => Err(format!("{other:?}")),
        });
    }
    outside.invite("late", "--role admin --expires 1s");
    eventually("it expires", || {
        let outcome = outside.ctl("late", "service ls");
        if outcome.stderr.contains("has expired") { Ok(()) } else { Err(format!("{outcome:?}")) }
    });
}

/// A command that is killed if the test fails.
struct Listening(Child);

impl Drop for Listening {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn the_other_managers_are_asked_when_one_is_dead() {
    let outside = Outside::new(3, 0);
    outside.invite("admin", "--role admin");
    let endpoint = outside.ctl("admin", "context inspect").ok();
    for node in ["m1", "m2", "m3"] {
        let host = format!("tcp://{}:2376", outside.cluster.address(node));
        assert!(endpoint.contains(&host), "{endpoint}");
    }
    outside.wait_served("admin");
    for (node, others) in [("m1", ["m2", "m3"]), ("m2", ["m1", "m3"])] {
        outside.cluster.lab().kill(node).expect("it runs");
        let began = Instant::now();
        eventually("another manager answers", || {
            let outcome = outside.ctl("admin", "node ls --format {{.Hostname}}");
            let has_all = others.iter().all(|other| outcome.stdout.contains(other));
            if outcome.code == Some(0) && has_all { Ok(()) } else { Err(format!("{outcome:?}")) }
        });
        eprintln!("without {node} after {:?}", began.elapsed());
        outside.cluster.lab_verb("start", &[node]).ok();
        eventually("it is back", || {
            let listed = outside.ctl("admin", "node ls --format {{.Hostname}}|{{.ManagerStatus}}");
            let is_back = !listed.stdout.contains("Unreachable") && listed.code == Some(0);
            if is_back { Ok(()) } else { Err(format!("{listed:?}")) }
        });
    }
}

#[test]
fn a_context_leads_over_a_socket_tls_or_ssh_and_docker_takes_its_file() {
    let outside = Outside::new(1, 0);
    outside.invite("tls", "--role admin");
    outside.wait_served("tls");
    let socket = outside.cluster.lab().env("m1").expect("a node of the lab");
    outside.ctl("default", &format!("context create local --docker host={socket}")).ok();
    // In the place of ssh, a shell on this machine: it has the socket too.
    let ssh = outside.home.path().join("bin/ssh");
    std::fs::create_dir(outside.home.path().join("bin")).expect("a folder");
    let script = "#!/bin/sh\nfor last; do :; done\necho \"$@\" >> ssh.log\nexec sh -c \"$last\"\n";
    std::fs::write(&ssh, script).expect("a script");
    std::fs::set_permissions(&ssh, Permissions::from_mode(0o755)).expect("it can be run");
    let path = socket.strip_prefix("unix://").expect("a socket");
    let host = format!("ssh://root@m1{path}");
    outside.ctl("default", &format!("context create ssh --docker host={host}")).ok();
    for context in ["tls", "local", "ssh"] {
        let shown = outside.ctl(context, "node ls --format {{.Hostname}}").ok();
        assert_eq!(shown, "m1", "{context}");
        let echoed = outside.ctl(context, "run --rm busybox echo hello").ok();
        assert_eq!(echoed, "hello", "{context}");
    }
    let log = std::fs::read_to_string(outside.home.path().join("ssh.log")).expect("it was run");
    assert!(log.contains("-- root@m1 swarmctl --host"), "{log}");

    // A flag before a variable, and the chosen context last.
    outside.ctl("default", "context use tls").ok();
    let mut chosen = outside.command("", "node ls -q");
    Outcome::of(chosen.env_remove("SWARM_CONTEXT")).ok();
    assert!(outside.ctl("tls", "--host unix:///nonexistent node ls").code != Some(0));
    assert_eq!(outside.ctl("nonsense", "--context tls node ls --format {{.Hostname}}").ok(), "m1");
    let listed = outside.ctl("", "context ls").ok();
    assert!(listed.contains("tls *"), "{listed}");
    assert!(outside.ctl("default", "context rm tls").refused().contains("counts at present"));
    outside.ctl("default", "context export tls copy.dockercontext").ok();

    let Some(docker) = program("docker") else { return };
    let docker = |line: &str| {
        let mut command = Command::new(&docker);
        command.args(line.split(' ')).current_dir(outside.home.path());
        Outcome::of(command.env("DOCKER_CONFIG", outside.home.path()).env_remove("DOCKER_HOST"))
    };
    docker("context import cluster copy.dockercontext").ok();
    assert_eq!(docker("--context cluster node ls --format {{.Hostname}}").ok(), "m1");
}
