//! Remote use of `swarmctl`: contexts, transports and role permissions. Lab nodes run in separate
//! network namespaces, so the test process acts as a machine outside the cluster.

mod operator;

use std::fs::Permissions;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use support::{Cluster, Outcome, binary, eventually, find_tool};
use tempfile::TempDir;

mod audit;
mod setting;

const STACK_LABEL: &str = "com.docker.stack.namespace=shop";

/// A cluster and a remote user's home directory, which holds the user's contexts.
struct RemoteUser {
    cluster: Cluster,
    home: TempDir,
}

impl RemoteUser {
    fn new(managers: u8, workers: u8) -> Self {
        Self::with_cluster(Cluster::with_busybox(managers, workers))
    }

    fn with_cluster(cluster: Cluster) -> Self {
        cluster.ctl("m1", &["cluster", "update", "--remote-api", "on"]).ok();
        Self { cluster, home: TempDir::new().expect("failed to create temp directory") }
    }

    /// Creates a client on m1 and imports its context file under the same name.
    fn add_client(&self, name: &str, flags: &str) {
        let line = format!("swarmctl client create {flags} {name}");
        let mut create = self.cluster.shell_command("m1", &line);
        Outcome::run(create.current_dir(self.home.path())).ok();
        self.ctl("default", &format!("context import {name} {name}.dockercontext")).ok();
    }

    /// Builds a `swarmctl` command that runs as the remote user.
    fn command(&self, context: &str, line: &str) -> Command {
        let swarmctl = binary("swarmctl");
        let bin_dir = swarmctl.parent().expect("binary should have a parent directory").display();
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = Command::new(&swarmctl);
        command
            .args(line.split(' ').filter(|arg| !arg.is_empty()))
            .current_dir(self.home.path())
            .env("PATH", format!("{}/bin:{bin_dir}:{path}", self.home.path().display()))
            .env("SWARM_CONFIG", self.home.path().join("config"))
            .env("SWARM_CONTEXT", context)
            .env_remove("SWARM_HOST")
            .env_remove("DOCKER_HOST");
        command
    }

    fn ctl(&self, context: &str, line: &str) -> Outcome {
        Outcome::run(&mut self.command(context, line))
    }

    /// Waits until the client's requests succeed. The node needs a moment to obtain its
    /// certificate.
    fn wait_authorized(&self, context: &str) {
        eventually(&format!("{context} is authorized"), || {
            let outcome = self.ctl(context, "service ls");
            if outcome.code == Some(0) { Ok(()) } else { Err(outcome.stderr) }
        });
    }
}

#[test]
#[ignore = "needs root"]
fn enforces_role_permissions() {
    let remote = RemoteUser::new(1, 1);
    remote.add_client("admin", "--role admin");
    remote.add_client("ops", "--role operator --stack shop");
    remote.add_client("viewer", "--role viewer");
    for name in ["admin", "ops", "viewer"] {
        remote.wait_authorized(name);
    }
    remote.cluster.create_idle("other", "--constraint node.role==worker");
    remote.cluster.wait_running("m1", "other", 1);
    let create = format!("service create --label {STACK_LABEL} --name shop_web busybox sleep 1000");
    // Each command, and whether it is allowed for a viewer, the operator of stack `shop`, and an
    // admin.
    let cases = [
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
            [false, false, false],
        ),
        ("run --rm busybox true", [false, false, true]),
        ("image ls", [true, true, true]),
        ("cluster join-token -q worker", [false, false, true]),
        ("node update --availability active m1", [false, false, true]),
        ("cluster update --remote-ui on", [false, false, true]),
        ("client ls", [true, true, true]),
        ("stack policy inspect shop", [true, true, true]),
        ("stack policy set --allow port=5432 shop", [false, false, true]),
        ("client create --role admin more", [false, false, true]),
        // Only root on a node may change its cluster membership.
        ("cluster leave --force", [false, false, false]),
        ("service rm shop_web", [false, true, false]),
    ];
    for (line, allowed) in cases {
        for (name, allowed) in ["viewer", "ops", "admin"].into_iter().zip(allowed) {
            // Skip the admin if the operator has already created or removed the object, because the
            // command would fail for that reason.
            if name == "admin"
                && !allowed
                && line != "cluster leave --force"
                && !line.contains("bind")
            {
                continue;
            }
            let outcome = remote.ctl(name, line);
            assert_eq!(outcome.code == Some(0), allowed, "{name}: {outcome:?}");
        }
    }
    // Publishing this port would redirect clients of a host process to the operator's container.
    let listen = || TcpListener::bind("127.0.0.1:5432").expect("port should be free");
    let _listener = remote.cluster.lab().run_in_netns("w1", listen).expect("host should be up");
    let create =
        format!("service create -d --label {STACK_LABEL} --name shop_db -p 5432:80 busybox");
    eventually("the managers detect the port conflict", || {
        let outcome = remote.ctl("ops", &create);
        if outcome.stderr.contains("port 5432 is used by a host process") {
            return Ok(());
        }
        remote.ctl("ops", "service rm shop_db");
        Err(format!("{outcome:?}"))
    });
}

