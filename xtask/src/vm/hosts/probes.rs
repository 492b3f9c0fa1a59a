//! Containers that run `tests/vm/hosts/probe.sh`. Each machine has one of every [`Probe`].

use std::collections::BTreeSet;

use anyhow::{Result, ensure};

use super::cluster::Cluster;
use super::report::{Report, eventually};
use super::server::Server;

/// Memory limit of every probe, in bytes.
const MEMORY_LIMIT: u64 = 64 << 20;
const PIDS_LIMIT: u64 = 100;
/// Port of the stack's `web` service in the routing mesh.
const INGRESS_PORT: u16 = 8000;

/// A kind of test container.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Probe {
    /// A task of the stack's global service.
    Web,
    /// A standalone container with a static address on a bridge network.
    Bridge,
    /// A standalone container with an address on the machines' network.
    Ipvlan,
    /// A standalone container with a volume on the other machine's NFS server.
    Nfs,
}

impl Probe {
    /// All kinds.
    pub const ALL: [Self; 4] = [Self::Web, Self::Bridge, Self::Ipvlan, Self::Nfs];

    /// Returns the name that the probe reports. Standalone containers also have this name.
    pub fn name(self, server: &Server) -> String {
        format!("{self:?}-{}", server.name).to_lowercase()
    }

    /// Returns the stop signal, without the `SIG` prefix.
    pub fn signal(self) -> &'static str {
        match self {
            Self::Web => "USR1",
            Self::Bridge => "USR2",
            Self::Ipvlan | Self::Nfs => "TERM",
        }
    }

    /// Returns the address at which the workstation reaches the probe.
    fn address(self, server: &Server) -> String {
        match self {
            Self::Web => format!("{}:8080", server.address),
            Self::Bridge => format!("{}:8081", server.address),
            Self::Nfs => format!("{}:8082", server.address),
            Self::Ipvlan => format!("192.0.2.2{}", server.number),
        }
    }

    /// Waits until the probe responds, has its limits and reaches the external server. Returns its
    /// status, which changes if the container restarts.
    pub fn status(self, cluster: &Cluster, server: &Server) -> Result<String> {
        let name = self.name(server);
        let expected = format!("name={name} memory={MEMORY_LIMIT} pids={PIDS_LIMIT} egress=ok");
        eventually(|| {
            let url = format!("http://{}/cgi-bin/status", self.address(server));
            let status = cluster.network.get(&url)?;
            let has_all_fields = expected
                .split(' ')
                .all(|field| status.split_whitespace().any(|actual| actual == field));
            ensure!(has_all_fields, "expected {expected}, but got {status}");
            Ok(status)
        })
    }
}

/// Starts the standalone containers on both machines.
pub fn start_standalone(cluster: &Cluster) -> Result<()> {
    cluster.on_both(|server| start_on(server, cluster.peer(server)))
}

fn start_on(server: &Server, nfs_server: &Server) -> Result<()> {
    server.run(&format!(
        "swarmctl network create -d bridge --subnet 172.30.0.0/24 static
        swarmctl network create -d ipvlan --scope local -o parent=eth0 \
            --subnet 192.0.2.0/24 --gateway 192.0.2.1 lan
        swarmctl volume create -o type=nfs -o o=addr={},nfsvers=4 -o device=:/srv/share share",
        nfs_server.address
    ))?;

    let lan_address = Probe::Ipvlan.address(server);
    let containers = [
        (Probe::Bridge, "--restart always --network static --ip 172.30.0.2 -p 8081:80".to_owned()),
        (Probe::Ipvlan, format!("--restart unless-stopped --network lan --ip {lan_address}")),
        (Probe::Nfs, "--restart always -v share:/share -p 8082:80".to_owned()),
    ];
    for (probe, flags) in containers {
        let name = probe.name(server);
        let signal = probe.signal();
        let script = format!(
            "swarmctl run -d --name {name} -e NAME={name} --stop-signal {signal} --stop-timeout 60 \
             -m {MEMORY_LIMIT} --pids-limit {PIDS_LIMIT} -v /srv/probe.sh:/probe.sh:ro {flags} \
             busybox sh /probe.sh"
        );
        server.run(&script)?;
    }
    Ok(())
}

/// Returns the status of every probe on a machine.
pub fn statuses(cluster: &Cluster, server: &Server) -> Result<Vec<String>> {
    Probe::ALL.iter().map(|probe| probe.status(cluster, server)).collect()
}

/// Fails if a probe on the machine has restarted since [`statuses`] returned `before`.
pub fn ensure_unchanged(cluster: &Cluster, server: &Server, before: &[String]) -> Result<()> {
    let after = statuses(cluster, server)?;
    ensure!(after == before, "the containers changed from {before:?} to {after:?}");
    Ok(())
}

/// Checks the published ports, the egress and the routing mesh of both machines.
pub fn check_traffic(cluster: &Cluster, report: &Report, situation: &str) {
    for probe in Probe::ALL {
        report.check(&format!("{situation}: {probe:?} containers have ingress and egress"), || {
            cluster.servers.iter().try_for_each(|server| probe.status(cluster, server).map(drop))
        });
    }
    report.check(&format!("{situation}: the routing mesh reaches both tasks"), || {
        cluster.servers.iter().try_for_each(|server| reach_both_tasks(cluster, server))
    });
}

fn reach_both_tasks(cluster: &Cluster, server: &Server) -> Result<()> {
    let mut tasks = BTreeSet::new();
    eventually(|| {
        tasks.insert(cluster.network.get(&format!("http://{}:{INGRESS_PORT}/", server.address))?);
        ensure!(tasks.len() == cluster.servers.len(), "{} reaches only {tasks:?}", server.name);
        Ok(())
    })
}
