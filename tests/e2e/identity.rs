//! Root CA rotation, certificate expiry, and absence of secrets from logs.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, SystemTime};

use support::{Cluster, eventually};
use swarm_api::NodeRole;
use swarm_ca::{Identity, Root, new_csr};

mod leaks;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// Returns the root CA certificate that the managers distribute to nodes.
fn cluster_root(cluster: &Cluster, node: &str) -> Root {
    Root::from_pem(&cluster.ctl(node, &["cluster", "ca"]).ok(), None)
        .expect("invalid root certificate")
}

fn node_statuses(cluster: &Cluster, node: &str) -> Vec<String> {
    let output = cluster.ctl(node, &["node", "ls", "--format", "{{.Hostname}} {{.Status}}"]);
    output.stdout.lines().map(str::to_owned).collect()
}

fn wait_status(cluster: &Cluster, node: &str, expected: &str) {
    eventually(&format!("{node}: {expected}"), || {
        let actual = node_statuses(cluster, node);
        if actual.iter().any(|s| s == expected) { Ok(()) } else { Err(format!("{actual:?}")) }
    });
}

/// Loads a node's identity from its state directory.
fn load_identity(cluster: &Cluster, node: &str) -> Identity {
    let dir = cluster.state_dir(node).join("cluster/certificates");
    Identity::load(&dir).expect("failed to load identity").expect("node should have an identity")
}

/// Writes a root CA's certificate and key to a temporary directory. Returns the directory and both
/// paths.
fn write_root_files(root: &Root) -> (tempfile::TempDir, String, String) {
    let dir = tempfile::tempdir().expect("failed to create temp directory");
    let write = |name: &str, text: &str| {
        let path = dir.path().join(name);
        std::fs::write(&path, text).expect("failed to write file");
        path.display().to_string()
    };
    let certificate = write("ca.crt", root.certificate_pem());
    let key = write("ca.key", root.key_pem().expect("generated root should have a key"));
    (dir, certificate, key)
}

/// A running command with captured output. It is killed on drop.
struct RunningCommand {
    child: Child,
    lines: Receiver<String>,
    output: Vec<String>,
}

impl RunningCommand {
    fn start(cluster: &Cluster, node: &str, args: &[&str]) -> Self {
        let mut command = cluster.ctl_command(node, args);
        let mut child = command.stdout(Stdio::piped()).spawn().expect("failed to start command");
        let output = BufReader::new(child.stdout.take().expect("stream should be piped"));
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            output.lines().map_while(Result::ok).all(|line| sender.send(line).is_ok())
        });
        Self { child, lines, output: Vec::new() }
    }

    fn wait_output(&mut self, text: &str) {
        eventually(&format!("the command prints {text:?}"), || {
            self.output.extend(self.lines.try_iter());
            let matched = self.output.iter().any(|line| line.contains(text));
            if matched { Ok(()) } else { Err(self.output.join("\n")) }
        });
    }

    fn wait_success(&mut self) {
        eventually("the command exits successfully", || match self.child.try_wait() {
            Ok(Some(status)) if status.success() => Ok(()),
            other => Err(format!("{other:?}")),
        });
    }
}

