//! The major upgrade of a single PostgreSQL, with the files and commands of its page, while a client
//! writes. The old version is Debian's, whatever its tag says.

use std::fs;

use support::{Cluster, Outcome, application, eventually, postgres_18, workspace};
use tempfile::TempDir;

use crate::volumes::exec;

/// Prints each number that the database has acknowledged. The client owns its database.
const CLIENT: &str = "i=0; while usleep 50000; do i=$((i+1)); \
    psql -h db -U app -qc \"INSERT INTO t VALUES ($i)\" orders 2> /dev/null && echo $i >> /tmp/acks; \
    done";
/// The last statement stores a row that looks like the line which the procedure removes.
const SETUP: &str = "psql -U postgres -v ON_ERROR_STOP=1 \
    -c \"CREATE ROLE app LOGIN PASSWORD 'secret'\" -c 'CREATE DATABASE orders OWNER app' \
    -c '\\connect orders app' -c 'CREATE TABLE t (i int PRIMARY KEY)' \
    -c \"CREATE TABLE notes AS SELECT 'CREATE ROLE postgres;' AS note\"";

/// Returns the code blocks of the page that have `language`.
fn read_blocks<const N: usize>(language: &str) -> [String; N] {
    let page =
        fs::read_to_string(workspace().join("docs/reference/postgresql-upgrade.md")).unwrap();
    let start = format!("```{language}\n");
    let blocks =
        page.split(&start).skip(1).map(|rest| rest.split_once("```").unwrap().0.to_owned());
    blocks.collect::<Vec<_>>().try_into().unwrap()
}

/// Waits for more than `count` acknowledged writes, and returns them all.
fn wait_for_writes(cluster: &Cluster, count: usize) -> Vec<String> {
    eventually("the client writes", || {
        let outcome = cluster.ctl("m1", &["exec", "client", "cat", "/tmp/acks"]);
        let numbers: Vec<String> = outcome.stdout.lines().map(str::to_owned).collect();
        if numbers.len() > count { Ok(numbers) } else { Err(outcome.stderr) }
    })
}

#[test]
#[ignore = "needs root, databases-new"]
fn documented_upgrade_keeps_each_acknowledged_write() {
    let [old_file, upgrade_file, new_file] = read_blocks("yaml");
    let [start, copy, switch] = read_blocks("sh");

    let cluster = Cluster::new(1, 0);
    for archive in [application("postgres:17"), postgres_18()] {
        cluster.ctl("m1", &["image", "load", "-q", "-i", &archive.display().to_string()]).ok();
    }
    let dir = TempDir::new().unwrap();
    let run = |script: &str| {
        let mut command = cluster.shell_command("m1", &format!("set -e\n{script}"));
        Outcome::run(command.current_dir(dir.path())).ok()
    };
    let query = |sql: &str| {
        eventually("the database answers", || {
            let psql = ["exec", "shop_db", "psql", "-U", "postgres", "-Atc", sql, "orders"];
            let outcome = cluster.ctl("m1", &psql);
            if outcome.code == Some(0) { Ok(outcome.stdout) } else { Err(outcome.stderr) }
        })
    };

    fs::write(dir.path().join("shop.yaml"), old_file).unwrap();
    fs::write(dir.path().join("upgrade.yaml"), upgrade_file).unwrap();
    run("swarmctl stack deploy -q -c shop.yaml shop");
    eventually("the database accepts connections", || {
        let outcome = cluster.ctl("m1", &["exec", "shop_db", "pg_isready", "-h", "localhost"]);
        if outcome.code == Some(0) { Ok(()) } else { Err(outcome.stdout) }
    });
    exec(&cluster, "shop_db", SETUP);
    run(&format!(
        "swarmctl service create -q --name client --network shop_default --stop-signal KILL \
         -e PGPASSWORD=secret -e PGCONNECT_TIMEOUT=2 --entrypoint sh postgres:17 -c '{CLIENT}'"
    ));
    wait_for_writes(&cluster, 10);

    run(&start);
    run(&copy);
    let before_switch = wait_for_writes(&cluster, 0).len();
    fs::write(dir.path().join("shop.yaml"), new_file).unwrap();
    run(&switch);

    let acknowledged = wait_for_writes(&cluster, before_switch + 10);
    let rows = query("SELECT i FROM t");
    for number in &acknowledged {
        assert!(rows.lines().any(|row| row == number), "write {number} was lost");
    }
    assert!(query("SHOW server_version").starts_with("18."));
    assert_eq!(query("SELECT note FROM notes").trim(), "CREATE ROLE postgres;");
}
