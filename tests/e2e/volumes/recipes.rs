//! The database recipes of the backup guide. Their commands are read from the guide, and run while a
//! client writes.
//!
//! The containers imitate the official images: the volume is the database's own directory, commands
//! run as root, and the entrypoint gives the files to an unprivileged user who runs the server.

mod etcd;
mod major_upgrade;

use std::time::Duration;

use serde_json::json;
use support::{Cluster, databases, eventually_within, mysql, workspace};
use tempfile::TempDir;

use super::exec;

/// Time for a database to initialize its files, or to accept a few writes.
const TIMEOUT: Duration = Duration::from_secs(180);
/// Number of records that are written before the backup.
const MIN_RECORDS: u64 = 20;

/// Shell commands that use a database, which stores a list of numbers.
struct Database {
    /// Heading of the recipe in the guide.
    name: &'static str,
    image: &'static str,
    /// Where the official image has its volume.
    path: &'static str,
    /// Creates the list unless it exists, and runs the server.
    start: &'static str,
    /// Appends `$i`.
    append: &'static str,
    /// Prints the numbers in ascending order.
    list: &'static str,
}

const DATABASES: [Database; 6] = [
    Database {
        name: "PostgreSQL",
        image: "databases:test",
        path: "/var/lib/postgresql/data",
        start: "chmod 700 $PGDATA; if [ ! -e $PGDATA/PG_VERSION ]; then initdb -A trust --no-sync; \
            echo 'CREATE TABLE t (i int PRIMARY KEY)' | postgres --single postgres; fi; \
            exec postgres",
        append: "psql -U postgres -qc \"INSERT INTO t VALUES ($i)\"",
        list: "psql -U postgres -Atc 'SELECT i FROM t ORDER BY i'",
    },
    Database {
        name: "MariaDB",
        image: "databases:test",
        path: "/var/lib/mysql",
        start: "if [ ! -e /var/lib/mysql/mysql ]; then mariadb-install-db --force \
            --datadir=/var/lib/mysql --auth-root-authentication-method=normal; fi; \
            echo \"ALTER USER root@localhost IDENTIFIED BY 'secret';\" > /tmp/init.sql; \
            echo 'CREATE TABLE IF NOT EXISTS test.t (i int PRIMARY KEY);' >> /tmp/init.sql; \
            exec mariadbd --datadir=/var/lib/mysql --init-file=/tmp/init.sql",
        append: "mariadb -u root -psecret -e \"INSERT INTO test.t VALUES ($i)\"",
        list: "mariadb -u root -psecret -Ne 'SELECT i FROM test.t ORDER BY i'",
    },
    Database {
        name: "MySQL",
        image: "mysql:test",
        path: "/var/lib/mysql",
        // Only the first start sets the password, so a restore must bring it back.
        start: "[ -e /var/lib/mysql/mysql ] && exec mysqld; mysqld --initialize-insecure; \
            echo \"ALTER USER root@localhost IDENTIFIED BY 'secret'; CREATE DATABASE test; \
            CREATE TABLE test.t (i int PRIMARY KEY);\" > /tmp/init.sql; \
            exec mysqld --init-file=/tmp/init.sql",
        append: "mysql -u root -psecret -e \"INSERT INTO test.t VALUES ($i)\"",
        list: "mysql -u root -psecret -Ne 'SELECT i FROM test.t ORDER BY i'",
    },
    Database {
        name: "Redis",
        image: "databases:test",
        path: "/data",
        start: "exec redis-server --dir /data --requirepass secret",
        append: "redis-cli -e RPUSH t $i",
        list: "redis-cli -e LRANGE t 0 -1",
    },
    Database {
        name: "Redis",
        image: "databases:test",
        path: "/data",
        start: "exec redis-server --dir /data --requirepass secret --appendonly yes",
        append: "redis-cli -e RPUSH t $i",
        list: "redis-cli -e LRANGE t 0 -1",
    },
    Database {
        name: "SQLite",
        image: "databases:test",
        path: "/data",
        // An open connection keeps the write-ahead log in use, as an application would.
        start: "sqlite3 /data/app.db 'PRAGMA journal_mode=WAL; CREATE TABLE IF NOT EXISTS t (i int)'; \
            (echo 'SELECT count(*) FROM t;'; sleep 1000) | sqlite3 /data/app.db",
        append: "sqlite3 -cmd '.timeout 10000' /data/app.db \"INSERT INTO t VALUES ($i)\"",
        list: "test -s /data/app.db && \
            sqlite3 -cmd '.timeout 10000' /data/app.db 'SELECT i FROM t ORDER BY i'",
    },
];

