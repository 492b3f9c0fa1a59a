//! The stack in `deploy/notes`, and a client on the workstation. Each request passes through the
//! HTTPS proxy, service discovery and the overlay network, and commits a row in PostgreSQL.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;

use anyhow::{Result, ensure};
use parking_lot::Mutex;
use serde::Deserialize;

use crate::setup::tools;
use crate::vm::hosts::cluster::Cluster;
use crate::vm::hosts::report::eventually;
use crate::vm::hosts::server::Server;
use crate::{process, workspace};

const REQUEST_TIMEOUT_SECONDS: u64 = 60;
/// Pause after one request to each node.
const REQUEST_INTERVAL: Duration = Duration::from_millis(500);
/// The objects that the tutorial creates before it deploys the stack.
const PREPARE: &str = "
    swarmctl node update --label-add database=true vm2
    echo password | swarmctl secret create notes_password -
    swarmctl backup-target create --local backups /srv/backups";

/// A row of the application. Its text is unique, because an ID is reused after a loss.
#[derive(Deserialize, PartialEq, Eq, PartialOrd, Ord)]
struct Note {
    id: u64,
    text: String,
}

/// The results of a series of requests.
#[derive(Default)]
pub struct Traffic {
    pub count: usize,
    pub failures: Vec<String>,
}

/// The deployed stack.
pub struct Notes<'a> {
    cluster: &'a Cluster,
    ca_file: PathBuf,
    acknowledged: Mutex<BTreeSet<Note>>,
}

impl<'a> Notes<'a> {
    /// Builds and deploys the stack, with its database on the worker.
    pub fn deploy(cluster: &'a Cluster) -> Result<Self> {
        tools::install(&["curl", "flask", "gunicorn", "postgresql", "psycopg2"])?;
        cluster.load_image("tests/images/flask.sh", &[cluster.manager()])?;
        cluster.load_image("tests/images/postgres.sh", &[cluster.worker()])?;
        cluster.on_both(|server| server.run("mkdir -p /srv/backups").map(drop))?;
        cluster.manager().run(PREPARE)?;

        let mut deploy = cluster.swarmctl("stack deploy notes -c");
        deploy.arg(workspace::root().join("deploy/notes/compose.yaml"));
        deploy.envs([("POSTGRES_IMAGE", "postgres:test"), ("PYTHON_IMAGE", "flask:test")]);
        process::run(&mut deploy)?;

        let ca_file = cluster.network.directory.join("ca.pem");
        fs::write(
            &ca_file,
            process::capture(&mut cluster.swarmctl("certificate ca --unrestricted"))?,
        )?;

        let notes = Self { cluster, ca_file, acknowledged: Mutex::default() };
        notes.wait_until_serving()?;
        Ok(notes)
    }

    /// Waits until both web tasks run, and each node accepts a note.
    pub fn wait_until_serving(&self) -> Result<()> {
        eventually(|| {
            let list = "service ls --filter name=notes_web --format {{.Replicas}}";
            let replicas = process::capture(&mut self.cluster.swarmctl(list))?;
            ensure!(replicas.trim() == "2/2", "notes_web has {replicas}");

            self.cluster.servers.iter().try_for_each(|server| self.add(server))
        })
    }

    /// Adds notes through both nodes while `action` runs. No request is retried.
    pub fn under_traffic<T>(&self, action: impl FnOnce() -> T) -> (Traffic, T) {
        std::thread::scope(|scope| {
            let (stop, stopped) = mpsc::channel();
            let client = scope.spawn(move || self.send_until(&stopped));

            let outcome = action();
            drop(stop);
            (client.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)), outcome)
        })
    }

    /// Checks that the application lists every note that it has acknowledged.
    pub fn verify(&self) -> Result<()> {
        let listed = process::capture(&mut self.request(self.cluster.manager()))?;
        let stored: BTreeSet<Note> = serde_json::from_str(&listed)?;

        let acknowledged = self.acknowledged.lock();
        let lost = acknowledged.difference(&stored).count();
        ensure!(lost == 0, "{lost} of {} notes are lost", acknowledged.len());
        Ok(())
    }

    fn send_until(&self, stopped: &Receiver<()>) -> Traffic {
        let mut traffic = Traffic::default();
        loop {
            for server in &self.cluster.servers {
                traffic.count += 1;
                if let Err(error) = self.add(server) {
                    traffic.failures.push(format!("request {}: {error:#}", traffic.count));
                }
            }

            if stopped.recv_timeout(REQUEST_INTERVAL) != Err(RecvTimeoutError::Timeout) {
                return traffic;
            }
        }
    }

    fn add(&self, server: &Server) -> Result<()> {
        let form = format!("text=note-{}", self.acknowledged.lock().len());
        let created = process::capture(self.request(server).args(["--data", &form]))?;
        self.acknowledged.lock().insert(serde_json::from_str(&created)?);
        Ok(())
    }

    fn request(&self, server: &Server) -> Command {
        let mut curl = self.cluster.network.command_with_timeout(REQUEST_TIMEOUT_SECONDS, "curl");
        curl.args(["-fsS", "--cacert"]).arg(&self.ca_file);
        curl.args(["--resolve", &format!("notes.test:443:{}", server.address)]);
        curl.arg("https://notes.test/");
        curl
    }
}
