//! Connects the node m1 to the networks of this machine, which a lab otherwise cannot reach.

use std::fs;
use std::process::Command;

use support::{Cluster, Outcome};

/// The kernel setting that lets the caller's network namespace route packets.
pub const FORWARDING: &str = "/proc/sys/net/ipv4/ip_forward";

/// An nftables table in the caller's network namespace. It is removed on drop.
pub struct Uplink {
    table: String,
}

impl Uplink {
    /// Masquerades the node's connections, and gives it a name server.
    pub fn connect(cluster: &Cluster, name_server: &str) -> Self {
        let is_forwarding = fs::read_to_string(FORWARDING).unwrap().trim() == "1";
        assert!(is_forwarding, "this machine does not forward: run sysctl net.ipv4.ip_forward=1");

        let uplink = Self { table: format!("ip swarm_online_{}", std::process::id()) };
        let (table, node) = (&uplink.table, cluster.address("m1"));
        nft(&format!(
            "add table {table}
            add chain {table} postrouting {{ type nat hook postrouting priority 100; }}
            add rule {table} postrouting ip saddr {node} masquerade"
        ))
        .ok();

        let gateway = cluster.lab().machine_address();
        cluster.run_on_host("m1", &format!("ip route replace default via {gateway}")).ok();
        let resolv_conf = cluster.lab().dir().join("m1/etc/resolv.conf");
        fs::write(resolv_conf, format!("nameserver {name_server}\n")).unwrap();
        uplink
    }

    /// Forwards port 80 of this machine to the node, for remote and local ACME servers.
    pub fn forward_http(&self, cluster: &Cluster) {
        let (table, node) = (&self.table, cluster.address("m1"));
        let is_for_machine = "ip daddr != 127.0.0.0/8 fib daddr type local";
        for hook in ["prerouting", "output"] {
            nft(&format!(
                "add chain {table} {hook} {{ type nat hook {hook} priority -100; }}
                add rule {table} {hook} {is_for_machine} tcp dport 80 dnat to {node}"
            ))
            .ok();
        }
    }
}

impl Drop for Uplink {
    fn drop(&mut self) {
        let outcome = nft(&format!("delete table {}", self.table));
        eprint!("{}", outcome.stderr);
    }
}

fn nft(commands: &str) -> Outcome {
    Outcome::run(Command::new("nft").arg(commands))
}
