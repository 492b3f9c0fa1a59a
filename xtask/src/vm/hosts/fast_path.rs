//! The `fast-path` suite: sends traffic through the fast path between two servers with virtio links.
//! Unlike the veth pairs of a lab, those complete checksums and segment packets.

use anyhow::{Result, bail, ensure};

use super::cluster::Cluster;
use super::report::eventually;
use crate::process;

/// Name of the suite on the command line.
pub const SUITE: &str = "fast-path";

/// Each network has a server on the worker, and a client on the manager.
const NETWORKS: [(&str, &str); 2] = [("plain", "encrypted=false"), ("inline", "encrypted=true")];
/// Serves a file that is large enough for segmentation offload.
const SERVER: &str = "sh -c 'seq 200000 >/numbers; exec httpd -f -h /'";
/// Minimum number of packets that a download adds to the counter. Probes add only a few.
const MIN_PACKETS: u64 = 20;

/// Packages the binaries and runs the suite.
pub fn run(args: &[String]) -> Result<()> {
    let options = super::parse_flags(args)?;
    let (bin_dir, package) = super::build_package(&options)?;

    super::with_cluster(SUITE, &bin_dir, options.pause, |cluster, report| {
        report.require("the machines boot", || cluster.boot())?;
        report.require("init installs the first manager", || cluster.init(&package))?;
        report.require("node add installs a worker", || cluster.add_worker(&package))?;
        report.require("the services start", || start_services(cluster))?;

        for state in ["on", "off"] {
            let script = format!("ethtool -K eth0 tx {state} tso {state}");
            cluster.on_both(|server| server.run(&script).map(drop))?;
            for (network, _) in NETWORKS {
                let name = format!("offloads {state}: the {network} network uses the fast path");
                report.check(&name, || eventually(|| download(cluster, network)));
            }
        }
        Ok(())
    })
}

fn start_services(cluster: &Cluster) -> Result<()> {
    cluster.load_image("deploy/demo/busybox.sh", &[cluster.manager(), cluster.worker()])?;

    for (network, option) in NETWORKS {
        let create = format!("swarmctl service create --quiet --network {network}");
        cluster.manager().run(&format!(
            "swarmctl network create --opt {option} {network}
            {create} --name {network}-server --constraint node.role==worker busybox {SERVER}
            {create} --name {network}-client --constraint node.role==manager busybox sleep 9999"
        ))?;
    }
    Ok(())
}

/// Downloads the file a few times, and checks its contents and the counter of the client's node.
fn download(cluster: &Cluster, network: &str) -> Result<()> {
    let before = sent_packets(cluster, network)?;
    let get = format!("wget -qO- http://{network}-server/numbers | cmp - /numbers");
    cluster.manager().run(&format!(
        "swarmctl exec $(swarmctl ps -q --filter name={network}-client) \
         sh -ec 'seq 200000 >/numbers; for i in 1 2 3 4 5; do {get}; done'"
    ))?;

    let sent = sent_packets(cluster, network)?.saturating_sub(before);
    ensure!(sent >= MIN_PACKETS, "only {sent} packets took the fast path");
    Ok(())
}

fn sent_packets(cluster: &Cluster, network: &str) -> Result<u64> {
    let mut verify = cluster.swarmctl(&format!("network verify {network} --format"));
    let rows = process::capture(verify.arg("{{.From}} {{.FastPath}}"))?;

    let count = rows.lines().find_map(|row| row.strip_prefix("vm1 yes, ")?.split(' ').next());
    let Some(count) = count else { bail!("the fast path is not in use:\n{rows}") };
    Ok(count.parse()?)
}
