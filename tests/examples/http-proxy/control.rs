//! Latency of the control plane: route changes and the start of a service at zero.

use std::thread;
use std::time::{Duration, Instant};

use support::{Cluster, eventually, fetch};

use crate::report::print_metric;

const NODES: [&str; 3] = ["m1", "w1", "w2"];
const ROUTE_CHANGES: usize = 15;
const WAKES: usize = 7;
const POLL_INTERVAL: Duration = Duration::from_millis(2);
const DEADLINE: Duration = Duration::from_secs(30);

/// Measures the time until all nodes serve a new route. The first metric includes the start of the
/// CLI and the commit.
pub fn measure_route_change(cluster: &Cluster) {
    cluster.create_web("changing", "--route http://changing.bench.test:80");
    let addresses = NODES.map(|node| cluster.address(node));
    wait_for_all(&addresses, "changing.bench.test/");
    let change = |index: usize| {
        let host = format!("added{index}.bench.test");
        let route = format!("http://{host}:80");
        let update = ["service", "update", "-d", "--route-add", &route, "changing"];
        let start = Instant::now();
        thread::scope(|scope| {
            let waiter = scope.spawn(|| {
                wait_for_all(&addresses, &format!("{host}/"));
                millis_since(start)
            });
            cluster.ctl("m1", &update).ok();
            let returned = millis_since(start);
            let live = waiter.join().unwrap();
            (live, (live - returned).max(0.0))
        })
    };
    let (total, remaining): (Vec<f64>, Vec<f64>) = (0..ROUTE_CHANGES).map(change).unzip();
    print_metric("route live on 3 nodes, from the start of the command", "ms", &total);
    print_metric("route live on 3 nodes, from the end of the command", "ms", &remaining);
}

/// Measures the response time of a service without tasks. The task starts on another node than that
/// of the proxy.
pub fn measure_wake(cluster: &Cluster) {
    let flags = "--route http://sleeping.bench.test:80 --constraint node.hostname==w1 \
                 --autoscale min=0,max=1,idle=1s";
    cluster.create_web("sleeping", flags);
    let address = cluster.address("m1");
    let request = || fetch(&address, 80, "sleeping.bench.test/");
    eventually("the service responds", request);
    let wake = |_| {
        eventually("the service has no task", || {
            let containers = cluster.service_containers("sleeping");
            if containers.is_empty() { Ok(()) } else { Err(format!("{containers:?}")) }
        });
        let start = Instant::now();
        request().expect("the held request should succeed");
        millis_since(start)
    };
    let times: Vec<f64> = (0..WAKES).map(wake).collect();
    print_metric("response of a service at zero", "ms", &times);
}

/// Polls much more often than [`eventually`], whose interval would dominate the result.
fn wait_for_all(addresses: &[String], url: &str) {
    let start = Instant::now();
    for address in addresses {
        while let Err(error) = fetch(address, 80, url) {
            assert!(start.elapsed() < DEADLINE, "{address} does not serve {url}: {error}");
            thread::sleep(POLL_INTERVAL);
        }
    }
}

fn millis_since(start: Instant) -> f64 {
    start.elapsed().as_secs_f64() * 1000.0
}