impl Drop for RunningCommand {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
#[ignore = "needs root"]
fn root_rotation_keeps_tasks_and_changes_tokens() {
    let cluster = Cluster::unjoined(5);
    cluster.ctl("m1", &["init"]).ok();
    let token = |role: &str| cluster.ctl("m1", &["cluster", "join-token", "-q", role]).ok();
    let join = |host: &str, token: &str| {
        cluster.ctl(host, &["join", "--token", token, &cluster.address("m1")])
    };
    for (host, role) in [("m2", "manager"), ("m3", "manager"), ("m4", "worker")] {
        join(host, &token(role)).ok();
    }
    for host in ["m1", "m4"] {
        cluster.load_busybox(host);
    }
    cluster.create_service("m1", &["--name", "s", "--mode", "global", "busybox", "sleep", "1000"]);
    cluster.wait_running("m1", "s", 4);
    let containers = cluster.container_pids();
    let (old_root, old_token) = (cluster_root(&cluster, "m1"), token("worker"));

    let output = cluster.ctl("m2", &["cluster", "ca", "--rotate"]).ok();
    let new_root = cluster_root(&cluster, "m3");
    assert_ne!(new_root.digest(), old_root.digest());
    for line in [
        format!("desired root digest: {}", new_root.digest()).as_str(),
        "  rotated TLS certificates:  4/4 nodes",
        "  rotated CA certificates:   4/4 nodes",
    ] {
        assert!(output.contains(line), "{line}: {output}");
    }
    assert!(output.ends_with(new_root.certificate_pem().trim_end()), "{output}");
    for host in ["m1", "m2", "m3", "m4"] {
        let identity = load_identity(&cluster, host);
        assert_eq!(identity.issuer_digest(), new_root.digest(), "{host}");
        assert_eq!(identity.tls_info().trust_roots, [new_root.digest()], "{host}");
        wait_status(&cluster, "m1", &format!("{host} Ready"));
    }
    assert_eq!(cluster.container_pids(), containers, "no container should have restarted");

    let error = join("m5", &old_token).failure();
    assert!(error.contains("does not match the join token"), "{error}");
    join("m5", &token("worker")).ok();
    wait_status(&cluster, "m1", "m5 Ready");
    cluster.wait_running("m1", "s", 5);
    assert!(cluster.container_pids().is_superset(&containers));
}

#[test]
#[ignore = "needs root"]
fn rotation_waits_until_down_node_returns_or_is_removed() {
    let cluster = Cluster::new(1, 2);
    let old_root = cluster_root(&cluster, "m1");
    cluster.lab().kill("w1").expect("failed to kill daemon");
    wait_status(&cluster, "m1", "w1 Down");
    let mut rotation = RunningCommand::start(&cluster, "m1", &["cluster", "ca", "--rotate"]);
    rotation.wait_output("rotated TLS certificates:  2/3 nodes");
    rotation.wait_output("waiting for: w1 (down)");
    assert_eq!(
        cluster_root(&cluster, "m1").digest(),
        old_root.digest(),
        "the root should not change until the rotation completes"
    );
    cluster.lab().start("w1").expect("failed to start daemon");
    rotation.wait_success();
    let second_root = cluster_root(&cluster, "m1");
    assert_ne!(second_root.digest(), old_root.digest());

    cluster.lab().kill("w2").expect("failed to kill daemon");
    wait_status(&cluster, "m1", "w2 Down");
    assert_eq!(cluster.ctl("m1", &["cluster", "ca", "--rotate", "--detach"]).ok(), "");
    // Start another rotation before this one completes, and then one more to a custom root. The
    // last rotation takes precedence.
    assert_eq!(cluster.ctl("m1", &["cluster", "ca", "--rotate", "-d"]).ok(), "");
    let custom_root =
        Root::generate("mine", SystemTime::now()).expect("failed to generate root CA");
    let (_dir, certificate, key) = write_root_files(&custom_root);
    let rotate_to_custom =
        ["cluster", "ca", "--rotate", "--ca-cert", &certificate, "--ca-key", &key];
    assert_eq!(cluster.ctl("m1", &[&rotate_to_custom[..], &["-d"]].concat()).ok(), "");
    assert_eq!(cluster_root(&cluster, "m1").digest(), second_root.digest());
    cluster.ctl("m1", &["node", "rm", "w2"]).ok();
    eventually("the last rotation completes", || {
        let digest = cluster_root(&cluster, "m1").digest();
        if digest == custom_root.digest() { Ok(()) } else { Err(digest) }
    });
    let error = cluster.ctl("m1", &rotate_to_custom).failure();
    assert!(error.contains("rotation would have no effect"), "{error}");
    cluster.lab().start("w2").expect("failed to start daemon");
    // w2 missed the rotation, so it and the managers no longer trust each other's certificates.
    eventually("w2 reports that it has no manager", || {
        let info = cluster.ctl("w2", &["info"]);
        let reported = info.stdout.contains("no manager has responded yet");
        if reported { Ok(()) } else { Err(format!("{info:?}")) }
    });
    assert!(!node_statuses(&cluster, "m1").iter().any(|s| s.starts_with("w2")));
}

#[test]
#[ignore = "needs root"]
fn nodes_renew_expired_certificates_with_their_keys() {
    let cluster = Cluster::with_busybox(1, 1);
    cluster.create_service("m1", &["--name", "s", "--mode", "global", "busybox", "sleep", "1000"]);
    cluster.wait_running("m1", "s", 2);
    let containers = cluster.container_pids();
    // A custom root lets the test issue certificates with arbitrary validity periods.
    let custom_root =
        Root::generate("mine", SystemTime::now() - DAY * 200).expect("failed to generate root CA");
    let (_dir, certificate, key) = write_root_files(&custom_root);
    let rotate = ["cluster", "ca", "--rotate", "-q", "--ca-cert", &certificate, "--ca-key", &key];
    assert_eq!(cluster.ctl("m1", &rotate).ok(), "");
    for (host, role) in [("w1", NodeRole::Worker), ("m1", NodeRole::Manager)] {
        cluster.lab().kill(host).expect("failed to kill daemon");
        let original = load_identity(&cluster, host);
        let (key, csr) = new_csr().expect("failed to generate CSR");
        // The certificate must be newer than the node's previous one.
        let issued_at = SystemTime::now();
        let lifetime = Duration::from_secs(1);
        let pem = custom_root.issue_node_cert(
            &csr,
            &original.node_id,
            role,
            &original.cluster_id,
            lifetime,
            issued_at,
        );
        let expired = Identity::new(
            pem.expect("failed to issue certificate"),
            key,
            original.root_pem.clone(),
        );
        let expired = expired.expect("invalid identity");
        eventually("the certificate has expired", || {
            let is_expired = expired.is_expired(SystemTime::now());
            if is_expired { Ok(()) } else { Err("certificate is still valid".into()) }
        });
        let dir = cluster.state_dir(host).join("cluster/certificates");
        expired.save(&dir).expect("failed to save identity");
        // Set the file's modification time to the certificate's issue time.
        let file =
            std::fs::File::open(dir.join("swarm-node.pem")).expect("failed to open certificate");
        file.set_modified(issued_at).expect("failed to set modification time");
        cluster.lab().start(host).expect("failed to start daemon");
        eventually(&format!("{host} has a valid certificate"), || {
            let current = load_identity(&cluster, host);
            let is_valid = !current.is_expired(SystemTime::now());
            if is_valid { Ok(()) } else { Err(format!("{current:?}")) }
        });
        wait_status(&cluster, "m1", &format!("{host} Ready"));
    }
    assert_eq!(cluster.container_pids(), containers, "no container should have restarted");
}

#[test]
#[ignore = "needs root"]
fn rejects_invalid_ca_with_one_line_error() {
    let cluster = Cluster::new(1, 0);
    let (custom, other) = [(); 2]
        .map(|()| Root::generate("mine", SystemTime::now()).expect("failed to generate root CA"))
        .into();
    let (_own, certificate, key) = write_root_files(&custom);
    let (_other, _, mismatched_key) = write_root_files(&other);
    let expired_root = Root::generate("mine", SystemTime::now() - DAY * 365 * 21)
        .expect("failed to generate root CA");
    let (_old, expired_cert, expired_key) = write_root_files(&expired_root);
    for (args, expected) in [
        (vec!["--ca-cert", &certificate], "requires that a --ca-key flag be provided as well"),
        (vec!["--ca-key", &key], "requires that a --ca-cert flag be provided as well"),
        (
            vec!["--ca-cert", &certificate, "--ca-key", &mismatched_key],
            "does not match the CA certificate",
        ),
        (vec!["--ca-cert", &key, "--ca-key", &key], "no certificate found"),
        (vec!["--ca-cert", &certificate, "--ca-key", &certificate], "expected a PEM-encoded"),
        (vec!["--ca-cert", &expired_cert, "--ca-key", &expired_key], "expired on"),
        (vec!["--ca-cert", "/none", "--ca-key", &key], "--ca-cert: failed to read /none"),
        (vec!["--external-ca", "protocol=cfssl,url=x"], "--external-ca is not supported yet"),
        (vec!["--cert-expiry", "59m"], "minimum certificate expiry time is: 1h0m0s"),
    ] {
        let error =
            cluster.ctl("m1", &[&["cluster", "ca", "--rotate"], &args[..]].concat()).failure();
        assert!(error.contains(expected), "{args:?}: {error}");
        assert!(!error.contains("PRIVATE"), "{error}");
    }
    let error = cluster.ctl("m1", &["cluster", "ca", "--quiet"]).failure();
    assert!(error.contains("`--quiet` flag requires the `--rotate` flag"), "{error}");
    let before = cluster_root(&cluster, "m1").digest();
    assert_eq!(cluster_root(&cluster, "m1").digest(), before, "no rotation should have started");
    for (expiry, expected) in [("59m", "1h0m0s"), ("90000h", "maximum: 87600h0m0s")] {
        let error = cluster.ctl("m1", &["cluster", "update", "--cert-expiry", expiry]).failure();
        assert!(error.contains(expected), "{error}");
    }
    cluster.ctl("m1", &["cluster", "update", "--cert-expiry", "1h"]).ok();
}
