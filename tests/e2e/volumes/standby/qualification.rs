//! Automatic failover of real databases under writes, and the cost of a refresh, on ext4 and XFS.

use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use support::{Cluster, databases, eventually_within};

use super::{copy_field, discard_kept_copy};
use crate::volumes::{data_dir, mount_volume_dir, wait_on};

/// Environment variable that overrides [`DEFAULT_ROUNDS`].
const ROUNDS_VAR: &str = "SWARM_STANDBY_ROUNDS";
const DEFAULT_ROUNDS: u64 = 50;
/// Upper bound of the random delay between the start of a refresh and a fault.
const MAX_FAULT_DELAY_MS: u64 = 800;
const TIMEOUT: Duration = Duration::from_secs(240);
const WORKERS: [&str; 2] = ["w1", "w2"];

/// Size of the file whose refreshes are measured, in bytes.
const FILE_SIZE: u64 = 2 << 30;

/// Shell commands that use a database, which stores the numbers 1, 2, 3 and so on.
struct Database {
    /// Name of the service and of its volume.
    name: &'static str,
    start: &'static str,
    /// Appends the next number and prints it.
    append: &'static str,
    /// Prints `ok` if the database is intact and has no gaps.
    check: &'static str,
}

const DATABASES: [Database; 2] = [
    Database {
        name: "postgres",
        start: "export PGDATA=/data/pg; if [ ! -e $PGDATA ]; then \
            initdb -k -A trust --no-sync --wal-segsize 1; \
            echo 'CREATE TABLE t (i int PRIMARY KEY, body text)' | postgres --single postgres; fi; \
            rm -f $PGDATA/postmaster.pid; exec postgres -c max_wal_size=4MB -c min_wal_size=2MB",
        append: "psql -Atqc \"INSERT INTO t SELECT coalesce(max(i), 0) + 1, \
            repeat('x', 1500) FROM t RETURNING i\"",
        check: "psql -Atqc 'CREATE EXTENSION IF NOT EXISTS amcheck' \
            -c \"SELECT bt_index_check('t_pkey', true)\" -c \"SELECT 'ok' FROM t \
            HAVING count(*) = max(i) AND sum(length(body)) = 1500 * max(i)\"",
    },
    Database {
        name: "sqlite",
        // An open connection keeps the write-ahead log in use, as an application would.
        start: "sqlite3 -cmd '.timeout 10000' /data/db 'PRAGMA journal_mode=WAL; \
            CREATE TABLE IF NOT EXISTS t (i integer PRIMARY KEY, body blob)'; \
            (echo 'SELECT count(*) FROM t;'; sleep 100000) | sqlite3 /data/db",
        append: "sqlite3 -cmd '.timeout 10000' /data/db \
            'INSERT INTO t (body) VALUES (randomblob(20000)) RETURNING i'",
        check: "sqlite3 -cmd '.timeout 10000' /data/db 'SELECT * FROM pragma_integrity_check \
            WHERE (SELECT count(*) = max(i) FROM t)'",
    },
];

/// A transaction that the database has acknowledged: a line of `/data/acks`.
#[derive(Debug, Clone)]
struct Ack {
    container: String,
    number: u64,
    /// Seconds since the boot of the machine, which all hosts of a lab share.
    time: f64,
}

#[test]
#[ignore = "needs root, databases, postgresql"]
fn databases_fail_over_on_ext4() {
    run_rounds("ext4");
}

#[test]
#[ignore = "needs root, databases, mkfs.xfs, postgresql"]
fn databases_fail_over_on_xfs() {
    run_rounds("xfs");
}

fn start_cluster(filesystem: &str) -> Cluster {
    let cluster = Cluster::on_lan(1, 2);
    for node in WORKERS {
        let image = cluster.lab().dir().join(format!("{node}.img")).display().to_string();
        let create = format!("truncate -s 12G {image} && mkfs.{filesystem} -q {image}");
        cluster.run_on_host(node, &create).ok();
        mount_volume_dir(&cluster, node, &format!("-o loop {image}"));
        cluster.ctl(node, &["image", "load", "-q", "-i", &databases().display().to_string()]).ok();
    }
    cluster
}

