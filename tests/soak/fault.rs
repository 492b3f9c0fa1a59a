//! The fault injector. It injects one fault at a time, so the managers keep their quorum.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::database;
use crate::https::HttpsClient;
use crate::report::Invariant;
use crate::run::{LONG_LIVED_NODES, Run};
use crate::timeline::Cause;

const CAUSES: [Cause; 3] = [Cause::Reboot, Cause::Kill, Cause::Partition];
/// Longest delay between a recovery and the next fault.
const MAX_INTERVAL: Duration = Duration::from_secs(25);
/// Longest delay before a killed daemon restarts, as under a service manager.
const MAX_RESTART_DELAY: Duration = Duration::from_secs(3);
/// Longest partition or power failure. The managers mark the node down in about half of them.
const MAX_HOST_OUTAGE: Duration = Duration::from_secs(25);

/// Injects faults until the run ends.
pub fn inject(run: &Run, client: &HttpsClient) {
    let mut rng = StdRng::seed_from_u64(run.options.seed);
    for cause in CAUSES.into_iter().cycle() {
        if !run.pause(MAX_INTERVAL.mul_f64(rng.random_range(0.1..1.0))) {
            break;
        }

        let node = select_victim(run, cause, &mut rng);
        let limit = if cause == Cause::Kill { MAX_RESTART_DELAY } else { MAX_HOST_OUTAGE };
        let duration = limit.mul_f64(rng.random_range(0.0..1.0));
        let database_node = database::current_node(run);
        let start = run.now();

        run.log(&format!("{cause:?} of {node} for {duration:.1?}"));
        let recover = || {
            run.pause(duration);
            repair(run, cause, &node);
            wait_recovered(run, client, &node);
        };
        run.outage(cause, &node, || apply(run, cause, &node), recover);

        // Clients of the database may fail for as long as it is down with its host. After a kill of
        // the daemon, the container keeps running.
        let had_database =
            [database_node, database::current_node(run)].contains(&Some(node.clone()));
        if cause != Cause::Kill && had_database {
            database::wait_available(run);
            run.add_outage(Cause::DatabaseDown, &node, start..run.now());
        }
        run.log(&format!("{node} has recovered"));
    }
}

/// Selects the leader or the database's node for a quarter of the faults each, and otherwise any
/// node.
fn select_victim(run: &Run, cause: Cause, rng: &mut StdRng) -> String {
    let mut candidates = run.nodes();
    candidates.retain(|node| cause == Cause::Partition || !LONG_LIVED_NODES.contains(node));
    let any = candidates[rng.random_range(0..candidates.len())];

    let preferred = match rng.random_range(0..4_u8) {
        0 => run.cluster.leader("m1").ok(),
        1 => database::current_node(run),
        _ => None,
    };
    preferred.filter(|node| candidates.contains(&node.as_str())).unwrap_or_else(|| any.to_owned())
}

fn apply(run: &Run, cause: Cause, node: &str) {
    let lab = run.cluster.lab();
    let result = match cause {
        Cause::Kill => lab.kill(node),
        Cause::Partition => lab.partition(&[vec![node.to_owned()]]),
        _ => lab.power_off(node),
    };
    result.expect("failed to inject the fault");
}

fn repair(run: &Run, cause: Cause, node: &str) {
    let lab = run.cluster.lab();
    // Booting a host also starts the other daemons, which would hide that one has exited.
    for status in lab.status().expect("failed to inspect the lab") {
        let name = &status.host.name;
        if name != node && status.state == swarm_lab::HostState::Stopped {
            run.violate(Invariant::Recovery, format!("the daemon of {name} has exited"));
        }
    }

    let result = if cause == Cause::Partition { lab.heal_all() } else { lab.up(&|_| {}) };
    result.expect("failed to repair the fault");
}

/// Waits until the node is ready, reaches the managers and serves the routes.
fn wait_recovered(run: &Run, client: &HttpsClient, node: &str) {
    run.require(Invariant::Recovery, &format!("{node} recovers"), || {
        run.ctl(node, "version")?;

        let through = if node.starts_with('m') { node } else { run.manager() };
        let list = "node ls --format '{{.Hostname}} {{.Status}} {{.ManagerStatus}}'";
        let nodes = run.ctl(through, list)?;
        let is_ready = |line: &str| line.contains(" Ready") && !line.contains("Unreachable");
        if !nodes.lines().all(is_ready) {
            return Err(nodes);
        }
        client.probe(run, node)
    });
}
