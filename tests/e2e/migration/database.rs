//! PostgreSQL on m2 in the stack `db`, and a client on m1 in the stack `client` that keeps writing.

use std::collections::BTreeSet;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use support::{eventually, postgres};

use super::hosts::{Hosts, ImageStore, Side, output_of};

const SERVER_SCAN_INTERVAL: Duration = Duration::from_millis(50);
/// Time for which a large database may be unavailable. It includes the shutdown and the startup.
const MAX_DOWNTIME: Duration = Duration::from_secs(10);
const LARGE_DATABASE_BYTES: u64 = 2_000_000_000;

pub struct Database<'a> {
    hosts: &'a Hosts,
}

/// A row whose commit the server has acknowledged.
struct Row {
    id: String,
    /// The machine's uptime at the acknowledgment.
    time: Duration,
}

impl<'a> Database<'a> {
    /// Creates the networks `public` and `backend` on Docker, and deploys both stacks there.
    pub fn deploy(hosts: &'a Hosts) -> Self {
        let prepare = "docker network create -d overlay public
            docker network create -d overlay backend
            docker node update --label-add database=true m2
            install -D -m 666 /dev/null records/acknowledged";
        hosts.run(prepare).ok();
        hosts.load_image(&postgres(), &["m1", "m2"]);

        let database = Self { hosts };
        hosts.deploy("db", include_str!("stacks/db.yaml"));
        database.query(Side::Docker, "CREATE TABLE IF NOT EXISTS rows (id text, filler text)");
        hosts.deploy("client", include_str!("stacks/client.yaml"));
        database.wait_for_write();
        database
    }

    /// Runs a statement without quotes, as soon as the server accepts connections.
    fn query(&self, side: Side, statement: &str) -> String {
        let psql = format!("psql -Atqc \"{statement}\"");
        eventually(statement, || output_of(self.hosts.exec(side, "m2", "db_postgres", &psql)))
    }

    fn acknowledged(&self) -> Vec<Row> {
        let text = fs::read_to_string(self.hosts.work_dir().join("records/acknowledged")).unwrap();

        let mut rows = Vec::new();
        for line in text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')) {
            let (id, time) = line.split_once(' ').unwrap();
            let time = Duration::from_secs_f64(time.parse().unwrap());
            rows.push(Row { id: id.to_owned(), time });
        }
        rows
    }

    /// Waits for the acknowledgment of a row, and returns the number of acknowledged rows.
    fn wait_for_write(&self) -> usize {
        let before = self.acknowledged().len();
        eventually("another row is acknowledged", || match self.acknowledged().len() {
            count if count > before => Ok(count),
            count => Err(format!("{count} rows")),
        })
    }

    /// Checks that the client can write, and that the server on `side` has each acknowledged row.
    pub fn check_rows(&self, side: Side) {
        self.wait_for_write();
        let acknowledged = self.acknowledged();
        let stored = self.query(side, "SELECT id FROM rows WHERE filler IS NULL");
        let stored: BTreeSet<&str> = stored.lines().collect();

        let ids = acknowledged.iter().map(|row| row.id.as_str());
        let lost: Vec<&str> = ids.filter(|id| !stored.contains(id)).collect();
        assert!(lost.is_empty(), "rows that are missing on {side:?}: {lost:?}");
    }

    /// Moves the database, checks its rows, and returns the longest time without a write.
    pub fn move_to(&self, destination: Side) -> Duration {
        let first = self.wait_for_write() - 1;
        self.with_single_server(|| self.hosts.move_stack("db", destination));
        self.check_rows(destination);

        let rows = self.acknowledged();
        let gaps = rows[first..].windows(2).map(|pair| pair[1].time.saturating_sub(pair[0].time));
        let downtime = gaps.max().unwrap();
        eprintln!("the database was unavailable for {downtime:.1?}");
        downtime
    }

    /// Runs `work`, and fails if two containers have run PostgreSQL at the same time.
    pub fn with_single_server(&self, work: impl FnOnce()) {
        let cgroup = self.hosts.cluster.lab().host_cgroup("m");
        let is_done = AtomicBool::new(false);

        std::thread::scope(|scope| {
            let monitor = scope.spawn(|| {
                let mut most_servers = 0;
                while !is_done.load(Ordering::Relaxed) {
                    most_servers = most_servers.max(count_servers(&cgroup));
                    std::thread::park_timeout(SERVER_SCAN_INTERVAL);
                }
                most_servers
            });

            let result = catch_unwind(AssertUnwindSafe(work));
            is_done.store(true, Ordering::Relaxed);
            result.unwrap_or_else(|panic| resume_unwind(panic));
            assert_eq!(monitor.join().unwrap(), 1, "the most servers that have run at once");
        });
    }
}

/// Counts the containers that run PostgreSQL in the cgroups whose paths start with `cgroup_prefix`.
fn count_servers(cgroup_prefix: &str) -> usize {
    let read = |process: &Path, file| fs::read_to_string(process.join(file)).unwrap_or_default();

    let mut pid_namespaces = BTreeSet::new();
    for entry in fs::read_dir("/proc").unwrap().flatten() {
        let process = entry.path();
        if read(&process, "comm") == "postgres\n"
            && read(&process, "cgroup").contains(cgroup_prefix)
        {
            pid_namespaces.extend(fs::read_link(process.join("ns/pid")));
        }
    }
    pid_namespaces.len()
}

#[test]
#[ignore = "needs root, docker, docker-engine, iptables, postgresql"]
fn two_gigabytes_move_within_ten_seconds_of_downtime() {
    let hosts = Hosts::start(ImageStore::Classic, &[]);
    let database = Database::deploy(&hosts);
    hosts.form_cluster("worker");

    // The client then appends to a file of almost 1 GB, which the final round has to read again.
    let fill =
        "INSERT INTO rows SELECT i, repeat(md5(i::text), 32) FROM generate_series(1, 1750000) i";
    database.query(Side::Docker, fill);
    // Autovacuum would otherwise rewrite every page of the table during the move.
    database.query(Side::Docker, "VACUUM");
    database.query(Side::Docker, "CHECKPOINT");
    let size = database.query(Side::Docker, "SELECT pg_database_size(current_database())");
    assert!(size.parse::<u64>().unwrap() >= LARGE_DATABASE_BYTES, "{size}");

    let mut downtimes = Vec::new();
    for destination in [Side::Cluster, Side::Docker] {
        downtimes.push(database.move_to(destination));
        assert_eq!(database.query(destination, "SELECT count(filler) FROM rows"), "1750000");
    }
    assert!(downtimes.iter().all(|downtime| *downtime <= MAX_DOWNTIME), "{downtimes:?}");
}
