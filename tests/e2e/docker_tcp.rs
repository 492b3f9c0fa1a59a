//! The Docker API over TCP, accessed by the Docker CLI with client certificates.

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, SystemTime};

use support::{Cluster, Outcome, eventually, find_tool};
use swarm_api::ClientRole;
use swarm_ca::{Identity, Root, new_csr};
use tempfile::TempDir;

const DAEMON_FLAGS: &str = "--docker-api-tcp 0.0.0.0:2376";

/// A cluster and its API clients, each with a directory of TLS files.
struct Clients {
    cluster: Cluster,
    docker: PathBuf,
    dir: TempDir,
}

impl Clients {
    fn new(managers: u8, workers: u8) -> Self {
        let docker = find_tool("docker");
        let cluster = Cluster::with_flags(managers, workers, DAEMON_FLAGS);
        Self { cluster, docker, dir: TempDir::new().expect("failed to create temp directory") }
    }

    fn create_client(&self, name: &str, flags: &str) {
        let line = format!("swarmctl client create {flags} --output {name} {name}");
        let mut command = self.cluster.shell_command("m1", &line);
        Outcome::run(command.current_dir(self.dir.path())).ok();
    }

    /// Writes TLS files for a client that was not issued by a manager. The CA certificate is copied
    /// from the client `template`.
    fn forge_client(&self, name: &str, template: &str, certificate: &str, key: &str) {
        let client_dir = self.dir.path().join(name);
        std::fs::create_dir(&client_dir).expect("failed to create client directory");
        let root = self.dir.path().join(template).join("ca.pem");
        std::fs::copy(root, client_dir.join("ca.pem")).expect("failed to copy ca.pem");
        std::fs::write(client_dir.join("cert.pem"), certificate).expect("failed to write cert.pem");
        std::fs::write(client_dir.join("key.pem"), key).expect("failed to write key.pem");
    }

    /// Builds `docker LINE` for `node`, authenticated as the client `name`.
    fn command(&self, node: &str, name: &str, line: &str) -> Command {
        let mut command = Command::new(&self.docker);
        command
            .args(line.split(' '))
            .env("DOCKER_CONFIG", self.dir.path())
            .env("DOCKER_HOST", format!("tcp://{}:2376", self.cluster.address(node)))
            .env("DOCKER_TLS_VERIFY", "1")
            .env("DOCKER_CERT_PATH", self.dir.path().join(name));
        command
    }

    fn docker(&self, node: &str, name: &str, line: &str) -> Outcome {
        Outcome::run(&mut self.command(node, name, line))
    }

    /// Waits until a request succeeds. A node needs some time to obtain its server certificate.
    fn wait_served(&self, node: &str, name: &str) {
        eventually(&format!("{node} serves {name}"), || {
            let outcome = self.docker(node, name, "ps");
            if outcome.code == Some(0) { Ok(()) } else { Err(outcome.stderr) }
        });
    }

    fn wait_rejected(&self, node: &str, name: &str, reason: &str) {
        eventually(&format!("{node} rejects {name}"), || {
            let outcome = self.docker(node, name, "ps");
            let is_rejected = outcome.code != Some(0) && outcome.stderr.contains(reason);
            if is_rejected { Ok(()) } else { Err(format!("{outcome:?}")) }
        });
    }
}

/// Child process that is killed on drop, including when the test fails.
struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
#[ignore = "needs root, docker"]
fn tcp_api_serves_client_until_it_is_removed() {
    let clients = Clients::new(1, 1);
    clients.create_client("admin", "--role admin");
    clients.create_client("viewer", "--role viewer");
    for node in ["m1", "w1"] {
        clients.wait_served(node, "admin");
    }
    clients.docker("m1", "admin", "service create -d --name web busybox sleep 1000").ok();
    let names = clients.docker("m1", "viewer", "service ls --format {{.Name}}").ok();
    assert_eq!(names, "web");
    let outcome = clients.docker("m1", "viewer", "service rm web");
    assert!(outcome.stderr.contains("read-only"), "{outcome:?}");

    // Removing a client closes its open connections.
    let mut events_command = clients.command("m1", "admin", "events --since 1h");
    let mut events = KillOnDrop(
        events_command.stdout(Stdio::piped()).spawn().expect("failed to start docker events"),
    );
    let mut first = String::new();
    let output = events.0.stdout.take().expect("stream should be piped");
    BufReader::new(output).read_line(&mut first).expect("failed to read event");
    assert!(!first.is_empty());
    clients.cluster.ctl("m1", &["client", "rm", "admin"]).ok();
    eventually("the event stream closes", || match events.0.try_wait() {
        Ok(Some(_)) => Ok(()),
        other => Err(format!("{other:?}")),
    });
    for node in ["m1", "w1"] {
        clients.wait_rejected(node, "admin", "revoked certificate");
    }
    clients.docker("m1", "viewer", "node ls").ok();
}

#[test]
#[ignore = "needs root, docker"]
fn rejects_unauthorized_certificates_with_reason() {
    let clients = Clients::new(1, 0);
    clients.create_client("viewer", "--role viewer");
    clients.wait_served("m1", "viewer");
    clients.create_client("late", "--role admin --expires 1s");
    clients.wait_rejected("m1", "late", "expired certificate");

    let (now, hour) = (SystemTime::now(), Duration::from_secs(3600));
    let foreign_ca = Root::generate("c1", now).expect("failed to generate root CA");
    let (key, csr) = new_csr().expect("failed to generate CSR");
    let forged = foreign_ca.issue_client_cert(&csr, "admin", ClientRole::Admin, "c1", hour, now);
    clients.forge_client("stranger", "viewer", &forged.expect("failed to issue certificate"), &key);
    clients.wait_rejected("m1", "stranger", "unknown certificate authority");

    let dir = clients.cluster.state_dir("m1").join("cluster/certificates");
    let node_identity = Identity::load(&dir)
        .expect("failed to load identity")
        .expect("node should have an identity");
    clients.forge_client("node", "viewer", &node_identity.certificate_pem, &node_identity.key_pem);
    clients.wait_rejected("m1", "node", "access denied");

    let mut plaintext_command = clients.command("m1", "viewer", "ps");
    let outcome = Outcome::run(
        plaintext_command.env_remove("DOCKER_TLS_VERIFY").env_remove("DOCKER_CERT_PATH"),
    );
    assert!(outcome.stderr.contains("HTTP request to an HTTPS server"), "{outcome:?}");
}

#[test]
#[ignore = "needs root, docker"]
fn client_keeps_working_after_root_ca_rotation() {
    let clients = Clients::new(1, 0);
    clients.create_client("admin", "--role admin");
    clients.wait_served("m1", "admin");
    for _ in 0..2 {
        let rotated = clients.cluster.ctl("m1", &["cluster", "ca", "--rotate", "--quiet"]);
        assert!(rotated.stderr.contains("still trust the previous root CA"), "{rotated:?}");
        rotated.ok();
        clients.wait_served("m1", "admin");
    }
}
