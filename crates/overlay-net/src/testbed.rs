//! Shared test fixtures: temporary namespaces and a small network table.

use std::fs;
use std::path::PathBuf;

use crate::kernel::netns;
use crate::kernel::netns::NetNs;
use crate::table::{NetworkTable, Peer, RemoteEndpoint};

/// A temporary directory of pinned namespaces, all of which are removed on drop.
pub(crate) struct TempNamespaces {
    dir: tempfile::TempDir,
}

impl TempNamespaces {
    pub fn new() -> Self {
        Self { dir: tempfile::tempdir().unwrap() }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub async fn create_ns(&self, name: &str) -> NetNs {
        NetNs::create(&self.path(name)).await.unwrap()
    }
}

impl Drop for TempNamespaces {
    fn drop(&mut self) {
        unpin_recursive(self.dir.path().to_owned());
    }
}

fn unpin_recursive(dir: PathBuf) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            unpin_recursive(path);
        } else if netns::is_pinned(&path) {
            // Ignore errors so that cleanup does not mask the original test failure.
            let _ = netns::delete(&path);
        }
    }
}

/// Returns a network with one peer that runs one container.
pub(crate) fn sample_table() -> NetworkTable {
    NetworkTable {
        id: "n1".to_owned(),
        name: "web".to_owned(),
        vni: 4097,
        subnet: "10.0.1.0/24".parse().unwrap(),
        extra_subnets: vec![],
        ipv6: None,
        gateway: "10.0.1.1".parse().unwrap(),
        node_address: "10.0.1.2".parse().unwrap(),
        mtu: None,
        internal: false,
        host_reachable: false,
        isolated_range: None,
        uplink: Default::default(),
        ingress: false,
        encrypted: false,
        peers: vec![Peer {
            id: "n2".to_owned(),
            underlay: "192.0.2.2".parse().unwrap(),
            node_address: "10.0.1.3".parse().unwrap(),
            mtu: None,
        }],
        static_ipv6: Default::default(),
        unreachable: Default::default(),
        endpoints: vec![RemoteEndpoint {
            address: "10.0.1.9".parse().unwrap(),
            node_address: "10.0.1.3".parse().unwrap(),
        }],
        vips: vec![],
    }
}
