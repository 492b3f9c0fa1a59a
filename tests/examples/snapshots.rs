//! Measures how long a stack snapshot pauses a PostgreSQL database under load, on ext4 and on XFS, and
//! how soon a clone answers, against `pg_dump | pg_restore`. The argument is the size of the database
//! in megabytes. Prints one tab-separated line per metric (name, unit, values) for
//! `cargo xtask bench node/snapshots`. Requires root and the binaries in `SWARM_BIN_DIR`.
#![allow(clippy::expect_used, clippy::unwrap_used, reason = "benchmarks panic on failure")]

use std::time::Instant;

use support::{Cluster, eventually, postgres};

/// Size in megabytes from which the targets apply.
const FULL_SIZE: u64 = 2000;
/// Megabytes per unit of the scale of `pgbench`.
const SCALE_SIZE: u64 = 15;
const ROUNDS: usize = 3;

const COMPOSE_FILE: &str = "
services:
  db:
    image: postgres:test
    command: start -c fsync=on -c max_wal_size=128MB
    environment: {POSTGRES_PASSWORD: secret, PGPASSWORD: secret}
    volumes: [data:/data]
    deploy: {update_config: {monitor: 1ms}}
volumes: {data: {}}
";

/// Each transaction changes a random page, so this rate changes 1% of 2 GB in five seconds. The second
/// loop records the uptime, in which a pause leaves a gap.
const START_LOAD: &str = "pgbench -n -c 4 -R 500 -T 9999 >/dev/null 2>&1 </dev/null & \
    (while :; do read now _ </proc/uptime; echo $now >>/tmp/alive; busybox usleep 10000; done) \
    >/dev/null 2>&1 </dev/null &";

fn main() {
    let megabytes: u64 = std::env::args().nth(1).map_or(FULL_SIZE, |text| text.parse().unwrap());

    let ext4_pause = measure_pause(&start_database("ext4", megabytes), "ext4");
    let cluster = start_database("xfs", megabytes);
    let xfs_pause = measure_pause(&cluster, "XFS");
    let clone = measure_clone(&cluster);
    let dump = measure_dump(&cluster);

    if megabytes >= FULL_SIZE {
        assert!(ext4_pause < 3.0 && xfs_pause < 0.5, "paused for {ext4_pause} s and {xfs_pause} s");
        assert!(5.0 * clone <= dump, "the clone took {clone} s, and the dump {dump} s");
    }
}

/// Returns a cluster with the stack `shop` under load, whose volumes are on a new `filesystem`.
fn start_database(filesystem: &str, megabytes: u64) -> Cluster {
    let cluster = Cluster::with_busybox(1, 0);
    let image = cluster.lab().dir().join("volumes.img").display().to_string();
    let dir = cluster.state_dir("m1").join("volumes").display().to_string();
    cluster.lab().stop("m1").unwrap();
    let script = format!(
        "truncate -s {}M {image} && mkfs.{filesystem} -q {image} && \
         mount $(losetup --find --show --direct-io=on {image}) {dir} && \
         losetup --detach $(findmnt -no SOURCE {dir})",
        4000 + 5 * megabytes
    );
    cluster.run_on_host("m1", &script).ok();
    cluster.lab().start("m1").unwrap();
    succeed(&cluster, &["volume", "ls"]);

    cluster.ctl("m1", &["image", "load", "-q", "-i", &postgres().display().to_string()]).ok();
    deploy(&cluster, "shop", COMPOSE_FILE);
    let scale = megabytes.div_ceil(SCALE_SIZE);
    shell(&cluster, "shop_db", &format!("pgbench -iq -s {scale} && psql -c CHECKPOINT"));
    shell(&cluster, "shop_db", START_LOAD);
    cluster
}

/// Prints the durations and the pauses of several snapshots, and returns the longest pause.
fn measure_pause(cluster: &Cluster, filesystem: &str) -> f64 {
    let (mut durations, mut pauses) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        shell(cluster, "shop_db", ": >/tmp/alive");
        let start = Instant::now();
        cluster.ctl("m1", &["stack", "snapshot", "create", "shop"]).ok();
        durations.push(start.elapsed().as_secs_f64());

        let read = "busybox usleep 100000; cat /tmp/alive";
        let alive = succeed(cluster, &["exec", "shop_db", "sh", "-c", read]);
        let times: Vec<f64> = alive.lines().filter_map(|line| line.parse().ok()).collect();
        pauses.push(times.windows(2).map(|pair| pair[1] - pair[0]).fold(0.0, f64::max));

        let id = cluster.ctl("m1", &["stack", "snapshot", "ls", "-q", "shop"]).ok();
        cluster.ctl("m1", &["stack", "snapshot", "rm", "shop", &id]).ok();
    }

    print_seconds(&format!("Snapshot on {filesystem}"), &durations);
    print_seconds(&format!("Snapshot on {filesystem}: pause"), &pauses)
}

/// Returns the seconds until a clone answers a query.
fn measure_clone(cluster: &Cluster) -> f64 {
    let start = Instant::now();
    cluster.ctl("m1", &["stack", "clone", "shop", "copy"]).ok();
    query(cluster, "copy_db");
    let seconds = start.elapsed().as_secs_f64();

    cluster.ctl("m1", &["stack", "rm", "--purge", "copy"]).ok();
    print_seconds("Clone on XFS", &[seconds])
}

/// Returns the seconds until a running, empty server has restored a dump and answers a query.
fn measure_dump(cluster: &Cluster) -> f64 {
    let network = "networks: {default: {external: true, name: shop_default}}";
    deploy(cluster, "dump", &format!("{COMPOSE_FILE}{network}"));

    let start = Instant::now();
    shell(cluster, "dump_db", "pg_dump -h shop_db -Fc -Z0 | pg_restore -d postgres");
    query(cluster, "dump_db");
    print_seconds("pg_dump and pg_restore on XFS", &[start.elapsed().as_secs_f64()])
}

fn deploy(cluster: &Cluster, stack: &str, compose_file: &str) {
    let path = cluster.lab().dir().join("compose.yaml").display().to_string();
    std::fs::write(&path, compose_file).unwrap();
    cluster.ctl("m1", &["stack", "deploy", "--resolve-image=never", "-c", &path, stack]).ok();
    succeed(cluster, &["exec", &format!("{stack}_db"), "pg_isready"]);
}

fn query(cluster: &Cluster, service: &str) {
    let statement = "SELECT aid FROM pgbench_accounts WHERE aid = 7";
    assert_eq!(succeed(cluster, &["exec", service, "psql", "-Atc", statement]), "7");
}

fn shell(cluster: &Cluster, service: &str, script: &str) -> String {
    cluster.ctl("m1", &["exec", service, "sh", "-c", script]).ok()
}

/// Repeats a command until it succeeds, and returns its output.
fn succeed(cluster: &Cluster, args: &[&str]) -> String {
    eventually(&args.join(" "), || {
        let outcome = cluster.ctl("m1", args);
        if outcome.code == Some(0) { Ok(outcome.ok()) } else { Err(outcome.stderr) }
    })
}

/// Prints a metric, and returns its largest value.
fn print_seconds(name: &str, values: &[f64]) -> f64 {
    let texts: Vec<String> = values.iter().map(|value| format!("{value:.2}")).collect();
    println!("{name}\ts\t{}", texts.join(","));
    values.iter().copied().fold(0.0, f64::max)
}