#[test]
#[ignore = "needs root, databases, databases-new, postgresql"]
fn documented_recipes_restore_a_consistent_database() {
    let cluster = Cluster::new(1, 0);
    let target = TempDir::new_in("/var/tmp").unwrap();
    let url = target.path().display().to_string();
    for archive in [databases(), mysql()] {
        cluster.ctl("m1", &["image", "load", "-q", "-i", &archive.display().to_string()]).ok();
    }
    cluster
        .ctl(
            "m1",
            &["backup-target", "create", "--local", "--cluster-snapshots=false", "disk", &url],
        )
        .ok();

    for (index, database) in DATABASES.iter().enumerate() {
        let stack = format!("db{index}");
        deploy(&cluster, &stack, database);
        back_up_and_restore(&cluster, &stack, database);
        cluster.ctl("m1", &["stack", "rm", &stack]).ok();
    }
}

/// Returns the YAML block below the heading `name` in the guide. It has keys of `x-backup`.
pub fn read_recipe(name: &str) -> String {
    let guide = std::fs::read_to_string(workspace().join("docs/how-to/backups.md")).unwrap();
    let (_, section) = guide.split_once(&format!("\n### {name}\n")).unwrap();
    let (_, block) = section.split_once("```yaml\n").unwrap();
    block.split_once("```").unwrap().0.to_owned()
}

/// Deploys the database. While `/tmp/write` exists in its container, a client appends 1, 2, 3 and
/// so on.
fn deploy(cluster: &Cluster, stack: &str, database: &Database) {
    let Database { name, image, path, start, append, list } = database;
    let entrypoint = format!(
        "(i=1; while :; do test -e /tmp/write && {append} > /dev/null && i=$((i+1)); \
         usleep 20000; done) & chown -R 999:999 {path}; \
         exec start-stop-daemon -S -c 999:999 -p /none -x /bin/sh -- -c \"$START\""
    );
    let escape = |line: &str| line.replace('$', "$$");

    let services = json!({"db": {
        "image": image,
        "user": "root",
        "command": ["sh", "-c", escape(&entrypoint)],
        "environment": {
            "START": escape(start),
            "PGDATA": path,
            "MARIADB_ROOT_PASSWORD": "secret",
            "MYSQL_ROOT_PASSWORD": "secret",
            "REDISCLI_AUTH": "secret",
        },
        "init": true,
        "stop_signal": "KILL",
        "volumes": [format!("data:{path}")],
        "healthcheck": {"test": escape(list), "interval": "1s", "start_period": "3m"},
    }});
    let policy = format!("target: disk\nhealthcheck: true\n{}", read_recipe(name));
    let policy = policy.replace('\n', "\n      ");
    let file = format!("services: {services}\nvolumes:\n  data:\n    x-backup:\n      {policy}");

    let path = cluster.lab().dir().join("stack.yaml");
    std::fs::write(&path, file).unwrap();
    cluster.ctl("m1", &["stack", "deploy", "-q", "-c", &path.display().to_string(), stack]).ok();
}

fn back_up_and_restore(cluster: &Cluster, stack: &str, database: &Database) {
    let service = format!("{stack}_db");
    let volume = format!("{stack}_data");
    let wait_for_records = |minimum| count_records(cluster, &service, database.list, minimum);

    wait_for_records(0);
    exec(cluster, &service, "touch /tmp/write");
    let before = wait_for_records(MIN_RECORDS);
    let output = cluster.ctl("m1", &["volume", "backup", "create", &volume]).ok();
    assert!(output.contains("dump"), "{output}");
    let after = wait_for_records(before);

    // These records must not survive the restore.
    wait_for_records(after + MIN_RECORDS);
    exec(cluster, &service, "rm /tmp/write");
    cluster.ctl("m1", &["volume", "verify", &volume]).ok();
    cluster.ctl("m1", &["volume", "restore", "--yes", &volume]).ok();

    let restored = wait_for_records(0);
    let summary = format!("{}: {restored} records, expected {before} to {after}", database.name);
    assert!((before..=after).contains(&restored), "{summary}");
    eprintln!("{summary}");
}

/// Waits for at least `minimum` records and returns their number. They must have no gaps.
fn count_records(cluster: &Cluster, service: &str, list: &str, minimum: u64) -> u64 {
    eventually_within(TIMEOUT, &format!("{service} has {minimum} records"), || {
        let outcome = cluster.ctl("m1", &["exec", service, "sh", "-c", list]);
        if outcome.code != Some(0) {
            return Err(outcome.stderr);
        }

        let mut count = 0;
        for record in outcome.stdout.split_whitespace() {
            count += 1;
            assert_eq!(record, format!("{count}"), "{service}");
        }
        if count >= minimum { Ok(count) } else { Err(format!("{count} records")) }
    })
}
