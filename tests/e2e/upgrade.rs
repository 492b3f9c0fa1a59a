//! `cluster upgrade` on hosts that have installed the tar archive, without systemd.

mod qualification;
pub mod releases;

use std::collections::BTreeSet;
use std::path::Path;

use support::{Cluster, Outcome, Target, eventually, get, under_load};

use self::releases::Releases;

const PORT: u16 = 8097;

/// A cluster of the old version, with a web server on each node.
struct Fixture {
    cluster: Cluster,
    /// Declared after the cluster, which runs its binaries and must be dropped first.
    releases: Releases,
    nodes: Vec<String>,
}

impl Fixture {
    fn new(managers: u8, workers: u8, lab_flags: &[&str]) -> Self {
        let releases = Releases::new();
        let archive = releases.old_archive().display().to_string();
        let flags = [&["--topology", "mixed", "--install", &archive], lab_flags].concat();
        let cluster = Cluster::with_network(managers, workers, &flags);
        let nodes: Vec<String> = cluster.lab().hosts().iter().map(|h| h.name.clone()).collect();

        cluster.create_web("web", &format!("--mode global --publish {PORT}:80"));
        cluster.wait_running("m1", "web", nodes.len());

        let fixture = Self { cluster, releases, nodes };
        fixture.wait_for_mesh();
        fixture
    }

    /// Waits until requests to m1 have been served by every node.
    fn wait_for_mesh(&self) {
        let mut backends = BTreeSet::new();
        eventually("every task responds", || {
            for _ in &self.nodes {
                backends.insert(get(&self.cluster.address("m1"), PORT)?);
            }
            if backends.len() == self.nodes.len() { Ok(()) } else { Err(format!("{backends:?}")) }
        });
    }

    /// Runs `cluster upgrade ARGS` on m1.
    fn run(&self, args: &[&str]) -> Outcome {
        let outcome = self.cluster.ctl("m1", &[&["cluster", "upgrade"], args].concat());
        println!("{}\n{}{}", outcome.command_line, outcome.stdout, outcome.stderr);
        outcome
    }

    fn upgrade(&self, release: &Path) -> Outcome {
        self.run(&[release.to_str().unwrap()])
    }

    /// Asserts the version that each daemon reports on its own socket.
    #[track_caller]
    fn assert_versions(&self, expected: &str) {
        for node in &self.nodes {
            let version = self.cluster.ctl(node, &["version", "--format", "{{.Server.Version}}"]);
            let version = version.ok();
            let suffix = format!("+swarmd-{}", expected.replace('.', "-"));
            assert!(version.trim().ends_with(&suffix), "{node} runs {version}");
        }
    }

    /// Runs `work` under traffic, and asserts that no request fails and no task restarts.
    fn without_disruption(&self, work: impl FnOnce()) {
        let containers = self.cluster.container_pids();
        assert!(containers.len() >= self.nodes.len(), "{containers:?}");
        let to = format!("{}:{PORT}", self.cluster.address("m1")).parse().unwrap();

        let (load, ()) = under_load(&[Target { from: None, to }], 20, work);

        println!("{load}");
        assert!(load.total() > 0 && load.failed.is_empty(), "{load}\n{:#?}", load.failed);
        assert_eq!(self.cluster.container_pids(), containers);
    }
}

#[track_caller]
fn assert_fails(outcome: Outcome, expected: &str) {
    let error = outcome.failure();
    assert!(error.contains(expected), "expected {expected:?}, but got: {error}");
}

#[test]
#[ignore = "needs root"]
fn only_a_signed_and_working_release_is_kept() {
    let fixture = Fixture::new(1, 1, &[]);
    let releases = &fixture.releases;

    fixture.without_disruption(|| {
        assert_fails(fixture.upgrade(&releases.forged()), "w1: the signature");
        assert_fails(fixture.upgrade(&releases.crashing()), "m1: the daemon exited");
        fixture.assert_versions(&releases.old_version);

        fixture.upgrade(&releases.working()).ok();
        fixture.assert_versions(&releases.new_version);
    });
}
