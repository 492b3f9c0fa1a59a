//! PostgreSQL keeps every acknowledged row without a named volume at exactly its data directory: in
//! an image's `VOLUME`, below a named volume, and in a bind mount.

use std::os::unix::fs::chown;

use support::{Cluster, cases, eventually, postgres};
use tempfile::TempDir;

use super::{assert_fails, data_dir, exec, wait_on, wait_output};

const DOCKERFILE: &str = "FROM postgres:test
ENV PGDATA=/var/lib/postgresql/data/pg
VOLUME /var/lib/postgresql/data /tmp/unused
";
/// A later version with another data directory.
const MOVED_DOCKERFILE: &str = "FROM postgres:test
ENV PGDATA=/var/lib/postgresql/18/pg
VOLUME /var/lib/postgresql
";
/// User and group ID of the server.
const POSTGRES_ID: u32 = 999;

#[test]
#[ignore = "needs root, postgresql"]
fn database_keeps_its_rows_with_its_replica() {
    let cluster = Cluster::new(1, 1);
    cluster.ctl("m1", &["image", "load", "-q", "-i", &postgres().display().to_string()]).ok();
    for (name, dockerfile) in [("pg", DOCKERFILE), ("moved", MOVED_DOCKERFILE)] {
        let context = TempDir::new().unwrap();
        std::fs::write(context.path().join("Dockerfile"), dockerfile).unwrap();
        ctl(&cluster, &format!("build -q -t {name} {}", context.path().display()));
    }

    cases!(cluster, [image_volume_follows_replica, named_parent_and_bind_mount_hold_the_data]);
}

fn image_volume_follows_replica(cluster: &Cluster) {
    let flags = "--label com.docker.stack.namespace=shop --update-order start-first";
    let mut db = Database::create(cluster, "shop_db", flags);
    db.update();
    db.write();
    let volumes = ctl(cluster, "volume ls --format '{{.Name}} {{.Status}}' | grep available");
    assert_eq!(volumes.lines().count(), 1, "only the volume with data is managed: {volumes}");

    let source = db.host();
    ctl(cluster, &format!("node update --availability drain --wait {source}"));
    wait_on(cluster, db.name, other_node(&source));
    db.write();
    ctl(cluster, &format!("node update --availability active {source}"));

    let remedy = "swarm.accept=unmounted:/var/lib/postgresql/data";
    assert_fails(cluster, "service update -q --image moved shop_db", remedy);
    db.write();
    ctl(cluster, "service rollback -q shop_db");
    db.write();

    ctl(cluster, "service rm shop_db");
    db.start(flags);
    db.write();
    let hide = "service update -q --mount-add src=other,dst=/var/lib/postgresql/data shop_db";
    assert_fails(cluster, hide, "--accept unmounted:/var/lib/postgresql/data");
    assert_fails(cluster, &format!("volume rm {}", &volumes[..64]), "in use by service shop_db");
}

fn named_parent_and_bind_mount_hold_the_data(cluster: &Cluster) {
    let mut nested = Database::create(cluster, "nested", "--mount src=pg,dst=/var/lib/postgresql");
    assert!(data_dir(cluster, &nested.host(), "pg").join("data/pg/PG_VERSION").exists());
    nested.update();
    nested.write();

    // The nodes of a lab share their directories, so only the placement shows where the data is.
    let dir = TempDir::new().unwrap();
    chown(dir.path(), Some(POSTGRES_ID), Some(POSTGRES_ID)).unwrap();
    let bind = format!("--mount type=bind,src={},dst=/var/lib/postgresql", dir.path().display());
    let mut bound =
        Database::create(cluster, "bound", &format!("{bind} --update-order start-first"));
    assert!(dir.path().join("data/pg/PG_VERSION").exists());
    let host = bound.host();
    bound.update();
    bound.write();
    assert_eq!(bound.host(), host);

    let left = format!("--accept left-behind:{}", dir.path().display());
    assert_fails(cluster, &format!("node update --availability drain {host}"), &left);

    ctl(cluster, &format!("node update --availability pause {host}"));
    exec(cluster, "bound", "kill -INT 1");
    let waiting = format!("directory {} is on node {host}", dir.path().display());
    wait_output(cluster, "service ps --no-trunc bound", &waiting);
    ctl(cluster, &format!("node update --availability active {host}"));
    wait_on(cluster, "bound", &host);
    bound.write();
}

fn ctl(cluster: &Cluster, line: &str) -> String {
    cluster.shell("m1", &format!("swarmctl {line}")).ok()
}

fn other_node(node: &str) -> &'static str {
    if node == "m1" { "w1" } else { "m1" }
}

/// A PostgreSQL service, and the rows that it has acknowledged.
struct Database<'c> {
    cluster: &'c Cluster,
    name: &'static str,
    acknowledged: usize,
}

impl<'c> Database<'c> {
    fn create(cluster: &'c Cluster, name: &'static str, flags: &str) -> Self {
        let mut database = Self { cluster, name, acknowledged: 0 };
        database.start(flags);
        database.sql("CREATE TABLE IF NOT EXISTS t (id int PRIMARY KEY)");
        database.write();
        database
    }

    fn start(&self, flags: &str) {
        let common = "-e POSTGRES_PASSWORD=secret --restart-delay 100ms --update-monitor 1ms";
        ctl(self.cluster, &format!("service create -q --name {} {common} {flags} pg", self.name));
    }

    fn update(&self) {
        ctl(self.cluster, &format!("service update -q --force {}", self.name));
    }

    fn host(&self) -> String {
        self.cluster.task_hosts("m1", self.name).remove(0)
    }

    /// Asserts that all acknowledged rows are present, and adds one.
    fn write(&mut self) {
        assert_eq!(self.sql("SELECT count(*) FROM t"), self.acknowledged.to_string());
        self.acknowledged += 1;
        self.sql(&format!("INSERT INTO t VALUES ({}) ON CONFLICT DO NOTHING", self.acknowledged));
    }

    /// Runs a statement, retrying until the server is ready.
    fn sql(&self, statement: &str) -> String {
        eventually(statement, || {
            let outcome = self.cluster.ctl("m1", &["exec", self.name, "psql", "-Atqc", statement]);
            if outcome.code == Some(0) { Ok(outcome.ok()) } else { Err(outcome.stderr) }
        })
    }
}