#[test]
#[ignore = "needs root"]
fn revoked_or_expired_client_loses_access_and_streams() {
    let remote = RemoteUser::new(1, 0);
    remote.add_client("ops", "--role operator --stack shop");
    remote.wait_authorized("ops");
    remote.cluster.create_idle("shop_web", &format!("--label {STACK_LABEL}"));
    remote.cluster.wait_running("m1", "shop_web", 1);
    let commands = ["service logs -f shop_web", "exec shop_web sleep 1000"];
    let children = commands.map(|line| {
        let mut command = remote.command("ops", line);
        KillOnDrop(
            command
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
                .expect("failed to spawn swarmctl"),
        )
    });
    // Once the command is running, its stream is open.
    eventually("the command is running", || {
        let output = remote.cluster.ctl("m1", &["exec", "shop_web", "pidof", "sleep"]);
        if output.stdout.split_whitespace().count() == 2 { Ok(()) } else { Err(output.stdout) }
    });
    remote.cluster.ctl("m1", &["client", "revoke", "ops"]).ok();
    eventually("the next command is denied", || {
        let outcome = remote.ctl("ops", "service ls");
        let expected = "the cluster has removed this client";
        if outcome.stderr.contains(expected) { Ok(()) } else { Err(format!("{outcome:?}")) }
    });
    for mut child in children {
        eventually("the stream is closed", || match child.0.try_wait() {
            Ok(Some(_)) => Ok(()),
            other => Err(format!("{other:?}")),
        });
    }
    remote.add_client("late", "--role admin --expires 1s");
    eventually("the client expires", || {
        let outcome = remote.ctl("late", "service ls");
        if outcome.stderr.contains("has expired") { Ok(()) } else { Err(format!("{outcome:?}")) }
    });
}

