//! Node-local networks, as created by `docker network create`. Each network is stored as a record in a dedicated directory.
//!
//! The default network, `bridge`, always exists. As in Docker, it does not resolve container names.

pub mod subnet;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;

use ipnet::{Ipv4Net, Ipv6Net};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;
pub use swarm_overlay_net::Ipv6Subnet;
use swarm_overlay_net::{NODE_LOCAL_PREFIX, NetworkTable};

use crate::error::{ContainersError, Result};
use crate::host_config::Endpoint;

/// Name of the default network.
pub const DEFAULT_NETWORK_NAME: &str = "bridge";

/// A node-local network.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Network {
    /// Network ID of 64 hexadecimal digits.
    pub id: String,
    pub name: String,
    /// Creation time in nanoseconds since the Unix epoch.
    pub created_at: u64,
    pub subnet: Ipv4Net,
    pub gateway: Ipv4Addr,
    /// Range within the subnet from which addresses are allocated.
    pub range: Option<Ipv4Net>,
    /// Addresses excluded from allocation.
    pub reserved: Vec<Ipv4Addr>,
    pub subnet6: Option<Ipv6Net>,
    /// Whether external connectivity is disabled.
    pub is_internal: bool,
    /// Whether the host can reach containers directly at their addresses.
    pub is_reachable: bool,
    /// Original Docker API create request, returned unchanged on inspect.
    pub request: Value,
}

/// Options for creating a network.
#[derive(Debug, Clone, Default)]
pub struct NetworkOptions {
    pub name: String,
    pub subnet: Option<Ipv4Net>,
    pub gateway: Option<Ipv4Addr>,
    pub range: Option<Ipv4Net>,
    pub reserved: Vec<Ipv4Addr>,
    /// Whether IPv6 is enabled, even if no IPv6 subnet is specified.
    pub has_ipv6: bool,
    pub subnet6: Option<Ipv6Net>,
    pub is_internal: bool,
    pub request: Value,
}

impl Network {
    /// Returns the network's ID in the data plane.
    pub fn data_plane_id(&self) -> String {
        format!("{NODE_LOCAL_PREFIX}{}", self.id)
    }

    pub fn is_default(&self) -> bool {
        self.name == DEFAULT_NETWORK_NAME
    }

    /// Returns the first unallocated address, or `None` if the range is exhausted.
    pub fn first_free_address(&self, is_taken: impl Fn(Ipv4Addr) -> bool) -> Option<Ipv4Addr> {
        let is_free = |address: &Ipv4Addr| {
            self.is_assignable(*address) && !self.reserved.contains(address) && !is_taken(*address)
        };
        self.range.unwrap_or(self.subnet).hosts().find(is_free)
    }

    fn is_assignable(&self, address: Ipv4Addr) -> bool {
        address != self.gateway
            && address != self.subnet.network()
            && address != self.subnet.broadcast()
    }

    /// Validates that `address` can be assigned to a container on this network.
    pub fn validate_static_address(&self, address: Ipv4Addr) -> Result<()> {
        let message = match self.subnet.contains(&address) {
            false => format!("no configured subnet or ip range contain the IP address {address}"),
            true if self.is_assignable(address) => return Ok(()),
            true => "Address already in use".to_owned(),
        };
        Err(ContainersError::Invalid(message))
    }

    /// Returns the IPv6 subnet and its gateway, if IPv6 is enabled.
    pub fn ipv6(&self) -> Option<Ipv6Subnet> {
        let subnet = self.subnet6?;
        Some(Ipv6Subnet { subnet, gateway: subnet.hosts().next()? })
    }

    /// Returns the IPv6 address of a running container: its static address, or the address derived from its IPv4 address.
    pub fn ipv6_address(&self, endpoint: &Endpoint) -> Option<Ipv6Addr> {
        let derived = self.ipv6()?.derive_address(endpoint.address?);
        Some(endpoint.static_ipv6.unwrap_or(derived))
    }

    /// Returns the IPv4 and IPv6 addresses of a running container on this network.
    pub fn addresses(&self, endpoint: &Endpoint) -> Vec<IpAddr> {
        let ipv6 = self.ipv6_address(endpoint).map(IpAddr::V6);
        endpoint.address.map(IpAddr::V4).into_iter().chain(ipv6).collect()
    }

    /// Returns the data plane configuration for this network.
    pub fn table(&self) -> NetworkTable {
        NetworkTable {
            id: self.data_plane_id(),
            name: self.name.clone(),
            vni: 0,
            subnet: self.subnet,
            extra_subnets: Vec::new(),
            ipv6: self.ipv6(),
            gateway: self.gateway,
            node_address: self.gateway,
            mtu: None,
            internal: self.is_internal,
            host_reachable: self.is_reachable,
            ingress: false,
            encrypted: false,
            peers: Vec::new(),
            endpoints: Vec::new(),
            vips: Vec::new(),
        }
    }
}

/// Persistent store of node-local networks.
pub(crate) struct NetworkStore {
    dir: PathBuf,
    by_id: Mutex<BTreeMap<String, Network>>,
}

impl NetworkStore {
    /// Loads the records in `dir`. Performs blocking I/O.
    pub fn open(dir: PathBuf) -> io::Result<Self> {
        fs::create_dir_all(&dir)?;
        let mut by_id = BTreeMap::new();
        for entry in fs::read_dir(&dir)? {
            let path = entry?.path();
            let result = fs::read(&path).and_then(|text| Ok(serde_json::from_slice(&text)?));
            match result {
                Ok(Network { id, .. }) if !path.ends_with(format!("{id}.json")) => {}
                Ok(network) => drop(by_id.insert(network.id.clone(), network)),
                Err(error) => {
                    let path = path.display();
                    tracing::warn!(%path, %error, "failed to read network record");
                }
            }
        }
        Ok(Self { dir, by_id: Mutex::new(by_id) })
    }

