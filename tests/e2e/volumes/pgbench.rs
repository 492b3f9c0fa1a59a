//! PostgreSQL is backed up with the guide's commands while `pgbench` runs, and then restored.
//!
//! Each transaction adds one amount to an account, a teller, a branch and the history. The four sums
//! differ if the database starts on files that were copied at different times.

use std::time::Duration;

use serde_json::json;
use support::{Cluster, eventually, eventually_within, postgres};
use tempfile::TempDir;

use super::exec;
use super::recipes::read_recipe;

/// Runs the benchmark. The checkpoints keep the write-ahead log from repairing copied files.
const LOAD: &str = "until pgbench -i; do busybox sleep 1; done; \
    (while psql -qc CHECKPOINT; do busybox usleep 100000; done) & \
    exec pgbench -n -c 2 -R 100 -T 3600";
/// Prints the number of transactions, and the four sums.
const TOTALS: &str = "SELECT count(*), sum(delta), (SELECT sum(abalance) FROM pgbench_accounts), \
    (SELECT sum(tbalance) FROM pgbench_tellers), (SELECT sum(bbalance) FROM pgbench_branches) \
    FROM pgbench_history";
/// Time for the leader to notice a change and upload a snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(120);

#[test]
#[ignore = "needs root, postgresql"]
fn balances_agree_after_each_kind_of_restore() {
    let target = TempDir::new_in("/var/tmp").unwrap();
    let cluster = Cluster::new(1, 0);
    let ctl = |line: &str| cluster.shell("m1", &format!("swarmctl {line}")).ok();
    ctl(&format!("backup-target create --local disk {}", target.path().display()));
    ctl(&format!("image load -q -i {}", postgres().display()));
    let first_snapshot = wait_for_other_snapshot(&cluster, "");
    deploy(&cluster);

    let before = wait_for_transactions(&cluster, "bank_db", 50);
    assert!(ctl("volume backup create bank_data").contains("consistency: dump"));
    let after = wait_for_transactions(&cluster, "bank_db", before + 1);
    wait_for_transactions(&cluster, "bank_db", after + 50);

    // The new volume gets its first user only after the restore.
    let output = ctl("volume restore --to rescue bank_data");
    assert!(output.contains("and loaded its dump"), "{output}");
    ctl("service create -q --name rescue --mount src=rescue,dst=/data postgres:test");
    let rescued = wait_for_transactions(&cluster, "rescue", before);
    assert!(rescued <= after, "{rescued} transactions, expected {before} to {after}");

    // Loading the dump has not touched the source.
    wait_for_transactions(&cluster, "bank_db", after + 50);
    ctl("service rm bank_load");
    eventually("the load has ended", || {
        let query = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'pgbench'";
        let clients = exec(&cluster, "bank_db", &format!("psql -Atc \"{query}\""));
        if clients == "0" { Ok(()) } else { Err(clients) }
    });
    ctl("volume restore --yes bank_data");
    assert_eq!(wait_for_transactions(&cluster, "bank_db", before), rescued);

    // The first target receives the new stack without being asked to.
    wait_for_other_snapshot(&cluster, &first_snapshot);
}

fn deploy(cluster: &Cluster) {
    let services = json!({
        "db": {
            "image": "postgres:test",
            "environment": {"POSTGRES_PASSWORD": "secret"},
            "init": true,
            "volumes": ["data:/data"],
        },
        "load": {
            "image": "postgres:test",
            "command": ["sh", "-c", LOAD],
            "environment": {"PGHOST": "db", "PGPASSWORD": "secret"},
            "stop_signal": "KILL",
        },
    });
    let policy = format!("target: disk\n{}", read_recipe("PostgreSQL")).replace('\n', "\n      ");
    let file = format!("services: {services}\nvolumes:\n  data:\n    x-backup:\n      {policy}");

    let path = cluster.lab().dir().join("stack.yaml");
    std::fs::write(&path, file).unwrap();
    cluster.ctl("m1", &["stack", "deploy", "-q", "-c", &path.display().to_string(), "bank"]).ok();
}

/// Waits for at least `minimum` transactions, asserts that the sums agree, and returns their number.
fn wait_for_transactions(cluster: &Cluster, service: &str, minimum: i64) -> i64 {
    eventually(&format!("{service} has {minimum} transactions"), || {
        let outcome = cluster.ctl("m1", &["exec", service, "psql", "-Atc", TOTALS]);
        let totals: Vec<i64> = outcome.stdout.trim().split('|').flat_map(str::parse).collect();
        let [count, history, accounts, tellers, branches] = totals[..] else {
            return Err(outcome.stdout + &outcome.stderr);
        };

        assert_eq!([accounts, tellers, branches], [history; 3], "{service}");
        if count >= minimum { Ok(count) } else { Err(format!("{count} transactions")) }
    })
}

/// Waits until the last snapshot in the target is not `known`, and returns its ID.
fn wait_for_other_snapshot(cluster: &Cluster, known: &str) -> String {
    let list = ["backup-target", "ls", "--format", "{{.Type}} {{.Latest}}", "disk"];
    eventually_within(SNAPSHOT_TIMEOUT, "the target has a new snapshot", || {
        let contents = cluster.ctl("m1", &list).stdout;
        match contents.lines().find_map(|line| line.strip_prefix("cluster ")) {
            Some(id) if id != known => Ok(id.to_owned()),
            _ => Err(contents),
        }
    })
}