/// Child process that is killed on drop, so that a failed test does not leak it.
struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
#[ignore = "needs root"]
fn client_fails_over_to_another_manager() {
    let remote = RemoteUser::new(3, 0);
    remote.add_client("admin", "--role admin");
    let endpoint = remote.ctl("admin", "context inspect").ok();
    for node in ["m1", "m2", "m3"] {
        let host = format!("tcp://{}:2376", remote.cluster.address(node));
        assert!(endpoint.contains(&host), "{endpoint}");
    }
    remote.wait_authorized("admin");

    // The client still reaches the isolated manager.
    let first = ["m1", "m2", "m3"]
        .into_iter()
        .min_by_key(|node| endpoint.find(&format!("tcp://{}:", remote.cluster.address(node))))
        .expect("the list is not empty");
    remote.cluster.lab_command("fault", &["partition", first]).ok();
    remote.wait_authorized("admin");
    remote.cluster.lab_command("heal", &[]).ok();

    for (node, survivors) in [("m1", ["m2", "m3"]), ("m2", ["m1", "m3"])] {
        remote.cluster.lab().kill(node).expect("node should be running");
        let start = Instant::now();
        eventually("another manager responds", || {
            let outcome = remote.ctl("admin", "node ls --format {{.Hostname}}");
            let has_all = survivors.iter().all(|name| outcome.stdout.contains(name));
            if outcome.code == Some(0) && has_all { Ok(()) } else { Err(format!("{outcome:?}")) }
        });
        eprintln!("failover from {node} took {:?}", start.elapsed());
        remote.cluster.lab_command("start", &[node]).ok();
        eventually("the manager is reachable again", || {
            let output = remote.ctl("admin", "node ls --format {{.Hostname}}|{{.ManagerStatus}}");
            let is_reachable = !output.stdout.contains("Unreachable") && output.code == Some(0);
            if is_reachable { Ok(()) } else { Err(format!("{output:?}")) }
        });
    }
}

#[test]
#[ignore = "needs root, docker"]
fn context_supports_socket_tls_ssh_and_docker_import() {
    let remote = RemoteUser::new(1, 0);
    remote.add_client("tls", "--role admin");
    remote.wait_authorized("tls");
    let socket = remote.cluster.lab().socket_url("m1").expect("node should exist in the lab");
    remote.ctl("default", &format!("context create local --docker host={socket}")).ok();
    // Replace ssh with a local shell, which can reach the same socket.
    let ssh = remote.home.path().join("bin/ssh");
    std::fs::create_dir(remote.home.path().join("bin")).expect("failed to create directory");
    let script = "#!/bin/sh\nfor last; do :; done\necho \"$@\" >> ssh.log\nexec sh -c \"$last\"\n";
    std::fs::write(&ssh, script).expect("failed to write script");
    std::fs::set_permissions(&ssh, Permissions::from_mode(0o755))
        .expect("failed to make script executable");
    let path = socket.strip_prefix("unix://").expect("expected a unix socket address");
    let host = format!("ssh://root@m1{path}");
    remote.ctl("default", &format!("context create ssh --docker host={host}")).ok();
    for context in ["tls", "local", "ssh"] {
        let output = remote.ctl(context, "node ls --format {{.Hostname}}").ok();
        assert_eq!(output, "m1", "{context}");
        let output = remote.ctl(context, "run --rm busybox echo hello").ok();
        assert_eq!(output, "hello", "{context}");
    }
    let log = std::fs::read_to_string(remote.home.path().join("ssh.log"))
        .expect("ssh should have been invoked");
    assert!(log.contains("-- root@m1 swarmctl --host"), "{log}");

    // Precedence: flag, then environment variable, then current context.
    remote.ctl("default", "context use tls").ok();
    let mut command = remote.command("", "node ls -q");
    Outcome::run(command.env_remove("SWARM_CONTEXT")).ok();
    assert!(remote.ctl("tls", "--host unix:///nonexistent node ls").code != Some(0));
    assert_eq!(remote.ctl("nonsense", "--context tls node ls --format {{.Hostname}}").ok(), "m1");
    let output = remote.ctl("", "context ls").ok();
    assert!(output.contains("tls *"), "{output}");
    let error = remote.ctl("default", "context rm tls").failure();
    assert!(error.contains("context \"tls\" is in use"), "{error}");
    remote.ctl("default", "context export tls copy.dockercontext").ok();

    let docker = find_tool("docker");
    let docker = |line: &str| {
        let mut command = Command::new(&docker);
        command.args(line.split(' ')).current_dir(remote.home.path());
        Outcome::run(command.env("DOCKER_CONFIG", remote.home.path()).env_remove("DOCKER_HOST"))
    };
    docker("context import cluster copy.dockercontext").ok();
    assert_eq!(docker("--context cluster node ls --format {{.Hostname}}").ok(), "m1");
}