/// Runs `script` on w1, with a volume of the same name whose standby copy is on w2.
fn create_service(cluster: &Cluster, name: &str, interval: &str, script: &str) {
    let line = format!(
        "service create -d --name {name} --singleton --init --stop-signal KILL \
         --restart-delay 100ms --constraint node.role==worker --constraint node.hostname==w1 \
         --mount src={name},dst=/data,volume-label=swarm.standby.failover=auto,\
         volume-label=swarm.standby.every={interval} databases:test sh -c"
    );
    let args: Vec<&str> = line.split_whitespace().chain([script]).collect();
    cluster.ctl("m1", &args).ok();
    wait_on(cluster, name, "w1");
    cluster
        .ctl("m1", &["service", "update", "-d", "--constraint-rm", "node.hostname==w1", name])
        .ok();
}

fn run_rounds(filesystem: &str) {
    let rounds = std::env::var(ROUNDS_VAR).map_or(DEFAULT_ROUNDS, |n| n.parse().unwrap());
    let cluster = start_cluster(filesystem);
    for Database { name, start, append, .. } in DATABASES {
        let client = format!(
            "while :; do i=$({append}) && read now idle < /proc/uptime && \
             echo $HOSTNAME $i $now >> /data/acks; usleep 100000; done 2> /dev/null"
        );
        create_service(&cluster, name, "1s", &format!("({client}) & {start}"));
    }

    for round in 0..rounds {
        let [source, standby] = if round.is_multiple_of(2) { WORKERS } else { ["w2", "w1"] };
        let promised = wait_for_next_refresh(&cluster, source);
        let delay = RandomState::new().hash_one(round) % MAX_FAULT_DELAY_MS;
        std::thread::sleep(Duration::from_millis(delay));

        let (fault, failed_at) = inject_fault(&cluster, round, source, standby);
        let summary = check_failover(&cluster, [source, standby], &promised, failed_at);
        eprintln!("{filesystem} round {round}: {fault} after {delay} ms{summary}");
    }
}

/// Waits until a refresh is running. Returns transactions that the standby copies already have.
fn wait_for_next_refresh(cluster: &Cluster, source: &str) -> [Ack; 2] {
    let promised = DATABASES.map(|database| last_ack(cluster, source, database.name));
    for database in DATABASES {
        wait_for_refresh(cluster, database.name, || {});
    }

    eventually_within(TIMEOUT, "a refresh is running", || {
        match peak_memory_kb(cluster, &[source]) {
            0 => Err("no copy process".to_owned()),
            _ => Ok(()),
        }
    });
    promised
}

/// Checks the data after a failover and describes it. The source then becomes the standby node.
fn check_failover(
    cluster: &Cluster,
    [source, standby]: [&str; 2],
    promised: &[Ack; 2],
    failed_at: f64,
) -> String {
    let mut summary = String::new();
    for (database, promised) in DATABASES.iter().zip(promised) {
        let first = first_ack_after_failover(cluster, standby, database, promised);
        let last = last_ack(cluster, source, database.name);
        assert!(last.time < first.time, "two writers: {last:?} and {first:?}");
        assert!(first.number > promised.number, "{first:?} lacks {promised:?}");
        assert!(first.number <= last.number + 2, "{first:?} does not continue {last:?}");
        assert_intact(cluster, database);

        let outage = first.time - failed_at;
        let lost = (last.number + 1).saturating_sub(first.number);
        summary += &format!("; {} served after {outage:.1} s, {lost} rows lost", database.name);
    }

    cluster.lab().reconnect(source).unwrap();
    cluster.lab().start(source).unwrap();
    for database in DATABASES {
        wait_for_refresh(cluster, database.name, || {});
        discard_kept_copy(cluster, database.name, source);
    }
    summary
}

