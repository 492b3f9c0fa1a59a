//! A lab for the template `postgres-ha`: three managers, an S3 server, and clients on every node that
//! record what the database has acknowledged.

mod records;

use std::cell::Cell;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

pub use self::records::{Commit, Records, now};
use crate::cluster::Cluster;
use crate::command::{Outcome, workspace};
use crate::image::debian;
use crate::s3::S3Server;
use crate::wait::eventually_within;

/// Time for a failover, or for a member to return, on a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(240);

/// The lab. A stack that it installs has the service `STACK_postgres`.
pub struct Testbed {
    pub cluster: Cluster,
    pub s3: S3Server,
    certificate: String,
    records_dir: TempDir,
    /// A manager without a fault, which receives the commands.
    manager: Cell<&'static str>,
}

/// The current primary of a stack.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Primary {
    pub slot: u8,
    pub node: String,
    pub timeline: u64,
}

impl Testbed {
    /// Creates the lab. Its workers are paused, so that the members start on the managers.
    pub fn new(workers: u8) -> Self {
        // The image needs the package repository, to which the namespace of the server has no route.
        let base_image = debian().display().to_string();
        let (s3, certificate) = S3Server::start_with_tls();
        let cluster = Cluster::on_lan(3, workers);
        s3.connect(&cluster);
        cluster.ctl("m1", &["image", "load", "-q", "-i", &base_image]).ok();
        for worker in 1..=workers {
            cluster
                .shell("m1", &format!("swarmctl node update --availability pause w{worker}"))
                .ok();
        }

        let records_dir = TempDir::new_in("/var/tmp").unwrap();
        fs::set_permissions(records_dir.path(), fs::Permissions::from_mode(0o777)).unwrap();
        Self { cluster, s3, certificate, records_dir, manager: Cell::new("m1") }
    }

    /// Runs a shell command that has the settings of the archive in its environment.
    pub fn shell(&self, line: &str) -> Outcome {
        let [(_, key_id), (_, key)] = S3Server::CREDENTIALS;
        let mut command = self.cluster.shell_command(self.manager.get(), line);
        command.env("ARCHIVE_URL", self.s3.https_url()).env("ARCHIVE_CA", &self.certificate);
        command.env("ARCHIVE_KEY_ID", key_id).env("ARCHIVE_KEY", key);
        Outcome::run(command.env("ARCHIVE_PASSWORD", "archive-password"))
    }

    /// Runs the guide's installation, with further flags.
    pub fn install(&self, stack: &str, flags: &str) -> Outcome {
        self.shell(&format!(
            "swarmctl template install postgres-ha {stack} --yes --quiet --timeout 15m {flags} \
             -e ARCHIVE_URL -e ARCHIVE_KEY_ID -e ARCHIVE_KEY -e ARCHIVE_PASSWORD -e ARCHIVE_CA"
        ))
    }

    /// Installs a stack with the table `orders`.
    pub fn install_with_orders(&self, stack: &str, flags: &str) {
        self.install(stack, flags).ok();
        self.sql(stack, "SET ROLE app; CREATE TABLE orders (id text PRIMARY KEY)");
    }

    /// Runs a command in the first member that accepts it.
    pub fn exec(&self, stack: &str, command: &str) -> Outcome {
        let tasks = self.cluster.tasks(self.manager.get(), &format!("{stack}_postgres"));
        let task = tasks.iter().find(|task| task.node == self.manager.get() && is_running(task));
        let task = task.or_else(|| tasks.iter().find(|task| is_running(task)));
        let name = task.map_or(format!("{stack}_postgres.1"), |task| task.name.clone());
        self.shell(&format!("swarmctl exec {name} {command}"))
    }

    /// Returns the rows of a query on the primary.
    pub fn sql(&self, stack: &str, query: &str) -> String {
        self.exec(stack, &format!("postgres-ha psql -qAt -v ON_ERROR_STOP=1 -c \"{query}\"")).ok()
    }

    /// Waits until all members run and either replica could take over, and returns the primary.
    pub fn wait_healthy(&self, stack: &str) -> Primary {
        eventually_within(TIMEOUT, &format!("all members of {stack} are healthy"), || {
            let mut tasks = self.cluster.tasks(self.manager.get(), &format!("{stack}_postgres"));
            tasks.retain(is_running);
            let list = self.exec(stack, "patronictl list --format json");
            let members: Vec<Value> = serde_json::from_str(&list.stdout).unwrap_or_default();

            let is_standby =
                |m: &&Value| m["Role"] == "Quorum Standby" && m["State"] == "streaming";
            let is_complete = tasks.len() == 3 && members.iter().filter(is_standby).count() == 2;
            let leader = members.iter().find(|member| is_complete && member["Role"] == "Leader");
            let primary = leader.and_then(|leader| {
                let slot: u8 = leader["Member"].as_str()?.strip_prefix("member-")?.parse().ok()?;
                let task = tasks.iter().find(|task| task.name.ends_with(&format!(".{slot}")))?;
                Some(Primary { slot, node: task.node.clone(), timeline: leader["TL"].as_u64()? })
            });
            primary.ok_or_else(|| format!("{tasks:#?}\n{list:?}"))
        })
    }

    /// Deploys or updates the stack `writers`, whose tasks write to each of the `hosts`.
    pub fn deploy_writers(&self, stack: &str, hosts: &str, user: &str, secret: &str) {
        let format = "{{.Spec.TaskTemplate.ContainerSpec.Image}}";
        let image = self.shell(&format!("swarmctl service inspect -f '{format}' {stack}_postgres"));
        let file = workspace().join("tests/support/postgres_ha/writers.yaml");
        self.shell(&format!(
            "IMAGE={} HOSTS='{hosts}' RECORDS={} DATABASE={stack} DB_USER={user} DB_SECRET={secret} \
             swarmctl stack deploy --quiet -c {} writers",
            image.ok(),
            self.records_dir.path().display(),
            file.display()
        ))
        .ok();
    }

    /// Returns what the writers have recorded so far.
    pub fn records(&self) -> Records {
        Records::read(self.records_dir.path())
    }

    /// Waits until two nodes have written through the service's name, on a timeline after `timeline`.
    pub fn wait_for_writes_after(&self, timeline: u64) {
        let start = now();
        eventually_within(TIMEOUT, "the writes resume", || {
            let is_new = |commit: &Commit| commit.timeline > timeline && commit.start > start;
            let count = self.records().service_clients().filter(|c| c.iter().any(is_new)).count();
            if count >= 2 { Ok(()) } else { Err(format!("{count} clients have resumed")) }
        });
    }

    /// Injects a fault of `lab fault` into a node.
    pub fn inject(&self, fault: &str, node: &str) {
        self.manager.set(if node == "m1" { "m2" } else { "m1" });
        self.cluster.lab_command("fault", &[fault, node]).ok();
    }

    /// Ends all faults.
    pub fn heal(&self) {
        self.cluster.lab_command("heal", &[]).ok();
        self.s3.connect(&self.cluster);
        self.cluster.lab().wait_ready("m1", TIMEOUT).unwrap();
        self.manager.set("m1");
    }
}

fn is_running(task: &crate::tasks::TaskRow) -> bool {
    task.desired_state == "Running" && task.current_state == "Running"
}
