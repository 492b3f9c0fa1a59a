//! Runs a stack with PostgreSQL through a rolling update, a volume move and a leader kill, in each
//! lab topology or in those that the arguments name. Invoked by `cargo xtask qualify topologies`.
//! The names `keepalived` and `paths` select the measurements of those modules instead.
//! Requires root and the binaries in `SWARM_BIN_DIR`.
#![forbid(unsafe_code)]
#![allow(clippy::expect_used, clippy::unwrap_used, reason = "tests fail by panicking")]

mod keepalived;
mod paths;

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use support::{Cluster, eventually_within, get, postgres};
use swarm_lab::Topology;

/// The `mixed` topology with a round trip of 80 ms and 1% loss between all hosts.
const LOSSY: &str = "lossy";
const KEEPALIVED: &str = "keepalived";
const PATHS: &str = "paths";
const NODES: [&str; 5] = ["m1", "m2", "m3", "w1", "w2"];
const TIMEOUT: Duration = Duration::from_secs(120);

/// The writer prints the ID of each row whose commit the database has acknowledged.
const STACK: &str = r#"
services:
  db:
    image: postgres:test
    environment: {POSTGRES_PASSWORD: secret}
    volumes: ["data:/data"]
    stop_signal: SIGINT
    deploy:
      placement: {constraints: [node.role==worker]}
      restart_policy: {delay: 1s}
  writer:
    image: postgres:test
    environment: {PGPASSWORD: secret, PGCONNECT_TIMEOUT: "5", PGHOST: db}
    stop_signal: SIGKILL
    command:
      - sh
      - -c
      - |
        until psql -qc 'CREATE TABLE IF NOT EXISTS t (id serial, body text)'; do busybox sleep 1; done
        while busybox sleep 1; do
          busybox timeout 10 psql -Atqc "INSERT INTO t (body) VALUES ('$$(busybox seq 2000)') RETURNING id"
        done
    deploy:
      placement: {constraints: [node.hostname==m1]}
  web:
    image: busybox
    environment: {VERSION: "1"}
    command: [sh, -c, 'mkdir /w; echo $$VERSION > /w/index.html; exec httpd -f -h /w']
    ports: ["8080:80"]
    stop_signal: SIGKILL
    deploy:
      replicas: 4
      update_config: {order: start-first, parallelism: 2, monitor: 1s}
volumes:
  data: {}
"#;

fn main() -> ExitCode {
    let mut names: Vec<String> = std::env::args().skip(1).collect();
    if names.is_empty() {
        names.extend(Topology::ALL.map(|(name, _)| name.to_owned()));
        names.extend([LOSSY, KEEPALIVED, PATHS].map(str::to_owned));
    }

    let mut code = ExitCode::SUCCESS;
    for name in &names {
        let start = Instant::now();
        let run = || match name.as_str() {
            KEEPALIVED => keepalived::compare(),
            PATHS => paths::measure(),
            _ => check(name),
        };
        let has_passed = std::panic::catch_unwind(run).is_ok();

        println!("{} {name} in {:.0?}", if has_passed { "PASS" } else { "FAIL" }, start.elapsed());
        if !has_passed {
            code = ExitCode::FAILURE;
        }
    }
    code
}

fn check(name: &str) {
    let topology = if name == LOSSY { "mixed" } else { name };
    let cluster = Cluster::with_network(3, 2, &["--topology", topology]);
    for node in ["m1", "w1", "w2"] {
        ctl(&cluster, node, &format!("image load -q -i {}", postgres().display()));
    }
    if name == LOSSY {
        for node in NODES {
            cluster.lab_command("fault", &["delay", node, "40"]).ok();
            cluster.lab_command("fault", &["loss", node, "1"]).ok();
        }
    }

    let file = cluster.lab().dir().join("stack.yml");
    let port = if name == "ipv6" { "[::]:8080:80" } else { "8080:80" };
    std::fs::write(&file, STACK.replace("8080:80", port)).unwrap();
    ctl(&cluster, "m1", &format!("stack deploy -c {} app", file.display()));
    wait_serving(&cluster, "the deployment", "1");

    ctl(&cluster, "m2", "service update -q --env-add VERSION=2 app_web");
    wait_serving(&cluster, "the update", "2");

    let destination = if cluster.task_hosts("m1", "app_db") == ["w1"] { "w2" } else { "w1" };
    ctl(&cluster, "m3", &format!("volume move app_data {destination}"));
    wait_serving(&cluster, "the move", "2");
    assert_eq!(cluster.task_hosts("m1", "app_db"), [destination]);

    let leader = cluster.leader("m1").unwrap();
    let survivor = if leader == "m2" { "m3" } else { "m2" };
    cluster.lab_command("fault", &["kill", &leader]).ok();
    wait_ctl(&cluster, survivor, "node update --label-add survived=yes w1");
    wait_ctl(&cluster, survivor, "exec app_db psql -c 'SELECT 1'");
    cluster.lab_command("heal", &[&leader]).ok();
    wait_serving(&cluster, "the leader kill", "2");

    let acknowledged = acknowledged(&cluster);
    let stored = wait_ctl(&cluster, "m1", "exec app_db psql -Atqc 'SELECT id FROM t'");
    let stored = parse_ids(&stored);
    assert!(acknowledged.is_subset(&stored), "lost rows: {:?}", acknowledged.difference(&stored));
    wait_ctl(&cluster, "m1", "doctor");
}

fn ctl(cluster: &Cluster, node: &str, args: &str) -> String {
    cluster.shell(node, &format!("timeout 300 swarmctl {args}")).ok()
}

/// Repeats a command until it succeeds, and returns its output.
fn wait_ctl(cluster: &Cluster, node: &str, args: &str) -> String {
    eventually_within(TIMEOUT, args, || {
        let outcome = cluster.shell(node, &format!("timeout 60 swarmctl {args}"));
        match outcome.code {
            Some(0) => Ok(outcome.stdout),
            _ => Err(outcome.stdout + &outcome.stderr),
        }
    })
}

/// Waits until the writer commits another row, and every node reaches every web task.
fn wait_serving(cluster: &Cluster, step: &str, version: &str) {
    let last = acknowledged(cluster).pop_last();
    eventually_within(TIMEOUT, &format!("a row is written after {step}"), || {
        if acknowledged(cluster).pop_last() > last {
            return Ok(());
        }
        Err(cluster.ctl("m1", &["service", "logs", "--tail", "5", "app_writer"]).stderr)
    });

    for node in NODES {
        eventually_within(
            TIMEOUT,
            &format!("{node} serves version {version} after {step}"),
            || {
                for _ in 0..8 {
                    let body = get(&cluster.address(node), 8080)?;
                    if body.trim() != version {
                        return Err(body);
                    }
                }
                Ok(())
            },
        );
    }
    println!("  serving after {step}");
}

fn acknowledged(cluster: &Cluster) -> BTreeSet<u64> {
    parse_ids(&wait_ctl(cluster, "m1", "service logs --raw app_writer"))
}

fn parse_ids(text: &str) -> BTreeSet<u64> {
    text.lines().filter_map(|line| line.parse().ok()).collect()
}