    pub fn list(&self) -> Vec<Network> {
        let mut networks: Vec<Network> = self.by_id.lock().values().cloned().collect();
        networks.sort_by_key(|network| network.created_at);
        networks
    }

    /// Finds a network by name, ID or unique ID prefix.
    pub fn find(&self, reference: &str) -> Result<Network> {
        let by_id = self.by_id.lock();
        let exact = by_id.get(reference).or_else(|| by_id.values().find(|n| n.name == reference));
        if let Some(network) = exact {
            return Ok(network.clone());
        }
        let mut candidates = by_id.values().filter(|network| network.id.starts_with(reference));
        match (candidates.next(), candidates.next()) {
            (Some(network), None) if !reference.is_empty() => Ok(network.clone()),
            _ => Err(ContainersError::NetworkNotFound(reference.to_owned())),
        }
    }

    /// Creates a network. `routes` are the host's routes, which the subnet should not overlap.
    pub async fn create(&self, options: NetworkOptions, routes: &[Ipv4Net]) -> Result<Network> {
        let existing = self.list();
        if existing.iter().any(|network| network.name == options.name) {
            return Err(ContainersError::NetworkExists(options.name));
        }
        let taken: Vec<Ipv4Net> = existing.iter().map(|network| network.subnet).collect();
        let subnet = subnet::choose_subnet(options.subnet, &taken, routes)?;
        let gateway = subnet::choose_gateway(subnet, options.gateway)?;
        subnet::validate_ranges(subnet, options.range, &options.reserved)?;
        let network = Network {
            id: generate_id(&options.name),
            name: options.name,
            created_at: now_nanos(),
            subnet,
            gateway,
            range: options.range,
            reserved: options.reserved,
            subnet6: options
                .subnet6
                .or_else(|| options.has_ipv6.then(|| subnet::unique_local_subnet(rand::random()))),
            is_internal: options.is_internal,
            is_reachable: !options.is_internal && !subnet::overlaps_route(&subnet, routes),
            request: options.request,
        };
        let (path, record) = (self.record_path(&network.id), network.clone());
        let write = move || {
            let text = serde_json::to_vec(&record)?;
            swarm_disk::write_atomic(&path, 0o600, &text).map(drop)
        };
        run_blocking(write).await.map_err(ContainersError::NetworkStore)?;
        self.by_id.lock().insert(network.id.clone(), network.clone());
        Ok(network)
    }

    pub async fn remove(&self, id: &str) -> Result<()> {
        let path = self.record_path(id);
        let result = run_blocking(move || match fs::remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        });
        result.await.map_err(ContainersError::NetworkStore)?;
        self.by_id.lock().remove(id);
        Ok(())
    }

    fn record_path(&self, id: &str) -> PathBuf {
        self.dir.join(format!("{id}.json"))
    }
}

/// Generates a random network ID. The default network has a fixed ID because it is referenced before the network is created.
fn generate_id(name: &str) -> String {
    if name == DEFAULT_NETWORK_NAME {
        default_network_id()
    } else {
        hex::encode(rand::random::<[u8; 32]>())
    }
}

/// Returns the ID of the default network.
pub fn default_network_id() -> String {
    format!("{:0<64}", hex::encode(DEFAULT_NETWORK_NAME))
}

/// Returns the current time in nanoseconds since the Unix epoch.
fn now_nanos() -> u64 {
    let elapsed = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX)
}

async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn networks_persist_and_use_distinct_subnets() {
        let dir = tempfile::tempdir().unwrap();
        let networks = NetworkStore::open(dir.path().to_owned()).unwrap();
        let options =
            |name: &str| NetworkOptions { name: name.into(), ..NetworkOptions::default() };
        let first = networks.create(options(DEFAULT_NETWORK_NAME), &[]).await.unwrap();
        let second = networks.create(options("app"), &[]).await.unwrap();
        assert_ne!(first.subnet, second.subnet);
        assert!(matches!(
            networks.create(options("app"), &[]).await,
            Err(ContainersError::NetworkExists(_))
        ));
        let reopened = NetworkStore::open(dir.path().to_owned()).unwrap();
        assert_eq!(reopened.find("app").unwrap(), second);
        assert_eq!(reopened.find(&second.id[..12]).unwrap(), second);
        assert!(reopened.find("").is_err());
        reopened.remove(&second.id).await.unwrap();
        assert_eq!(NetworkStore::open(dir.path().to_owned()).unwrap().list(), [first]);
    }

    #[tokio::test]
    async fn allocates_first_free_address() {
        let dir = tempfile::tempdir().unwrap();
        let networks = NetworkStore::open(dir.path().to_owned()).unwrap();
        let options = NetworkOptions {
            name: "small".into(),
            subnet: Some("192.0.2.0/29".parse().unwrap()),
            reserved: vec!["192.0.2.2".parse().unwrap()],
            ..NetworkOptions::default()
        };
        let network = networks.create(options, &[]).await.unwrap();
        let address = |taken: &[u8]| {
            let address = network.first_free_address(|a| taken.contains(&a.octets()[3]));
            address.map(|address| address.octets()[3])
        };
        assert_eq!(network.gateway.octets()[3], 1);
        assert_eq!(
            [address(&[]), address(&[3, 4]), address(&[3, 4, 5, 6])],
            [Some(3), Some(5), None]
        );
    }
}
