//! Planned events lose no acknowledged row of PostgreSQL, with or without automatic failover.
//!
//! Both databases run on the same host, m2 or m3, and their client on m1. Regular standby refreshes
//! are an hour apart, so a failover without a last refresh would certainly lose rows.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use support::{Cluster, Outcome, eventually_within, postgres};
use tempfile::TempDir;

use super::wait_output;
use crate::host_shutdown::shutdown_command;
use crate::upgrade::releases::Releases;

/// Names of the services and their volumes, which are also their failover modes.
const DATABASES: [&str; 2] = ["auto", "manual"];
const HOSTS: [&str; 3] = ["m1", "m2", "m3"];
const TIMEOUT: Duration = Duration::from_secs(180);

/// Inserts rows into the database `$0`, and records the ID of each one that the server acknowledges.
const WRITER: &str = "while :; do \
    id=$(busybox timeout 5 psql -h $0 -Atqc 'INSERT INTO t DEFAULT VALUES RETURNING id') && \
    echo $id >> /shared/$0; busybox usleep 300000; done 2> /dev/null";

/// Applies a planned event to the host of the databases, and returns when the event is over.
type Event = fn(&Fixture, &str);

const EVENTS: [(&str, Event); 6] = [
    ("backup", back_up),
    ("daemon restart", restart_daemon),
    ("power cut of all hosts", cut_power),
    ("drain", drain),
    ("reboot", reboot),
    ("slow upgrade", upgrade_slowly),
];

#[test]
#[ignore = "needs root, postgresql"]
fn planned_events_lose_no_rows() {
    let fixture = Fixture::new();

    for (name, event) in EVENTS {
        let host = fixture.prepare();
        eprintln!("{name} on {host}");
        event(&fixture, &host);

        for database in DATABASES {
            fixture.wait_for_write(database);
            let acknowledged = fixture.acknowledged(database);
            let stored = fixture.sql(database, "SELECT id FROM t");
            let stored: BTreeSet<String> = stored.lines().map(str::to_owned).collect();

            let lost = acknowledged.difference(&stored).count();
            eprintln!("{name}: {database} has lost {lost} of {} rows", acknowledged.len());
            assert_eq!(lost, 0, "the {name} has lost rows of the database {database}");
        }
    }
}

fn back_up(fixture: &Fixture, _host: &str) {
    let target = fixture.shared.path().join("target");
    fs::create_dir(&target).unwrap();
    fixture.ctl(&format!(
        "backup-target create --local --cluster-snapshots=false disk {}",
        target.display()
    ));

    for database in DATABASES {
        fixture.ctl(&format!("volume backup create {database} --target disk"));
    }
}

fn restart_daemon(fixture: &Fixture, host: &str) {
    fixture.cluster.lab().stop(host).unwrap();
    fixture.expect_wait(host, "has stopped its daemon on request");
    fixture.cluster.lab().start(host).unwrap();
}

/// The host of the databases is the last to go off, and the last to boot.
fn cut_power(fixture: &Fixture, host: &str) {
    let others: Vec<&str> = HOSTS.into_iter().filter(|other| *other != host).collect();
    for name in others.iter().chain([&host]) {
        fixture.cluster.lab_command("fault", &["power-off", name]).ok();
    }

    for name in others {
        fixture.cluster.lab_command("heal", &[name]).ok();
    }
    fixture.expect_wait(host, "to boot, because the managers have restarted");
    fixture.cluster.lab_command("heal", &[host]).ok();
}

fn drain(fixture: &Fixture, host: &str) {
    fixture.ctl(&format!("node update --availability drain {host}"));
    for database in DATABASES {
        fixture.wait_until_moved(database, host);
    }
    fixture.ctl(&format!("node update --availability active {host}"));
}

/// The last refresh lets the database with automatic failover run on its standby node in the
/// meantime.
fn reboot(fixture: &Fixture, host: &str) {
    Outcome::run(&mut shutdown_command(&fixture.cluster, host)).ok();
    fixture.cluster.lab_command("fault", &["power-off", host]).ok();

    fixture.wait_until_moved("auto", host);
    fixture.wait_for_write("auto");
    fixture.cluster.lab_command("heal", &[host]).ok();
}

fn upgrade_slowly(fixture: &Fixture, host: &str) {
    let hold = fixture.shared.path().join(host);
    fs::write(&hold, "").unwrap();
    let release = fixture.releases.slow(fixture.shared.path());
    fixture.ctl(&format!("cluster upgrade --detach {}", release.display()));

    fixture.wait_for_output("node ls", |nodes| {
        nodes
            .lines()
            .any(|line| line.contains(&format!(" {host} ")) && line.contains("Unreachable"))
    });

    // These rows take at least 18 seconds, which is longer than a regular lease.
    let expected = fixture.acknowledged("auto").len() + 60;
    eventually_within(TIMEOUT, "the database works without its daemon", || {
        let count = fixture.acknowledged("auto").len();
        if count >= expected { Ok(()) } else { Err(format!("{count} of {expected} rows")) }
    });
    fs::remove_file(hold).unwrap();

    // A singleton that has lost its lease would fail the upgrade.
    fixture.wait_for_output("cluster upgrade status", |status| status.contains(": completed"));
}

