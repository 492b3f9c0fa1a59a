//! Chaos test: services are updated repeatedly while clients on every node send requests to all of
//! them, nodes are partitioned and daemons are killed. No request may fail, and at the end each
//! node's kernel state must match the managers' state.
//!
//! `cargo xtask chaos` runs the test at full scale; a normal test run uses a smaller one. [`load`]
//! generates the requests.

mod down_node;
mod load;
mod outdated_node;

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use support::{Cluster, check_kernel_state, eventually_within};

use load::{Load, Partition, log_time};

const NODES: [&str; 4] = ["m1", "m2", "m3", "w1"];
/// Duration of a partition. Long enough for the managers to mark the node down and reschedule its
/// tasks.
const PARTITION_DURATION: Duration = Duration::from_secs(12);
/// Delay between faults.
const FAULT_INTERVAL: Duration = Duration::from_secs(3);
/// Number of services updated concurrently.
const MAX_CONCURRENCY: usize = 4;
/// Maximum time for all tasks to be running again.
const CONVERGE_TIMEOUT: Duration = Duration::from_secs(300);

/// Reads a test size from the environment variable `name`, falling back to `default`.
fn env_size(name: &str, default: usize) -> usize {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

#[test]
#[ignore = "needs root"]
fn faults_during_updates_preserve_requests_and_kernel_state() {
    let service_count = env_size("SWARM_CHAOS_SERVICES", 4);
    let update_count = env_size("SWARM_CHAOS_UPDATES", 8);
    let cluster = Cluster::with_busybox(3, 1);
    let names: Vec<String> = (1..=service_count).map(|n| format!("s{n}")).collect();
    create_services(&cluster, &names);
    let started = Instant::now();
    let (load, stop) = (Load::new(&cluster, &names), AtomicBool::new(false));
    let partitions = std::thread::scope(|scope| {
        load.run(scope, &stop);
        let injector = scope.spawn(|| inject_faults(&cluster, &stop));
        update_all(&cluster, &names, update_count);
        stop.store(true, Ordering::Relaxed);
        injector.join().expect("fault injector panicked")
    });
    wait_converged(&cluster, &names);
    let report = load.report(&partitions);
    let elapsed = started.elapsed();
    println!(
        "{elapsed:.0?}: {update_count} updates of {service_count} services, {} partitions: \
         {report}",
        partitions.len()
    );
    check_kernel_state(&cluster, &names);
    if let Some(period) = &report.first_failure {
        panic!("{}\n{report}\n{:#?}", logs_during(&cluster, period), report.failed);
    }
}

/// Merges what the daemons logged during and shortly before `period`. The ends of their logs, which
/// every failure prints, can be minutes later.
fn logs_during(cluster: &Cluster, period: &Range<Instant>) -> String {
    let start = log_time(period.start - FAULT_INTERVAL).to_string();
    let end = log_time(period.end).to_string();

    let mut lines = Vec::new();
    for node in NODES {
        let log = std::fs::read_to_string(cluster.lab().log_path(node).unwrap()).unwrap();
        // Each line starts with its time, so text order is time order.
        for line in log.lines().filter(|line| (start.as_str()..end.as_str()).contains(line)) {
            lines.push(format!("{line} ({node})"));
        }
    }
    lines.sort();
    lines.join("\n")
}

/// Creates the services. Each has tasks on at least two nodes and serves its own name.
fn create_services(cluster: &Cluster, names: &[String]) {
    cluster.shell("m1", "swarmctl network create net").ok();
    cluster.create_idle("client", "--network net --mode global");
    let health = "--health-cmd 'wget -qO- http://127.0.0.1/' --health-interval 2s \
                  --health-start-period 30s --health-start-interval 100ms";
    for name in names {
        let page = format!("mkdir /w; echo {name} > /w/index.html; exec httpd -f -p 80 -h /w");
        let line = format!(
            "swarmctl service create -d --stop-signal KILL --name {name} --network net \
             --replicas 3 --update-monitor 1ms {health} busybox sh -c '{page}'"
        );
        cluster.shell("m1", &line).ok();
    }
    wait_converged(cluster, names);
}

/// Waits until every service has exactly its desired tasks running and no update is in progress.
fn wait_converged(cluster: &Cluster, names: &[String]) {
    eventually_within(CONVERGE_TIMEOUT, "all tasks are running", || {
        let format = "{{.Name}} {{.Replicas}}";
        let output = cluster.ctl("m1", &["service", "ls", "--format", format]);
        let is_running = |name: &String| output.stdout.lines().any(|l| l == format!("{name} 3/3"));
        let are_clients_running = output.stdout.lines().any(|l| l == "client 4/4");
        if are_clients_running && names.iter().all(is_running) {
            Ok(())
        } else {
            Err(format!("{output:?}"))
        }
    });
    for name in names {
        eventually_within(CONVERGE_TIMEOUT, "the update has finished", || {
            let format = "{{.UpdateStatus.State}}";
            let state = cluster.ctl("m1", &["service", "inspect", "-f", format, name]).stdout;
            if state.contains("updating") { Err(state) } else { Ok(()) }
        });
    }
}

/// Performs `updates` service updates, `MAX_CONCURRENCY` at a time.
fn update_all(cluster: &Cluster, names: &[String], updates: usize) {
    let updates_started = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for worker in 0..MAX_CONCURRENCY {
            let updates_started = &updates_started;
            scope.spawn(move || {
                let mut assigned_services =
                    names.iter().skip(worker).step_by(MAX_CONCURRENCY).cycle();
                while updates_started.fetch_add(1, Ordering::Relaxed) < updates {
                    assigned_services
                        .next()
                        .into_iter()
                        .for_each(|name| force_update(cluster, name));
                }
            });
        }
    });
}

/// Replaces all tasks of a service through the first manager that responds.
fn force_update(cluster: &Cluster, name: &str) {
    eventually_within(CONVERGE_TIMEOUT, &format!("update {name}"), || {
        let args = ["service", "update", "--force", "-q", name];
        // Try the next manager only after a failure, because every request triggers an update.
        let mut attempts =
            ["m1", "m2", "m3"].into_iter().map(|manager| cluster.ctl(manager, &args));
        if attempts.any(|outcome| outcome.code == Some(0)) {
            Ok(())
        } else {
            Err("the update failed on every manager".into())
        }
    });
}

/// Alternately kills a daemon and partitions a node until `stop` is set.
fn inject_faults(cluster: &Cluster, stop: &AtomicBool) -> Vec<Partition> {
    let mut partitions = Vec::new();
    for round in 0.. {
        let node = NODES[(round / 2 + 3) % NODES.len()];
        if round % 2 == 0 {
            println!("{} killing the daemon of {node}", log_time(Instant::now()));
            cluster.lab().kill(node).expect("failed to kill daemon");
            cluster.lab().start(node).expect("failed to start daemon");
        } else {
            let started_at = Instant::now();
            cluster.lab().disconnect(node).expect("failed to partition node");
            let isolated_at = Instant::now();
            println!("{} disconnected {node}", log_time(isolated_at));

            std::thread::sleep(PARTITION_DURATION);
            cluster.lab().reconnect(node).expect("failed to heal partition");
            partitions.push(Partition { node, started_at, isolated_at, healed_at: Instant::now() });
            println!("{} reconnected {node}", log_time(Instant::now()));
        }
        std::thread::sleep(FAULT_INTERVAL);
        if stop.load(Ordering::Relaxed) {
            break;
        }
    }
    partitions
}
