//! `swarmctl` and `docker` over SSH, with a real sshd running on a node.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use support::{Cluster, Outcome, binary, eventually, find_on_path, find_tool};
use tempfile::TempDir;

/// A cluster with sshd on m1, and a remote user authorized to log in.
struct SshFixture {
    cluster: Cluster,
    /// Directory for all client and server files.
    home: TempDir,
}

impl SshFixture {
    fn new() -> Self {
        let (server, client) = (find_on_path("sshd"), find_on_path("ssh"));
        let fixture = Self {
            cluster: Cluster::with_busybox(1, 1),
            home: TempDir::new().expect("failed to create temp directory"),
        };
        for key in ["host", "user", "stranger"] {
            let mut keygen = Command::new("ssh-keygen");
            keygen.args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(fixture.path(key));
            Outcome::run(&mut keygen).ok();
        }
        let home = fixture.home.path().display();
        fixture.install_node_programs();
        fixture.write(
            "sshd_config",
            &format!(
                "HostKey {home}/host\nAuthorizedKeysFile {home}/user.pub\nPidFile {home}/pid\n\
                 StrictModes no\nUsePAM no\nPermitRootLogin prohibit-password\n\
                 SetEnv PATH={home}/node-bin\n"
            ),
        );
        fixture.write(
            "config",
            &format!(
                "Host *\nIdentitiesOnly yes\nStrictHostKeyChecking accept-new\nLogLevel ERROR\n\
                 UserKnownHostsFile {home}/known\n"
            ),
        );
        fs::create_dir(fixture.path("bin")).expect("failed to create directory");
        let client = client.display();
        let script = format!(
            "#!/bin/sh\necho login >> {home}/logins\n\
             exec {client} -F {home}/config -i \"$KEY\" \"$@\"\n"
        );
        fixture.write("bin/ssh", &script);
        fs::set_permissions(fixture.path("bin/ssh"), Permissions::from_mode(0o755))
            .expect("failed to set permissions");
        let start = format!("mkdir -p /run/sshd && {} -f {home}/sshd_config", server.display());
        fixture.cluster.run_on_host("m1", &start).ok();
        fixture
    }

    /// Fills the only directory on the node's `PATH` with what the package installs, and the tools
    /// that its stub needs.
    fn install_node_programs(&self) {
        let dir = self.path("node-bin");
        fs::create_dir(&dir).expect("failed to create directory");
        let tools = ["dirname", "grep", "head"].map(|name| (name, find_on_path(name)));
        for (name, target) in tools.into_iter().chain([("swarmctl", binary("swarmctl"))]) {
            symlink(target, dir.join(name)).expect("failed to create link");
        }
        self.write("node-bin/docker", include_str!("../../deploy/docker-stub"));
        fs::set_permissions(dir.join("docker"), Permissions::from_mode(0o755))
            .expect("failed to set permissions");
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("failed to write file");
    }

    /// Returns how often `ssh` has been started.
    fn login_count(&self) -> usize {
        fs::read_to_string(self.path("logins")).unwrap_or_default().lines().count()
    }

    /// Returns the SSH URL of the daemon on m1.
    fn ssh_url(&self) -> String {
        let socket = self.cluster.lab().socket_url("m1").expect("node should exist in the lab");
        let socket = socket.strip_prefix("unix://").expect("expected a unix socket address");
        format!("ssh://root@{}{socket}", self.cluster.address("m1"))
    }

    /// Runs `swarmctl` with the given SSH key.
    fn ctl(&self, key: &str, args: &[&str]) -> Outcome {
        self.run(&binary("swarmctl"), key, args)
    }

    /// Runs a client program with the given SSH key.
    fn run(&self, program: &Path, key: &str, args: &[&str]) -> Outcome {
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = Command::new(program);
        command
            .args(args)
            .env("PATH", format!("{}:{path}", self.path("bin").display()))
            .env("KEY", self.path(key))
            .env("SWARM_CONFIG", self.path("contexts"))
            .env_remove("SWARM_HOST")
            .env_remove("DOCKER_HOST");
        Outcome::run(&mut command)
    }
}

impl Drop for SshFixture {
    fn drop(&mut self) {
        let pid = fs::read_to_string(self.path("pid")).unwrap_or_default();
        if !pid.trim().is_empty() {
            let _ = Command::new("kill").arg(pid.trim()).status();
        }
    }
}

/// Returns the last line of stderr of a failed command. Earlier lines are diagnostics from ssh or
/// the remote host.
fn last_error_line(outcome: &Outcome) -> &str {
    assert_ne!(outcome.code, Some(0), "{outcome:#?}");
    outcome.stderr.trim_end().lines().last().unwrap_or_default()
}

