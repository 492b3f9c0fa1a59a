//! Persistent store of node-local networks, with one record per network.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use ipnet::Ipv4Net;
use parking_lot::Mutex;
use tokio::task::{JoinError, spawn_blocking};

use super::{DEFAULT_NETWORK_NAME, Network, NetworkOptions, default_network_id, subnet};
use crate::error::{Result, SandboxError};

/// The networks of this node. Callers must serialize modifications.
pub(crate) struct NetworkStore {
    dir: PathBuf,
    by_id: Mutex<BTreeMap<String, Network>>,
}

impl NetworkStore {
    /// Loads the records in `dir`.
    pub async fn open(dir: PathBuf) -> Result<Self> {
        let open = move || Ok(Self { by_id: Mutex::new(read_records(&dir)?), dir });
        spawn_blocking(open).await.map_err(task_error)?.map_err(SandboxError::NetworkStore)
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
            _ => Err(SandboxError::NetworkNotFound(reference.to_owned())),
        }
    }

    /// Creates a network. `routes` are the host's routes, which the subnet should not overlap.
    pub async fn create(&self, options: NetworkOptions, routes: &[Ipv4Net]) -> Result<Network> {
        if self.list().iter().any(|network| network.name == options.name) {
            return Err(SandboxError::NetworkExists(options.name));
        }
        self.create_or_replace(options, routes).await
    }

    /// Like [`NetworkStore::create`], but replaces the default network, which has a fixed ID.
    pub async fn create_or_replace(
        &self,
        options: NetworkOptions,
        routes: &[Ipv4Net],
    ) -> Result<Network> {
        let mut others = self.list();
        others.retain(|network| network.name != options.name);
        let taken: Vec<_> = others.iter().map(|network| network.subnet).collect();
        let taken6: Vec<_> = others.iter().filter_map(|network| network.subnet6).collect();
        let subnet = match subnet::choose_subnet(options.subnet, &taken, routes) {
            // Tasks depend on the default network, so it must exist even if host routes cover all pools.
            Err(_) if options.name == DEFAULT_NETWORK_NAME => {
                subnet::choose_subnet(Some(subnet::FALLBACK_SUBNET), &taken, routes)?
            }
            result => result?,
        };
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
            subnet6: subnet::choose_subnet6(options.subnet6, options.has_ipv6, &taken6)?,
            is_internal: options.is_internal,
            is_reachable: !options.is_internal && !subnet::overlaps_route(&subnet, routes),
            request: options.request,
        };
        let (path, record) = (self.record_path(&network.id), network.clone());
        let write = move || {
            let text = serde_json::to_vec(&record)?;
            swarm_disk::write_atomic(&path, 0o600, &text).map(drop)
        };
        spawn_blocking(write).await.map_err(task_error)?.map_err(SandboxError::NetworkStore)?;
        self.by_id.lock().insert(network.id.clone(), network.clone());
        Ok(network)
    }

    pub async fn remove(&self, id: &str) -> Result<()> {
        let path = self.record_path(id);
        let result = spawn_blocking(move || match fs::remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        });
        result.await.map_err(task_error)?.map_err(SandboxError::NetworkStore)?;
        self.by_id.lock().remove(id);
        Ok(())
    }

    fn record_path(&self, id: &str) -> PathBuf {
        self.dir.join(format!("{id}.json"))
    }
}

fn read_records(dir: &Path) -> io::Result<BTreeMap<String, Network>> {
    fs::create_dir_all(dir)?;
    let mut by_id = BTreeMap::new();
    for entry in fs::read_dir(dir)? {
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
    Ok(by_id)
}

/// Generates a random network ID. The default network has a fixed ID because it is referenced before the network is created.
fn generate_id(name: &str) -> String {
    if name == DEFAULT_NETWORK_NAME {
        default_network_id()
    } else {
        hex::encode(rand::random::<[u8; 32]>())
    }
}

/// Returns the current time in nanoseconds since the Unix epoch.
fn now_nanos() -> u64 {
    let elapsed = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX)
}

fn task_error(error: JoinError) -> SandboxError {
    SandboxError::NetworkStore(error.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn networks_persist_and_use_distinct_subnets() {
        let dir = tempfile::tempdir().unwrap();
        let networks = NetworkStore::open(dir.path().to_owned()).await.unwrap();
        let options =
            |name: &str| NetworkOptions { name: name.into(), ..NetworkOptions::default() };
        let first = networks.create(options(DEFAULT_NETWORK_NAME), &[]).await.unwrap();
        let second = networks.create(options("app"), &[]).await.unwrap();
        assert_ne!(first.subnet, second.subnet);
        assert!(matches!(
            networks.create(options("app"), &[]).await,
            Err(SandboxError::NetworkExists(_))
        ));
        let reopened = NetworkStore::open(dir.path().to_owned()).await.unwrap();
        assert_eq!(reopened.find("app").unwrap(), second);
        assert_eq!(reopened.find(&second.id[..12]).unwrap(), second);
        assert!(reopened.find("").is_err());
        reopened.remove(&second.id).await.unwrap();
        assert_eq!(NetworkStore::open(dir.path().to_owned()).await.unwrap().list(), [first]);
    }

    #[tokio::test]
    async fn rejects_overlapping_ipv6_subnets() {
        let dir = tempfile::tempdir().unwrap();
        let networks = NetworkStore::open(dir.path().to_owned()).await.unwrap();
        for (subnet, is_valid) in [
            ("fd00:1::/64", true),
            ("fd00:1::/80", false),
            ("fd00::/16", false),
            ("fd00:2::/64", true),
        ] {
            let (name, subnet6) = (subnet.to_owned(), Some(subnet.parse().unwrap()));
            let options = NetworkOptions { name, subnet6, ..NetworkOptions::default() };
            assert_eq!(networks.create(options, &[]).await.is_ok(), is_valid, "{subnet}");
        }
    }

    #[tokio::test]
    async fn default_network_avoids_host_routes() {
        let dir = tempfile::tempdir().unwrap();
        let networks = NetworkStore::open(dir.path().to_owned()).await.unwrap();
        let options =
            NetworkOptions { name: DEFAULT_NETWORK_NAME.into(), ..NetworkOptions::default() };
        for (routes, expected) in [
            (&[][..], "172.17.0.0/16"),
            (&["172.17.5.0/24"], "172.18.0.0/16"),
            (&["172.16.0.0/12", "192.168.0.0/16"], "198.18.0.0/16"),
        ] {
            let routes: Vec<Ipv4Net> = routes.iter().map(|text| text.parse().unwrap()).collect();
            let network = networks.create_or_replace(options.clone(), &routes).await.unwrap();
            assert_eq!(network.subnet.to_string(), expected);
            assert_eq!(networks.list(), [network]);
        }
    }
}