struct Fixture {
    cluster: Cluster,
    /// Declared after the cluster, which runs its binaries and must be dropped first.
    releases: Releases,
    /// A directory that all hosts see, and that no event affects.
    shared: TempDir,
}

impl Fixture {
    fn new() -> Self {
        let releases = Releases::new();
        let archive = releases.old_archive().display().to_string();
        let cluster = Cluster::with_network(3, 0, &["--topology", "mixed", "--install", &archive]);
        let shared = TempDir::new_in("/var/tmp").unwrap();
        fs::set_permissions(&shared, fs::Permissions::from_mode(0o777)).unwrap();
        let fixture = Self { cluster, releases, shared };

        let image = postgres().display().to_string();
        for host in HOSTS {
            fixture.cluster.ctl(host, &["image", "load", "-q", "-i", &image]).ok();
        }
        fixture.ctl("network create net");
        for database in DATABASES {
            fixture.start_database_and_writer(database);
        }
        fixture
    }

    fn start_database_and_writer(&self, name: &str) {
        self.ctl(&format!(
            "service create -d --name {name} --singleton --network net --stop-signal INT \
             -e POSTGRES_PASSWORD=secret --constraint node.hostname!=m1 --restart-delay 100ms \
             --mount src={name},dst=/data,volume-label=swarm.standby.every=1h,\
             volume-label=swarm.standby.failover={name} postgres:test"
        ));
        self.sql(name, "CREATE TABLE IF NOT EXISTS t (id uuid DEFAULT gen_random_uuid())");

        let flags = format!(
            "service create -d --name {name}-writer --network net --constraint node.hostname==m1 \
             -e PGPASSWORD=secret --init --stop-signal KILL --restart-delay 100ms \
             --mount type=bind,src={},dst=/shared postgres:test sh -c",
            self.shared.path().display()
        );
        let args: Vec<&str> = flags.split_whitespace().chain([WRITER, name]).collect();
        self.cluster.ctl("m1", &args).ok();
    }

    /// Puts both databases on one host, and returns it once their standby copies lack some rows.
    fn prepare(&self) -> String {
        self.wait_for_output("node ls --format '{{.Status}}'", |states| {
            states.lines().all(|state| state == "Ready")
        });
        let host = self.host_of("auto");
        if self.host_of("manual") != host {
            self.ctl(&format!("volume move manual {host}"));
        }

        self.wait_for_output("volume ls --format '{{.Status}}'", |statuses| {
            let is_protected = |status: &&str| {
                status.starts_with("available; standby on") && status.contains(" from ")
            };
            statuses.lines().filter(is_protected).count() == DATABASES.len()
        });
        for database in DATABASES {
            self.wait_for_write(database);
        }
        host
    }

    /// Waits until the managers have noticed that `host` is down, and asserts that they wait for it.
    fn expect_wait(&self, host: &str, reason: &str) {
        let line = "volume ls --filter name=auto --format '{{.Node}} {{.Status}}'";
        let status = self.wait_for_output(line, |status| {
            status.contains("no automatic failover") || !status.starts_with(host)
        });
        assert!(status.contains(reason), "{status}");
        wait_output(&self.cluster, "doctor", reason);
    }

    fn wait_until_moved(&self, database: &str, host: &str) {
        let line = format!("volume ls --filter name={database} --format '{{{{.Node}}}}'");
        self.wait_for_output(&line, |nodes| !nodes.contains(host));
    }

    fn host_of(&self, database: &str) -> String {
        self.cluster.wait_running("m1", database, 1);
        self.cluster.task_hosts("m1", database).remove(0)
    }

    fn ctl(&self, line: &str) -> String {
        self.cluster.shell("m1", &format!("swarmctl {line}")).ok()
    }

    /// Repeats `swarmctl LINE` until it succeeds with the expected output, and returns the output.
    fn wait_for_output(&self, line: &str, is_expected: impl Fn(&str) -> bool) -> String {
        eventually_within(TIMEOUT, line, || {
            let outcome = self.cluster.shell("m1", &format!("swarmctl {line}"));
            if outcome.code == Some(0) && is_expected(&outcome.stdout) {
                return Ok(outcome.stdout);
            }
            Err(outcome.stdout + &outcome.stderr)
        })
    }

    fn sql(&self, database: &str, statement: &str) -> String {
        self.wait_for_output(&format!("exec {database} psql -Atqc '{statement}'"), |_| true)
    }

    fn acknowledged(&self, database: &str) -> BTreeSet<String> {
        let ids = fs::read_to_string(self.shared.path().join(database)).unwrap_or_default();
        ids.lines().map(str::to_owned).collect()
    }

    fn wait_for_write(&self, database: &str) {
        let before = self.acknowledged(database).len();
        eventually_within(TIMEOUT, &format!("{database} acknowledges another row"), || {
            let count = self.acknowledged(database).len();
            if count > before { Ok(()) } else { Err(format!("{count} rows")) }
        });
    }
}