#[test]
#[ignore = "needs root, docker, ssh, sshd"]
fn context_connects_through_real_sshd() {
    let fixture = SshFixture::new();
    let ctl = |args: &[&str]| fixture.ctl("user", args);
    let endpoint = format!("host={}", fixture.ssh_url());
    ctl(&["context", "create", "far", "--docker", &endpoint]).ok();
    ctl(&["context", "use", "far"]).ok();

    assert_eq!(ctl(&["node", "ls", "--format", "{{.Hostname}}"]).ok(), "m1\nw1");
    let outcome = ctl(&["run", "--rm", "--node", "w1", "busybox", "sh", "-c", "echo hi; exit 7"]);
    assert_eq!((outcome.code, &*outcome.stdout), (Some(7), "hi\n"), "{outcome:#?}");
    assert_eq!(fixture.login_count(), 2, "each command should log in once");

    // Copy a file that is larger than any intermediate buffer.
    let file = fixture.path("large");
    fs::write(&file, vec![b'x'; 3 << 20]).expect("failed to write file");
    ctl(&["run", "-d", "--name", "box", "busybox", "sleep", "1000"]).ok();
    ctl(&["cp", path_str(&file), "box:/large"]).ok();
    assert_eq!(ctl(&["exec", "box", "wc", "-c", "/large"]).ok(), "3145728 /large");
    ctl(&["cp", "box:/large", path_str(&fixture.path("back"))]).ok();
    assert_eq!(fs::read(fixture.path("back")).expect("failed to read copied file").len(), 3 << 20);

    let socket = fixture.cluster.docker_socket("m1");
    let host = format!("ssh://root@{}{}", fixture.cluster.address("m1"), socket.display());
    let docker = |args: &[&str]| {
        fixture.run(&find_tool("docker"), "user", &[&["--host", &host], args].concat())
    };
    assert_eq!(docker(&["ps", "--format", "{{.Names}}"]).ok(), "box");
    let outcome = docker(&["run", "--rm", "busybox", "sh", "-c", "echo hi; exit 7"]);
    assert_eq!((outcome.code, &*outcome.stdout), (Some(7), "hi\n"), "{outcome:#?}");

    check_quiet_reconnect(&fixture);
}

/// A command that outlasts a restart of the daemon, as during an upgrade, must not print errors.
fn check_quiet_reconnect(fixture: &SshFixture) {
    let cluster = &fixture.cluster;
    let create = "service create --name late --timeout 120s --constraint node.labels.late==yes \
                  busybox sleep 1000";
    let args: Vec<&str> = create.split(' ').collect();

    let outcome = std::thread::scope(|scope| {
        let command = scope.spawn(|| fixture.ctl("user", &args));
        cluster.wait_task_state("m1", "late", "Pending");

        let before = fixture.login_count();
        cluster.lab().stop("m1").expect("failed to stop daemon");
        eventually("several attempts to reconnect", || {
            let attempts = fixture.login_count() - before;
            if attempts >= 3 { Ok(()) } else { Err(format!("{attempts} attempts")) }
        });

        cluster.lab().start("m1").expect("failed to start daemon");
        cluster.ctl("m1", &["node", "update", "--label-add", "late=yes", "w1"]).ok();
        command.join().expect("the command's thread panicked")
    });

    assert_eq!(outcome.code, Some(0), "{outcome:#?}");
    assert!(!outcome.stderr.contains("error:"), "{outcome:#?}");
}

fn path_str(path: &Path) -> &str {
    path.to_str().expect("path should be valid UTF-8")
}

#[test]
#[ignore = "needs root, ssh, sshd"]
fn ssh_failures_report_their_cause() {
    let fixture = SshFixture::new();
    let host = fixture.ssh_url();
    let outcome = fixture.ctl("stranger", &["--host", &host, "node", "ls"]);
    let expected = format!("ssh login to root@{} failed", fixture.cluster.address("m1"));
    assert!(last_error_line(&outcome).contains(&expected), "{outcome:#?}");
    assert!(outcome.stderr.contains("Permission denied"), "{outcome:#?}");

    let missing_socket = format!("ssh://root@{}/run/no.sock", fixture.cluster.address("m1"));
    let outcome = fixture.ctl("user", &["--host", &missing_socket, "node", "ls"]);
    assert!(
        last_error_line(&outcome).contains("has no permission to use /run/no.sock"),
        "{outcome:#?}"
    );
}
