//! PostgreSQL under a writing client is drained back and forth while daemons are killed.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use support::{Cluster, eventually, eventually_within, postgres};

/// Environment variable that overrides [`DEFAULT_DRAINS`].
const DRAINS_VAR: &str = "SWARM_VOLUME_DRAINS";
const DEFAULT_DRAINS: u64 = 3;
/// Upper bound of the random delay between a drain and a kill, which is about the duration of a
/// move.
const MAX_KILL_DELAY_MS: u64 = 3000;
const MOVE_TIMEOUT: Duration = Duration::from_secs(150);
const MANAGERS: [&str; 3] = ["m1", "m2", "m3"];

/// Prints the ID of every row whose commit the server acknowledged.
const WRITER: &str = "i=0; while :; do i=$((i+1)); \
    psql -h db -qc \"INSERT INTO t VALUES ($i, repeat('x', 1000))\" 2>/dev/null && echo $i; \
    busybox usleep 50000; done";

#[test]
#[ignore = "needs root, postgresql"]
fn acknowledged_transactions_survive_drains_and_kills() {
    let drains = std::env::var(DRAINS_VAR).map_or(DEFAULT_DRAINS, |n| n.parse().unwrap());
    let cluster = Cluster::new(3, 2);
    start_database_and_writer(&cluster);
    let mut source = cluster.task_hosts("m1", "db").remove(0);
    for round in 0..drains {
        let destination = if source == "w1" { "w2" } else { "w1" }.to_owned();
        let leader = eventually("there is a leader", || cluster.leader("m1"));
        let victim = [&source, &destination, &leader][usize::try_from(round % 3).unwrap()];
        let delay = RandomState::new().hash_one(round) % MAX_KILL_DELAY_MS;
        eprintln!("drain {round}: {source} to {destination}, killing {victim} after {delay} ms");
        set_availability(&cluster, &destination, "active");
        set_availability(&cluster, &source, "drain");
        std::thread::sleep(Duration::from_millis(delay));
        cluster.lab().kill(victim).expect("failed to kill daemon");
        cluster.lab().start(victim).expect("failed to start daemon");
        eventually_within(MOVE_TIMEOUT, "the database has moved", || {
            if cluster.task_hosts("m1", "db") == [destination.as_str()] {
                return Ok(());
            }
            Err(cluster.shell("m1", "swarmctl service ps --no-trunc db; swarmctl volume ls").stdout)
        });
        wait_for_write(&cluster);
        source = destination;
    }
    let acknowledged = acknowledged(&cluster);
    let stored: BTreeSet<String> =
        sql(&cluster, "SELECT id FROM t").lines().map(str::to_owned).collect();
    let lost: Vec<&String> = acknowledged.difference(&stored).collect();
    assert!(lost.is_empty(), "lost transactions: {lost:?}");
    let check = ["exec", "db", "pg_amcheck", "--install-missing", "--heapallindexed", "postgres"];
    cluster.ctl("m1", &check).ok();
    eprintln!("{} acknowledged transactions are present", acknowledged.len());
}

fn start_database_and_writer(cluster: &Cluster) {
    let image = postgres().display().to_string();
    for node in [MANAGERS[0], "w1", "w2"] {
        cluster.ctl(node, &["image", "load", "-q", "-i", &image]).ok();
    }
    cluster.ctl("m1", &["network", "create", "net"]).ok();
    let database = "swarmctl service create -q --name db --network net --stop-signal INT \
        -e POSTGRES_PASSWORD=secret --mount src=pgdata,dst=/data --constraint node.role==worker \
        --restart-delay 100ms postgres:test";
    cluster.shell("m1", database).ok();
    sql(cluster, "CREATE TABLE IF NOT EXISTS t (id int PRIMARY KEY, body text)");
    let flags = "--name writer --network net --constraint node.hostname==m1 -e PGPASSWORD=secret \
        -e PGCONNECT_TIMEOUT=2 postgres:test sh -c";
    let flags: Vec<&str> = flags.split_whitespace().chain([WRITER]).collect();
    cluster.create_service("m1", &flags);
    wait_for_write(cluster);
}

fn set_availability(cluster: &Cluster, node: &str, availability: &str) {
    cluster.ctl("m1", &["node", "update", "--availability", availability, node]).ok();
}

/// Runs a statement, retrying until the server is ready.
fn sql(cluster: &Cluster, statement: &str) -> String {
    eventually(statement, || {
        let outcome = cluster.ctl("m1", &["exec", "db", "psql", "-Atqc", statement]);
        if outcome.code == Some(0) { Ok(outcome.stdout) } else { Err(outcome.stderr) }
    })
}

fn acknowledged(cluster: &Cluster) -> BTreeSet<String> {
    let logs = cluster.ctl("m1", &["service", "logs", "--raw", "writer"]).stdout;
    logs.lines().map(str::to_owned).collect()
}

fn wait_for_write(cluster: &Cluster) {
    let before = acknowledged(cluster).len();
    eventually("another transaction is acknowledged", || match acknowledged(cluster).len() {
        count if count > before => Ok(()),
        count => Err(format!("{count} transactions")),
    });
}
