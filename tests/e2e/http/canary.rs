//! Canary releases with real traffic through a manager and a worker.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use support::{Cluster, HttpConnection, LoadReport, cases, eventually, fetch, under_route_load};

const NODES: [&str; 2] = ["m1", "w1"];
const REQUESTS_PER_SECOND: u32 = 400;
/// The latency floor keeps the verdicts independent of the speed of the machine.
const MEASURED: &str = "{steps: [40, 60], interval: 1s, latency_floor: 1m}";
const IMPATIENT: &str = "{steps: [30], interval: 1s, timeout: 1s, latency_floor: 1m}";

#[test]
#[ignore = "needs root"]
fn releases() {
    let cluster = Cluster::with_busybox(1, 1);
    cluster.deploy_release("", "v1", 0, MEASURED).ok();
    wait_versions(&cluster, &["v1"]);
    cases!(
        cluster,
        [
            promotes_a_good_version,
            rolls_back_five_percent_errors,
            pauses_without_traffic_until_promoted,
            rollback_ends_a_step,
            rolls_back_a_task_that_exits,
        ]
    );
}

fn run(cluster: &Cluster, line: &str) -> String {
    cluster.shell("m1", &format!("swarmctl {line}")).ok()
}

fn with_load<T>(cluster: &Cluster, work: impl FnOnce() -> T) -> (LoadReport, T) {
    let addresses = NODES.map(|node| cluster.address(node));
    under_route_load(&addresses, "web.test", REQUESTS_PER_SECOND, work)
}

fn assert_lossless(cluster: &Cluster, work: impl FnOnce()) {
    let (report, ()) = with_load(cluster, work);
    assert!(report.total() > 0 && report.failed.is_empty(), "{report}\n{:#?}", report.failed);
}

/// Returns the versions that respond to 100 requests through a node.
fn sample(cluster: &Cluster, node: &str) -> Vec<String> {
    let address = cluster.address(node);
    eventually("the route is served", || fetch(&address, 80, "web.test/"));
    let mut client = HttpConnection::open(SocketAddr::new(address.parse().unwrap(), 80)).unwrap();
    (0..100).map(|_| client.get("web.test/", &[]).unwrap().body).collect()
}

fn wait_versions(cluster: &Cluster, expected: &[&str]) {
    for node in NODES {
        eventually(&format!("{node} serves {expected:?}"), || {
            let versions: BTreeSet<String> = sample(cluster, node).into_iter().collect();
            if versions.iter().eq(expected) { Ok(()) } else { Err(format!("{versions:?}")) }
        });
    }
}

fn running_task_ids(cluster: &Cluster) -> String {
    run(cluster, "service ps -q --filter desired-state=running shop_web")
}

fn update_state(cluster: &Cluster) -> String {
    run(cluster, "service inspect --format '{{.UpdateStatus.State}}' shop_web").trim().to_owned()
}

fn promotes_a_good_version(cluster: &Cluster) {
    assert_lossless(cluster, || {
        let outcome = cluster.deploy_release("", "v2", 0, MEASURED);
        let output = outcome.stderr.clone() + &outcome.ok();
        assert!(output.contains("canary step 2/2, 60% of requests"), "{output}");
    });
    assert_eq!(update_state(cluster), "completed");
    cluster.wait_running("m1", "shop_web", 2);
    wait_versions(cluster, &["v2"]);
}

fn rolls_back_five_percent_errors(cluster: &Cluster) {
    let stable_tasks = running_task_ids(cluster);
    let deploy = || cluster.deploy_release("", "v3", 5, MEASURED).failure();
    let (report, error) = with_load(cluster, deploy);
    assert!(error.contains("in canary step 1/2: the error rate has increased"), "{error}");
    let is_from_new_version = |failure: &String| failure.contains(r#"body: "v3""#);
    assert!(report.failed.iter().all(is_from_new_version), "{:#?}", report.failed);
    assert_eq!(update_state(cluster), "rollback_completed");
    assert_eq!(running_task_ids(cluster), stable_tasks);
    wait_versions(cluster, &["v2"]);
}

fn pauses_without_traffic_until_promoted(cluster: &Cluster) {
    let error = cluster.deploy_release("", "v4", 0, IMPATIENT).failure();
    assert!(error.contains("insufficient traffic") && error.contains("promote"), "{error}");
    let doctor = cluster.shell("m1", "swarmctl doctor").stdout;
    assert!(doctor.contains("the canary release is stalled"), "{doctor}");
    wait_versions(cluster, &["v2", "v4"]);
    let list = run(cluster, "service ls");
    assert!(list.contains("3/2 (canary 30%, paused)"), "{list}");
    let share = sample(cluster, "w1").iter().filter(|version| *version == "v4").count();
    assert!((25..=35).contains(&share), "{share}%");
    assert_lossless(cluster, || {
        eventually("the comparison passes", || {
            let text = run(cluster, "service inspect --pretty shop_web");
            if text.contains("errors: pass; latency: pass") { Ok(()) } else { Err(text) }
        });
        assert_eq!(update_state(cluster), "paused");
        run(cluster, "service promote shop_web");
    });
    assert_eq!(update_state(cluster), "completed");
    wait_versions(cluster, &["v4"]);
    let error = cluster.shell("m1", "swarmctl service promote shop_web").failure();
    assert!(error.contains("has no canary release in progress"), "{error}");
}

fn rollback_ends_a_step(cluster: &Cluster) {
    let stable_tasks = running_task_ids(cluster);
    assert_lossless(cluster, || {
        for version in ["v5", "v6"] {
            cluster.deploy_release("--detach", version, 0, "{steps: [50], interval: 1h}").ok();
            wait_versions(cluster, &["v4", version]);
        }
        run(cluster, "service rollback shop_web");
        wait_versions(cluster, &["v4"]);
    });
    assert_eq!(running_task_ids(cluster), stable_tasks);
}

fn rolls_back_a_task_that_exits(cluster: &Cluster) {
    let update = "swarmctl service update --canary-timeout 1h --args false shop_web";
    assert_lossless(cluster, || {
        let error = cluster.shell("m1", update).failure();
        assert!(error.contains("rolled back in canary step 1/"), "{error}");
    });
    wait_versions(cluster, &["v4"]);
}
