//! Rejects duplicate hostnames. The cluster allows them, but only one node with a hostname can be
//! addressed by it.

use std::cell::RefCell;
use std::collections::BTreeMap;

use anyhow::{Result, bail};
use swarm_api::Node;
use swarm_client::ssh::Destination;

/// Description of the owner of each hostname.
pub struct Hostnames(RefCell<BTreeMap<String, String>>);

impl Hostnames {
    /// Reserves the hostnames of the nodes that are not down. A reinstalled host may reuse the
    /// hostname of its old node.
    pub fn new(nodes: &[Node]) -> Self {
        let live = nodes.iter().filter(|node| !node.is_down());
        let owners = live.map(|node| (node.hostname().to_owned(), format!("node {}", node.id)));
        Self(RefCell::new(owners.collect()))
    }

    /// Reserves `hostname` for a new host.
    pub fn reserve(&self, hostname: &str, destination: &Destination) -> Result<()> {
        let mut owners = self.0.borrow_mut();
        if let Some(owner) = owners.get(hostname) {
            bail!(
                "the hostname {hostname} is already used by {owner}: set a unique hostname, for \
                 example with 'hostnamectl set-hostname'"
            );
        }
        owners.insert(hostname.to_owned(), destination.to_string());
        Ok(())
    }
}
