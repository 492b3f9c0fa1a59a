//! A destructive update is undone together with its data, which is on two nodes. The stack is then
//! restored from a backup.

use support::{Cluster, eventually, postgres};
use tempfile::TempDir;

use super::{assert_fails, exec};

/// `web` writes each number to a file on w1, and then to the database on m1. In a snapshot from one
/// instant, the file is therefore at most one number ahead.
const COMPOSE_FILE: &str = r#"
x-snapshots: 2
services:
  db:
    image: postgres:test
    environment: {POSTGRES_PASSWORD: secret}
    volumes: ["data:/data"]
    deploy: {placement: {constraints: [node.hostname==m1]}, update_config: {monitor: 1ms}}
  web:
    image: postgres:VERSION
    command:
      - sh
      - -c
      - |
        until [ -e /tmp/write ]; do busybox sleep 0.1; done
        n=0
        while n=$$((n+1)); echo $$n >> /files/log; psql -qc "INSERT INTO t VALUES ($$n)"; do :; done
    init: true
    user: "0"
    environment: {PGHOST: db, PGUSER: postgres, PGPASSWORD: secret, RELEASE: VERSION}
    volumes: ["files:/files", "more:/more"]
    deploy: {placement: {constraints: [node.hostname==w1]}, update_config: {monitor: 1ms}}
volumes: {data: {}, files: {}, more: {}}
"#;

#[test]
#[ignore = "needs root, postgresql"]
fn rollback_returns_the_code_and_the_data_of_one_instant() {
    let cluster = Cluster::new(1, 1);
    for host in ["m1", "w1"] {
        cluster.ctl(host, &["image", "load", "-q", "-i", &postgres().display().to_string()]).ok();
        cluster.ctl(host, &["image", "tag", "postgres:test", "postgres:next"]).ok();
    }
    deploy(&cluster, "test");
    sql(&cluster, "CREATE TABLE IF NOT EXISTS t (id int)");
    exec(&cluster, "shop_web", ": > /tmp/write");
    eventually("rows are written", || if rows(&cluster) > 3 { Ok(()) } else { Err(String::new()) });
    let acknowledged = rows(&cluster);

    deploy(&cluster, "next");
    sql(&cluster, "DROP TABLE IF EXISTS t; CREATE TABLE IF NOT EXISTS migrated (id int)");
    exec(&cluster, "shop_web", "rm /files/log");
    assert_fails(&cluster, "stack rollback --data shop </dev/null", "will be set aside");

    cluster.ctl("m1", &["stack", "rollback", "--data", "--yes", "shop"]).ok();
    assert_eq!(exec(&cluster, "shop_web", "echo $RELEASE"), "test");
    let restored = rows(&cluster);
    let lines: usize = exec(&cluster, "shop_web", "busybox wc -l < /files/log").parse().unwrap();
    assert!(restored >= acknowledged, "{restored} of {acknowledged} rows");
    assert!((restored..=restored + 1).contains(&lines), "{lines} lines and {restored} rows");

    cluster.ctl("m1", &["stack", "rollback", "--data", "--yes", "shop"]).ok();
    assert_eq!(exec(&cluster, "shop_web", "echo $RELEASE"), "next");
    assert_eq!(sql(&cluster, "SELECT count(*) FROM migrated"), "0");

    let id = cluster.ctl("m1", &["stack", "snapshot", "ls", "-q", "shop"]).ok();
    cluster.ctl("m1", &["stack", "snapshot", "rm", "shop", &id]).ok();
    await_only_current_copies(&cluster);

    restores_the_stack_from_a_backup(&cluster);
}

fn restores_the_stack_from_a_backup(cluster: &Cluster) {
    let target = TempDir::new_in("/var/tmp").unwrap();
    let path = target.path().display().to_string();
    let flags = ["--local", "--cluster-snapshots=false", "disk", &path];
    cluster.ctl("m1", &[&["backup-target", "create"], &flags[..]].concat()).ok();

    exec(cluster, "shop_web", "echo kept > /more/note");
    cluster.ctl("m1", &["stack", "backup", "create", "shop"]).ok();
    await_only_current_copies(cluster);

    cluster.ctl("m1", &["stack", "rm", "--purge", "shop"]).ok();
    cluster.ctl("m1", &["stack", "restore", "shop"]).ok();
    assert_eq!(exec(cluster, "shop_web", "echo $RELEASE; busybox cat /more/note"), "next\nkept");
    assert_eq!(sql(cluster, "SELECT count(*) FROM migrated"), "0");
    assert_fails(cluster, "stack restore shop </dev/null", "will be set aside");
}

fn await_only_current_copies(cluster: &Cluster) {
    eventually("the nodes delete the copies", || {
        let copies = cluster.ctl("m1", &["volume", "copy", "ls", "--format", "{{.Status}}"]).ok();
        if copies.lines().eq(["current"; 3]) { Ok(()) } else { Err(copies) }
    });
}

fn deploy(cluster: &Cluster, version: &str) {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("compose.yaml").display().to_string();
    std::fs::write(&file, COMPOSE_FILE.replace("VERSION", version)).unwrap();
    cluster.ctl("m1", &["stack", "deploy", "--resolve-image=never", "-c", &file, "shop"]).ok();
}

fn rows(cluster: &Cluster) -> usize {
    sql(cluster, "SELECT count(*) FROM t").parse().unwrap()
}

/// Runs a statement, retrying until the server is ready.
fn sql(cluster: &Cluster, statement: &str) -> String {
    eventually(statement, || {
        let outcome = cluster.ctl("m1", &["exec", "shop_web", "psql", "-Atqc", statement]);
        if outcome.code == Some(0) { Ok(outcome.ok()) } else { Err(outcome.stderr) }
    })
}
