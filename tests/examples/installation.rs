//! Installs the Debian package on three bare hosts over SSH, and deploys the demo stack. Then adds
//! workers, and upgrades the cluster under traffic. Prints one tab-separated line per metric (name,
//! unit, value) for `cargo xtask bench cluster/install`.
//!
//! The arguments are a directory with the releases `old` and `new` and the demo's `images`, and the
//! number of nodes. The daemons log to `/var/log/swarmd.log` on their hosts.
#![allow(clippy::expect_used, clippy::unwrap_used, reason = "benchmarks panic on failure")]

use std::os::unix::fs::symlink;
use std::time::{Duration, Instant};

use support::{SshHosts, eventually, fetch, under_route_load, workspace};
use swarm_api::cluster::version::MinorVersion;

const MANAGERS: u8 = 3;
const ROUTE_HOST: &str = "demo.test";
const REQUESTS_PER_NODE_AND_SECOND: u32 = 20;
const INSTALL_TARGET: Duration = Duration::from_secs(60);
const UPGRADE_TARGET: Duration = Duration::from_secs(120);

fn main() {
    let mut args = std::env::args().skip(1);
    let input = args.next().expect("missing input directory");
    let nodes: u8 = args.next().and_then(|text| text.parse().ok()).expect("invalid node count");
    assert!(nodes > MANAGERS, "expected more than {MANAGERS} nodes");

    let hosts = SshHosts::new(nodes);
    symlink(input, hosts.path("input")).unwrap();
    symlink(workspace().join("deploy/demo"), hosts.path("demo")).unwrap();

    let install_time = install(&hosts);
    add_workers(&hosts, nodes);
    let upgrade_time = upgrade(&hosts, nodes);

    assert!(install_time <= INSTALL_TARGET, "the installation exceeded {INSTALL_TARGET:?}");
    assert!(upgrade_time <= UPGRADE_TARGET, "the upgrade exceeded {UPGRADE_TARGET:?}");
}

/// Returns the time from the first command until all managers serve the stack.
fn install(hosts: &SshHosts) -> Duration {
    let start = Instant::now();
    hosts.ctl("init --package input/old root@m1").ok();
    hosts.ctl("node add --package input/old --role manager root@m2 root@m3").ok();
    print_time("three bare hosts form a cluster", start.elapsed());

    for image in ["nginx", "redis", "web"] {
        hosts.ctl(&format!("image load -i input/images/{image}.tar")).ok();
    }
    hosts.ctl("stack deploy -c demo/compose.yaml demo").ok();
    wait_until_serving(&addresses(hosts, MANAGERS));

    let elapsed = start.elapsed();
    print_time("three bare hosts serve a stack", elapsed);
    elapsed
}

fn add_workers(hosts: &SshHosts, nodes: u8) {
    let workers: Vec<String> = (MANAGERS + 1..=nodes).map(|n| format!("root@m{n}")).collect();

    let start = Instant::now();
    hosts.ctl(&format!("node add --package input/old {}", workers.join(" "))).ok();
    print_time(&format!("growth to {nodes} nodes"), start.elapsed());

    hosts.ctl(&format!("service scale demo_web={nodes}")).ok();
}

/// Returns the duration of the upgrade. Panics if a request fails or a task restarts.
fn upgrade(hosts: &SshHosts, nodes: u8) -> Duration {
    let addresses = addresses(hosts, nodes);
    wait_until_serving(&addresses);
    let tasks = hosts.ctl("stack ps -q demo").ok();

    let rate = REQUESTS_PER_NODE_AND_SECOND * u32::from(nodes);
    let (load, (outcome, elapsed)) = under_route_load(&addresses, ROUTE_HOST, rate, || {
        let start = Instant::now();
        let outcome = hosts.ctl("cluster upgrade --current input/old input/new");
        (outcome, start.elapsed())
    });
    outcome.ok();
    print_time(&format!("upgrade of {nodes} nodes"), elapsed);
    println!("requests during the upgrade\t\t{}", load.total());
    println!("requests lost by the upgrade\t\t{}", load.failed.len());

    assert!(load.failed.is_empty(), "{:#?}", load.failed);
    assert_eq!(hosts.ctl("stack ps -q demo").ok(), tasks);

    let expected = format!("The cluster version is {}.", MinorVersion::of_binary().next());
    assert_eq!(hosts.ctl("cluster upgrade finalize").ok(), expected);
    elapsed
}

/// Returns the addresses of the first `count` hosts.
fn addresses(hosts: &SshHosts, count: u8) -> Vec<String> {
    (1..=count).map(|number| hosts.address(&format!("m{number}"))).collect()
}

fn wait_until_serving(addresses: &[String]) {
    for address in addresses {
        eventually("the route is served", || fetch(address, 80, &format!("{ROUTE_HOST}/")));
    }
}

fn print_time(name: &str, time: Duration) {
    println!("{name}\ts\t{:.1}", time.as_secs_f64());
}