fn assert_intact(cluster: &Cluster, database: &Database) {
    // A frozen container rejects the command.
    let outcome = eventually_within(TIMEOUT, "the check has run", || {
        let outcome = cluster.ctl("m1", &["exec", database.name, "sh", "-c", database.check]);
        if outcome.stderr.contains("is paused") { Err(outcome.stderr) } else { Ok(outcome) }
    });
    assert_eq!(outcome.ok().trim(), "ok");
}

/// Cuts off one node, and then the source in any case. Returns the fault and the time of the latter.
fn inject_fault(cluster: &Cluster, round: u64, source: &str, standby: &str) -> (&'static str, f64) {
    let lab = cluster.lab();
    let (fault, result) = match round % 4 {
        0 => ("source disconnected", lab.disconnect(source)),
        1 => ("standby killed", lab.kill(standby)),
        2 => ("source killed", lab.kill(source)),
        _ => ("standby disconnected", lab.disconnect(standby)),
    };
    result.unwrap();

    let uptime = std::fs::read_to_string("/proc/uptime").unwrap();
    let failed_at = uptime.split(' ').next().unwrap().parse().unwrap();
    lab.disconnect(source).unwrap();
    lab.reconnect(standby).unwrap();
    lab.start(standby).unwrap();
    (fault, failed_at)
}

/// Returns the acknowledgments in the node's active copy, which needs no daemon.
fn read_acks(cluster: &Cluster, node: &str, volume: &str) -> Vec<Ack> {
    let path = cluster.state_dir(node).join(format!("volumes/{volume}/_data/acks"));
    let text = cluster.run_on_host(node, &format!("cat {}", path.display())).stdout;

    let mut acks = Vec::new();
    for line in text.lines() {
        if let [container, number, time] = line.split(' ').collect::<Vec<_>>()[..] {
            let container = container.to_owned();
            acks.push(Ack {
                container,
                number: number.parse().unwrap(),
                time: time.parse().unwrap(),
            });
        }
    }
    acks
}

fn last_ack(cluster: &Cluster, node: &str, volume: &str) -> Ack {
    eventually_within(TIMEOUT, "a transaction is acknowledged", || {
        read_acks(cluster, node, volume).pop().ok_or_else(|| "none".to_owned())
    })
}

/// Waits for the first transaction on `node`, and checks that it follows all those in the copy.
fn first_ack_after_failover(cluster: &Cluster, node: &str, database: &Database, old: &Ack) -> Ack {
    let name = database.name;
    let acks = eventually_within(TIMEOUT, &format!("{name} serves on {node}"), || {
        let acks = read_acks(cluster, node, name);
        if acks.last().is_some_and(|ack| ack.container != old.container) {
            return Ok(acks);
        }
        Err(cluster.shell("m1", &format!("swarmctl volume ls; swarmctl service ps {name}")).stdout)
    });

    let container = &acks[acks.len() - 1].container;
    let index = acks.iter().position(|ack| ack.container == *container).unwrap();
    assert!(acks[index].number > acks[index - 1].number, "{:?}", &acks[index - 1..=index]);
    acks[index].clone()
}

/// Waits for the end of a refresh that starts after this call, and calls `observe` in the meantime.
fn wait_for_refresh(cluster: &Cluster, volume: &str, mut observe: impl FnMut()) {
    let now = cluster.run_on_host("m1", "date -u +%Y-%m-%dT%H:%M:%S.%NZ").ok();
    eventually_within(TIMEOUT, &format!("{volume} has a new standby copy"), || {
        observe();
        match copy_field(cluster, volume, "standby", "CreatedAt") {
            Some(captured_at) if captured_at > now => Ok(()),
            _ => Err(cluster.ctl("m1", &["volume", "ls"]).stdout),
        }
    });
}

