//! A lab in which each host has installed either the last release or this build.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;
use support::docker::Docker;
use support::{Cluster, DEFAULT_TIMEOUT, Outcome, binary, eventually, fetch};
use swarm_rpc::ListEventsRequest;
use tempfile::TempDir;

use crate::upgrade::releases::Releases;

pub const MANAGERS: [&str; 3] = ["m1", "m2", "m3"];
pub const WORKER: &str = "w1";

const OLD_DIR_ENV: &str = "SWARM_LAST_RELEASE_DIR";
const METRICS_PORT: u16 = 9323;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Build {
    /// The last release.
    Old,
    /// The binaries under test.
    New,
}

/// Three managers and a worker, which start with the last release.
pub struct Hosts {
    pub cluster: Cluster,
    /// Declared after the cluster, which runs its binaries and must be dropped first.
    releases: Releases,
    new_release: PathBuf,
    old_dir: PathBuf,
    installed: RefCell<BTreeMap<&'static str, Build>>,
    /// The working directory of the clients, with their contexts and the backups.
    files: TempDir,
}

impl Hosts {
    pub fn start() -> Self {
        let old_dir = std::env::var_os(OLD_DIR_ENV)
            .unwrap_or_else(|| panic!("{OLD_DIR_ENV} is not set: see docs/qualification.md"));
        let old_dir = fs::canonicalize(old_dir).unwrap();
        let releases = Releases::after(&old_dir);
        assert_ne!(releases.old_version, releases.new_version, "raise the version in Cargo.toml");

        let archive = releases.old_archive().display().to_string();
        let cluster = Cluster::with_network(3, 1, &["--topology", "flat", "--install", &archive]);
        let installed = MANAGERS.into_iter().chain([WORKER]).map(|host| (host, Build::Old));
        let hosts = Self {
            cluster,
            new_release: releases.working(),
            releases,
            old_dir,
            installed: RefCell::new(installed.collect()),
            files: TempDir::with_prefix_in("swarm-e2e-", "/var/tmp").unwrap(),
        };

        let config = hosts.cluster.lab().config_path(WORKER).unwrap();
        fs::write(config, format!("metrics-addr = '127.0.0.1:{METRICS_PORT}'\n")).unwrap();
        hosts.shorten_raft_log();
        hosts
    }

    /// Makes the managers keep only a few log entries, so that their state is always partly in a
    /// snapshot and partly in the log.
    fn shorten_raft_log(&self) {
        let docker = Docker::new(&self.cluster.docker_socket("m1"));
        eventually("the limits of the log are stored", || {
            let mut swarm = docker.get("/swarm")?.body;
            swarm["Spec"]["Raft"]["SnapshotInterval"] = json!(20);
            swarm["Spec"]["Raft"]["LogEntriesForSlowFollowers"] = json!(5);

            let path = format!("/swarm/update?version={}", swarm["Version"]["Index"]);
            let response = docker.post(&path, &swarm["Spec"])?;
            if response.status == 200 { Ok(()) } else { Err(response.body.to_string()) }
        });
    }

    pub fn files(&self) -> &Path {
        self.files.path()
    }

    pub fn build(&self, host: &str) -> Build {
        self.installed.borrow()[host]
    }

    /// Returns the names in the events of `kind` and `action` in the history, oldest first.
    pub fn recorded_events(
        &self,
        manager: &str,
        kind: &str,
        action: &str,
    ) -> Result<Vec<String>, String> {
        let socket = self.cluster.lab().socket_path(manager).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let response = runtime.block_on(async {
            let client = swarm_client::Client::new(socket);
            client.history().list_events(ListEventsRequest::default()).await
        });

        let events = response.map_err(|status| status.to_string())?.into_inner().events;
        let matching =
            events.iter().rev().filter(|event| event.kind == kind && event.action == action);
        Ok(matching.map(|event| event.attributes["name"].clone()).collect())
    }

    /// Runs a shell script in which `swarmctl` is that of `client`, connected to `host`.
    pub fn shell(&self, client: Build, host: &str, script: &str) -> Outcome {
        let dir = match client {
            Build::Old => self.old_dir.clone(),
            Build::New => binary("swarmctl").with_file_name(""),
        };
        let script = format!("set -e; PATH={}:$PATH\n{script}", dir.display());

        let mut shell = self.cluster.shell_command(host, &script);
        shell.env("SWARM_CONFIG", self.files().join("contexts")).current_dir(self.files());
        Outcome::run(&mut shell)
    }

