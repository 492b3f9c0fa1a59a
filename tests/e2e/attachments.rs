//! Standalone containers on attachable cluster networks, including on workers.

use std::collections::BTreeSet;

use support::docker::DockerCli;
use support::{Cluster, Outcome, eventually};

/// A cluster with the attachable network `app`, controlled through the Docker CLI.
struct Fixture {
    cluster: Cluster,
}

impl Fixture {
    fn new(managers: u8, workers: u8) -> Self {
        let cluster = Cluster::new(managers, workers);
        cluster.lab().hosts().iter().for_each(|node| cluster.load_busybox(&node.name));
        let fixture = Self { cluster };
        fixture.docker("m1", "network create --driver overlay --attachable app").ok();
        fixture
    }

    /// Runs `docker LINE` on a node.
    fn docker(&self, node: &str, line: &str) -> Outcome {
        let docker = DockerCli::for_node(&self.cluster, node);
        docker.shell(&format!("docker {line}"))
    }

    /// Starts an idle container and returns its ID.
    fn run_idle(&self, node: &str, name: &str, flags: &str) -> String {
        let line = format!("run -d --name {name} --network app {flags} busybox sleep 10000");
        self.docker(node, &line).ok()
    }

    /// Returns the container's address on the `app` network.
    fn address(&self, node: &str, name: &str) -> String {
        let format = "{{with index .NetworkSettings.Networks \"app\"}}{{.IPAddress}}{{end}}";
        self.docker(node, &format!("inspect -f '{format}' {name}")).ok()
    }

    /// Waits until the container can ping `name`.
    fn wait_reachable(&self, (node, container): (&str, &str), name: &str) {
        eventually(&format!("{container} reaches {name}"), || {
            let outcome = self.docker(node, &format!("exec {container} ping -c1 -W1 {name}"));
            if outcome.code == Some(0) { Ok(()) } else { Err(outcome.stdout + &outcome.stderr) }
        });
    }

    /// Returns the number of addresses allocated to tasks and containers on the network.
    fn allocated_addresses(&self) -> usize {
        let output = self.cluster.ctl("m1", &["network", "df"]).ok();
        let line = output
            .lines()
            .find(|line| line.starts_with("app "))
            .expect("network app should be listed");
        line.split_whitespace()
            .nth(5)
            .and_then(|tasks| tasks.parse().ok())
            .expect("column should be a number")
    }

    fn wait_allocated(&self, expected: usize) {
        eventually(&format!("{expected} addresses are allocated"), || {
            match self.allocated_addresses() {
                count if count == expected => Ok(()),
                count => Err(format!("{count} allocated")),
            }
        });
    }
}

#[test]
#[ignore = "needs root, docker"]
fn attached_containers_and_services_connect_across_nodes() {
    let fixture = Fixture::new(1, 2);
    fixture.cluster.create_web("web", "--network app --constraint node.hostname==m1");
    fixture.cluster.wait_running("m1", "web", 1);
    let id = fixture.run_idle("w1", "one", "--network-alias other");
    fixture.run_idle("w2", "two", "");
    for name in ["one", "other", &id[..12], "web", "tasks.web"] {
        fixture.wait_reachable(("w2", "two"), name);
    }
    let page = fixture.docker("w2", "exec two wget -qO- http://web/").ok();
    let web = fixture.cluster.wait_container("web", "m1");
    assert_eq!(page.trim(), web.run("hostname").ok());
    eventually("the task resolves the container", || {
        let (resolved, expected) = (web.resolve("one")?, fixture.address("w1", "one"));
        if resolved == [expected].into() { Ok(()) } else { Err(format!("{resolved:?}")) }
    });
    let output = fixture.docker("w1", "network inspect -f '{{json .Containers}}' app").ok();
    assert!(output.contains(&id), "{output}");

    // A container on another node cannot take over a name that is already in use.
    fixture.run_idle("w2", "late", "--network-alias one --network-alias web");
    eventually("the task resolves the new container", || {
        web.resolve("late").and_then(|resolved| {
            if resolved.is_empty() { Err("no address".into()) } else { Ok(()) }
        })
    });
    assert_eq!(web.resolve("one"), Ok([fixture.address("w1", "one")].into()));
    assert!(!web.resolve("web").unwrap().contains(&fixture.address("w2", "late")));
    fixture.docker("w2", "rm -f late").ok();

    // Add a local network, then disconnect from the cluster network and reconnect.
    fixture.docker("w1", "network create own").ok();
    fixture.docker("w1", "network connect own one").ok();
    fixture.docker("w1", "network disconnect app one").ok();
    assert_eq!(fixture.docker("w2", "exec two ping -c1 -W1 other").code, Some(1));
    fixture.docker("w1", "network connect --ip 10.0.1.99 --alias again app one").ok();
    assert_eq!(fixture.address("w1", "one"), "10.0.1.99");
    fixture.wait_reachable(("w2", "two"), "again");
    fixture.wait_reachable(("w1", "one"), "two");

    fixture.docker("m1", "network create --driver overlay closed").ok();
    for (flags, reason) in [
        ("--network closed", "network closed not manually attachable"),
        ("--network app --network-alias api.example.com", "is not allowed on a worker"),
        ("--network nowhere", "network nowhere not found"),
        ("--network app --ip 10.0.1.99", "address 10.0.1.99 of network app is already in use"),
    ] {
        let result = fixture.docker("w2", &format!("run --rm {flags} busybox true"));
        assert!(result.code == Some(125) && result.stderr.contains(reason), "{result:#?}");
    }
    fixture.cluster.ctl("m1", &["service", "rm", "web"]).ok();
    let result = fixture.docker("m1", "network rm app").stderr;
    assert!(result.contains("network app is in use by container"), "{result}");
    fixture.docker("w1", "rm -f one").ok();
    fixture.docker("w2", "rm -f two").ok();
    fixture.wait_allocated(0);
    fixture.docker("m1", "network rm app").ok();
}