#[test]
#[ignore = "needs root, databases, postgresql, python3"]
fn refresh_sends_only_changes_on_ext4() {
    measure_refresh("ext4");
}

#[test]
#[ignore = "needs root, databases, mkfs.xfs, postgresql, python3"]
fn refresh_sends_only_changes_on_xfs() {
    measure_refresh("xfs");
}

/// Changes 1% of a large file before each refresh. Prints the figures of the fourth, which is the
/// first to update a spare that is two refreshes old.
fn measure_refresh(filesystem: &str) {
    let cluster = start_cluster(filesystem);

    // Like a database, the task never stops writing, so without reflinks each pause reads the file.
    let writer = "while :; do date 1<> /data/file; usleep 200000; done";
    create_service(&cluster, "big", "10s", writer);
    let file = data_dir(&cluster, "w1", "big").join("file").display().to_string();
    cluster.run_on_host("w1", &format!("head -c {FILE_SIZE} /dev/urandom > {file}")).ok();

    let change = format!(
        "python3 -c \"import os, random; f = os.open('{file}', os.O_WRONLY); \
         n = {FILE_SIZE} // 8192; \
         [os.pwrite(f, os.urandom(8192), 8192 * i) for i in random.sample(range(n), n // 100)]\""
    );
    let mut memory_kb = 0;
    let mut measurement = (0, Duration::ZERO);
    for _ in 0..4 {
        cluster.run_on_host("w1", &change).ok();
        let before = received_bytes(&cluster);
        let start = Instant::now();
        wait_for_refresh(&cluster, "big", || {
            memory_kb = memory_kb.max(peak_memory_kb(&cluster, &WORKERS))
        });
        measurement = (received_bytes(&cluster) - before, start.elapsed());
    }

    let (sent, elapsed) = measurement;
    let percent = sent as f64 * 100.0 / FILE_SIZE as f64;
    let pause = last_pause(&cluster);
    eprintln!(
        "{filesystem}: sent {sent} bytes ({percent:.2}%), paused for {pause:?}, {memory_kb} kB of \
         memory, {elapsed:.1?} including the interval"
    );
    assert!(percent <= 3.0 && (1..150_000).contains(&memory_kb));
}

fn received_bytes(cluster: &Cluster) -> u64 {
    cluster.run_on_host("w2", "awk '/eth0:/ { print $2 }' /proc/net/dev").ok().parse().unwrap()
}

/// Returns the largest peak memory of the nodes' copy processes, or 0 if none is running.
fn peak_memory_kb(cluster: &Cluster, nodes: &[&str]) -> u64 {
    let daemons: Vec<String> =
        nodes.iter().map(|node| cluster.find_pid(node, "swarmd").unwrap().to_string()).collect();

    let mut peak = 0;
    for entry in std::fs::read_dir("/proc").unwrap().flatten() {
        let status = std::fs::read_to_string(entry.path().join("status")).unwrap_or_default();
        let field = |name: &str| {
            let value = status.lines().find_map(|line| line.strip_prefix(name));
            value.and_then(|value| value.split_whitespace().next()).unwrap_or("0")
        };
        if field("Name:") == "swarmd-volume" && daemons.iter().any(|pid| pid == field("PPid:")) {
            peak = peak.max(field("VmHWM:").parse().unwrap());
        }
    }
    peak
}

/// Returns the time between the last pause and unpause events on w1.
fn last_pause(cluster: &Cluster) -> Duration {
    let line = "swarmctl events --since 0 --until 0s --filter event=pause --filter event=unpause \
        --format '{{.TimeNano}}'";
    let times: Vec<u64> =
        cluster.shell("w1", line).ok().lines().map(|t| t.parse().unwrap()).collect();
    let [paused_at, unpaused_at] = *times.as_chunks().0.last().unwrap();
    Duration::from_nanos(unpaused_at - paused_at)
}