    /// Stops the daemons of `hosts`, installs `build` as a package manager would, and starts them.
    pub fn install(&self, hosts: &[&'static str], build: Build) {
        let release = match build {
            Build::Old => self.releases.old_archive().with_file_name(""),
            Build::New => self.new_release.clone(),
        };

        for &host in hosts {
            self.cluster.lab().stop(host).unwrap();
            let mut install = Command::new("sh");
            install.arg(release.join("swarm/install.sh")).env("PREFIX", "/usr/local");
            install.env("DESTDIR", self.cluster.state_dir(host).with_file_name("root"));
            Outcome::run(&mut install).ok();
        }
        for &host in hosts {
            self.cluster.lab().start(host).unwrap();
        }
        for &host in hosts {
            self.cluster.lab().wait_ready(host, DEFAULT_TIMEOUT).unwrap();
            self.installed.borrow_mut().insert(host, build);
        }
        self.wait_for_versions();
    }

    /// Runs `cluster upgrade` with the old client, so that the last release installs this build.
    pub fn upgrade_cluster(&self) {
        let command = format!("swarmctl cluster upgrade {}", self.new_release.display());
        self.change_all(Build::Old, &command, Build::New);
    }

    pub fn roll_back_cluster(&self) {
        self.change_all(Build::New, "swarmctl cluster upgrade rollback", Build::Old);
    }

    fn change_all(&self, client: Build, command: &str, result: Build) {
        self.shell(client, "m1", command).ok();
        self.installed.borrow_mut().values_mut().for_each(|build| *build = result);
        self.wait_for_versions();
    }

    /// Waits until each manager reports that all nodes are ready, with the installed versions.
    fn wait_for_versions(&self) {
        let mut expected = Vec::new();
        for (host, build) in self.installed.borrow().iter() {
            let version = match build {
                Build::Old => &self.releases.old_version,
                Build::New => &self.releases.new_version,
            };
            expected.push(format!("{host} Ready {version}"));
        }

        let format = "{{.Hostname}} {{.Status}} {{.EngineVersion}}";
        for manager in MANAGERS {
            eventually(&format!("{manager} lists {expected:?}"), || {
                let list = self.cluster.ctl(manager, &["node", "ls", "--format", format]);
                if list.stdout.lines().eq(&expected) { Ok(()) } else { Err(format!("{list:?}")) }
            });
        }
    }

    /// Restarts the leader until a manager with `build` leads.
    pub fn elect(&self, build: Build) {
        eventually(&format!("the leader is {build:?}"), || {
            let leader = self.cluster.leader("m1")?;
            let host = MANAGERS.into_iter().find(|host| *host == leader).unwrap();
            let leader_build = self.build(host);
            if leader_build == build {
                return Ok(());
            }

            self.install(&[host], leader_build);
            Err(format!("{leader} was the leader"))
        });
    }

    /// Promotes the worker, which must receive a snapshot because the start of the log is purged.
    /// Runs `check` before and after it restarts from that snapshot, and demotes it again.
    pub fn with_promoted_worker(&self, check: impl Fn()) {
        self.cluster.ctl("m1", &["node", "promote", WORKER]).ok();
        self.wait_for_manager_status("Reachable");
        eventually("the worker has installed a snapshot", || {
            let scrape = || fetch("127.0.0.1", METRICS_PORT, "localhost/metrics");
            let metrics = self.cluster.lab().run_in_netns(WORKER, scrape).unwrap()?;
            let calls: Vec<&str> =
                metrics.lines().filter(|l| l.contains("InstallSnapshot")).collect();
            let has_succeeded = calls.iter().any(|line| line.contains(r#"code="Ok""#));
            if has_succeeded { Ok(()) } else { Err(format!("{calls:?}")) }
        });

        check();
        self.install(&[WORKER], self.build(WORKER));
        check();

        self.cluster.ctl("m1", &["node", "demote", WORKER]).ok();
        self.wait_for_manager_status("");
        eventually("the worker has removed its store", || {
            let store = self.cluster.state_dir(WORKER).join("cluster/raft/raft/raft.redb");
            if store.exists() { Err(store.display().to_string()) } else { Ok(()) }
        });
    }

    fn wait_for_manager_status(&self, expected: &str) {
        eventually(&format!("the manager status of the worker is {expected:?}"), || {
            let format = "{{.Hostname}}:{{.ManagerStatus}}";
            let list = self.cluster.ctl("m1", &["node", "ls", "--format", format]).stdout;
            let is_listed = list.lines().any(|line| line == format!("{WORKER}:{expected}"));
            if is_listed { Ok(()) } else { Err(list) }
        });
    }
}