/// Directories that gain an entry as a container starts: for its record, its network namespace and
/// its process. `STATE` stands for the daemon's state directory.
const STARTUP_DIRS: [&str; 3] =
    ["STATE/containers", "/run/swarmd/net/net/sandbox", "/run/swarmd/containers"];

#[test]
#[ignore = "needs root, docker"]
fn daemon_kills_neither_leak_nor_duplicate_addresses() {
    let fixture = Fixture::new(3, 1);
    let lab = fixture.cluster.lab();
    fixture.run_idle("w1", "kept", "");
    fixture.run_idle("m2", "far", "");
    let address = fixture.address("w1", "kept");
    for (attempt, step) in STARTUP_DIRS.iter().cycle().take(2 * STARTUP_DIRS.len()).enumerate() {
        let name = format!("victim{attempt}");
        let line = format!("run -d --name {name} --network app busybox sleep 10000");
        std::thread::scope(|scope| {
            let starting = scope.spawn(|| fixture.docker("w1", &line));
            let dir = step.replace("STATE", &fixture.cluster.state_dir("w1").to_string_lossy());
            let list = || fixture.cluster.run_on_host("w1", &format!("ls {dir}")).stdout;
            let before = list();
            eventually("startup reaches this step", || {
                let is_done = starting.is_finished();
                let after = list();
                if is_done || after != before { Ok(()) } else { Err(after) }
            });
            lab.kill("w1").unwrap();
        });
        lab.start("w1").unwrap();
        eventually("w1 responds", || match fixture.docker("w1", "ps -q") {
            outcome if outcome.code == Some(0) => Ok(()),
            outcome => Err(outcome.stderr),
        });
    }
    assert_eq!(fixture.address("w1", "kept"), address);
    fixture.run_idle("w1", "last", "");
    let running = fixture.docker("w1", "ps -q").ok();
    let ids: Vec<&str> = running.lines().collect();
    let addresses: BTreeSet<String> = ids.iter().map(|id| fixture.address("w1", id)).collect();
    assert_eq!(addresses.len(), ids.len(), "{addresses:?}");
    fixture.wait_allocated(ids.len() + 1);

    // Attachments survive a leader change. Without any manager, attaching fails with a clear error.
    lab.kill(&fixture.cluster.leader("m1").unwrap()).unwrap();
    fixture.docker("w1", "run --rm --network app busybox ping -c1 kept").ok();
    for manager in ["m1", "m2", "m3"] {
        let _ = lab.kill(manager);
    }
    let result = fixture.docker("w1", "run --rm --network app busybox true");
    let reason = "Could not attach to network app: no manager responded within 10 s";
    assert!(result.stderr.contains(reason), "{result:#?}");
    fixture.docker("w1", "exec last ping -c1 kept").ok();
    for manager in ["m1", "m2", "m3"] {
        lab.start(manager).unwrap();
    }

    // Containers keep running without the network after their node leaves. The managers can only
    // release the addresses if the node notifies them.
    eventually("w1 is connected to the managers again", || {
        match fixture.docker("w1", "run --rm --network app busybox true") {
            outcome if outcome.code == Some(0) => Ok(()),
            outcome => Err(outcome.stderr),
        }
    });
    fixture.cluster.ctl("w1", &["cluster", "leave"]).ok();
    assert_eq!(fixture.address("w1", "kept"), "");
    fixture.docker("w1", "exec kept true").ok();
    fixture.wait_allocated(1);
}
