//! Compares the failover of a floating address with that of keepalived's default configuration. Both
//! run on the same two workers, and the time is that until a client connects again.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::process::Command;
use std::time::{Duration, Instant};

use support::{BackgroundProcess, Cluster, eventually, find_tool};

use crate::{TIMEOUT, ctl, wait_ctl};

const WORKERS: [&str; 2] = ["w1", "w2"];
const ROUNDS: usize = 5;
/// The cluster port, on which every node listens with all of its addresses.
const PORT: u16 = 2377;
/// Timeout of a connection attempt, and therefore the resolution of the measurement.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(50);

/// Panics if the median failover is slower than keepalived's.
pub fn compare() {
    let cluster = Cluster::on_lan(1, 2);
    let [floating, vrrp] = [199, 200].map(|n| cluster.lab().subnet().hosts().nth(n).unwrap());
    ctl(&cluster, "m1", "node update --label-add swarm.floating-address=false m1");
    ctl(&cluster, "m1", &format!("cluster update --floating-address {floating}"));
    let _peers = WORKERS.map(|node| start_keepalived(&cluster, node, vrrp));

    let mut ours = Vec::new();
    let mut theirs = Vec::new();
    for _ in 0..ROUNDS {
        ours.push(measure_failover(&cluster, floating));
        theirs.push(measure_failover(&cluster, vrrp));
    }

    ours.sort_unstable();
    theirs.sort_unstable();
    println!("  floating address: {ours:.2?}\n  keepalived: {theirs:.2?}");
    assert!(ours[ROUNDS / 2] <= theirs[ROUNDS / 2], "the address moves slower than keepalived's");
}

fn start_keepalived(cluster: &Cluster, node: &str, address: Ipv4Addr) -> BackgroundProcess {
    let file = |suffix: &str| cluster.lab().dir().join(format!("keepalived-{node}.{suffix}"));
    let config = format!(
        "vrrp_instance lab {{\n interface eth0\n virtual_router_id 51\n \
         virtual_ipaddress {{\n {address}\n }}\n}}\n"
    );
    std::fs::write(file("conf"), config).unwrap();

    let program = find_tool("keepalived/usr/sbin/keepalived");
    let root = program.ancestors().nth(3).unwrap();
    let libraries = ["lib", "usr/lib"].map(|dir| root.join(dir).join("x86_64-linux-gnu"));

    let mut command = Command::new(&program);
    command.env("LD_LIBRARY_PATH", std::env::join_paths(libraries).unwrap());
    command.args(["--dont-fork", "--vrrp", "--no-syslog", "--use-file"]).arg(file("conf"));
    command.arg("--pid").arg(file("pid")).arg("--vrrp_pid").arg(file("vrrp"));
    cluster.lab().run_in_netns(node, || BackgroundProcess::start(&mut command)).unwrap()
}

/// Disconnects the holder of `address`, and returns the time until the other worker responds.
fn measure_failover(cluster: &Cluster, address: Ipv4Addr) -> Duration {
    let target = SocketAddr::from((address, PORT));
    let connect = || TcpStream::connect_timeout(&target, CONNECT_TIMEOUT);
    let has_address = |node: &&str| {
        cluster.run_on_host(node, "ip -brief address").ok().contains(&format!(" {address}/"))
    };

    wait_ctl(cluster, "m1", "doctor");
    let holder = eventually(&format!("one worker serves {address}"), || {
        let holders: Vec<&str> = WORKERS.into_iter().filter(has_address).collect();
        match (holders.as_slice(), connect()) {
            ([holder], Ok(_)) => Ok(*holder),
            other => Err(format!("{other:?}")),
        }
    });

    cluster.lab().disconnect(holder).unwrap();
    let start = Instant::now();
    while connect().is_err() {
        assert!(start.elapsed() < TIMEOUT, "{address} did not move from {holder}");
    }
    let elapsed = start.elapsed();

    cluster.lab().reconnect(holder).unwrap();
    elapsed
}
