//! Address allocation for the default bridge, a node-local network. It provides external connectivity to tasks that have
//! no networks or only the ingress network. The addresses are not routable outside the node.
//!
//! Each address is stored in a file named after its task, so that a restarted daemon does not allocate it twice. The
//! files are not synced, because no container keeps its address across a power loss.

use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ipnet::Ipv4Net;
use parking_lot::Mutex;
use swarm_api::subnet::{is_catch_all, subnets_overlap};

/// Network ID of the default bridge.
pub const DEFAULT_BRIDGE_ID: &str = "local";
/// Candidate subnets. The first that overlaps no host route is used. They avoid the cluster's address pool (10.0.0.0/8)
/// and, as far as possible, Docker's networks, which start at 172.17.0.0.
pub const DEFAULT_BRIDGE_SUBNETS: [Ipv4Net; 6] = [
    Ipv4Net::new_assert(Ipv4Addr::new(172, 30, 0, 0), 16),
    Ipv4Net::new_assert(Ipv4Addr::new(172, 29, 0, 0), 16),
    Ipv4Net::new_assert(Ipv4Addr::new(172, 28, 0, 0), 16),
    Ipv4Net::new_assert(Ipv4Addr::new(172, 27, 0, 0), 16),
    Ipv4Net::new_assert(Ipv4Addr::new(192, 168, 224, 0), 20),
    // Reserved for network device benchmarks (RFC 2544) and rarely in use.
    Ipv4Net::new_assert(Ipv4Addr::new(198, 18, 0, 0), 16),
];

/// Address allocator for the default bridge. Clones share the same state.
#[derive(Clone)]
pub struct DefaultBridgeAddresses {
    subnet: Ipv4Net,
    dir: Arc<Path>,
    /// Locked while an address is selected and persisted.
    alloc_lock: Arc<Mutex<()>>,
}

impl DefaultBridgeAddresses {
    /// Opens the allocator with the first of `subnets` that overlaps none of the host's `routes`. If `dir` contains
    /// allocated addresses, their subnet is retained.
    pub fn open(dir: &Path, subnets: &[Ipv4Net], routes: &[Ipv4Net]) -> io::Result<Self> {
        fs::create_dir_all(dir)?;
        let used = allocated_addresses(dir)?;
        let is_used = |subnet: &&Ipv4Net| used.iter().any(|address| subnet.contains(address));
        let conflicts = |route: &Ipv4Net, subnet: &Ipv4Net| {
            !is_catch_all(route) && subnets_overlap(route, subnet)
        };
        let is_free = |subnet: &&Ipv4Net| !routes.iter().any(|route| conflicts(route, subnet));
        let chosen = subnets.iter().find(is_used).or_else(|| subnets.iter().find(is_free));
        let chosen = chosen.or(subnets.first()).ok_or(io::ErrorKind::InvalidInput)?;
        Ok(Self { subnet: *chosen, dir: dir.into(), alloc_lock: Arc::default() })
    }

    /// Returns whether any task has an address.
    pub fn has_allocations(&self) -> bool {
        fs::read_dir(&self.dir).is_ok_and(|mut entries| entries.next().is_some())
    }

    pub fn subnet(&self) -> Ipv4Net {
        self.subnet
    }

    /// Returns whether the task has an address.
    pub fn contains(&self, task_id: &str) -> bool {
        self.path(task_id).exists()
    }

    /// Returns the task's address, allocating one if necessary. Returns `None` if the subnet is exhausted or the file
    /// cannot be written. Performs blocking I/O.
    pub fn get_or_allocate(&self, task_id: &str) -> Option<Ipv4Addr> {
        let _assigning = self.alloc_lock.lock();
        // An empty file left by a crash is treated as missing.
        if let Ok(text) = fs::read_to_string(self.path(task_id))
            && let Ok(address) = text.trim().parse()
        {
            return Some(address);
        }
        let used = allocated_addresses(&self.dir).ok()?;
        // The first address is reserved for the gateway.
        let free = self.subnet.hosts().skip(1).find(|address| !used.contains(address))?;
        let path = self.path(task_id);
        swarm_disk::with_reserved_space(&path, || fs::write(&path, free.to_string())).ok()?;
        Some(free)
    }

    /// Releases the task's address. Performs blocking I/O.
    pub fn release(&self, task_id: &str) {
        match fs::remove_file(self.path(task_id)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(
                    task = %task_id, %error,
                    "failed to release local address of task"
                );
            }
            _ => {}
        }
    }

    fn path(&self, task_id: &str) -> PathBuf {
        self.dir.join(task_id)
    }
}

/// Returns the allocated addresses.
fn allocated_addresses(dir: &Path) -> io::Result<Vec<Ipv4Addr>> {
    let read = |entry: io::Result<fs::DirEntry>| {
        let file = entry.ok().filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_file()))?;
        fs::read_to_string(file.path()).ok()?.trim().parse().ok()
    };
    Ok(fs::read_dir(dir)?.filter_map(read).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allocations_are_stable_and_unique() {
        let dir = tempfile::tempdir().unwrap();
        let small: Ipv4Net = "172.30.0.0/29".parse().unwrap();
        let addresses = DefaultBridgeAddresses::open(dir.path(), &[small], &[]).unwrap();
        let first = addresses.get_or_allocate("t1").unwrap();
        assert_eq!(first, Ipv4Addr::new(172, 30, 0, 2));
        assert_eq!(addresses.get_or_allocate("t1"), Some(first));
        let remaining: Vec<_> =
            (2..=5).map(|n| addresses.get_or_allocate(&format!("t{n}")).unwrap()).collect();
        assert!(!remaining.contains(&first));
        assert_eq!(addresses.get_or_allocate("t6"), None);
        addresses.release("t1");
        assert_eq!(addresses.get_or_allocate("t6"), Some(first));
    }

    #[test]
    fn subnet_avoids_host_routes_and_persists_while_used() {
        let dir = tempfile::tempdir().unwrap();
        let net = |text: &str| text.parse::<Ipv4Net>().unwrap();
        let open = |routes: &[Ipv4Net]| {
            DefaultBridgeAddresses::open(dir.path(), &DEFAULT_BRIDGE_SUBNETS, routes).unwrap()
        };
        assert_eq!(
            open(&[net("10.0.0.0/8"), net("172.16.0.0/12")]).subnet(),
            DEFAULT_BRIDGE_SUBNETS[0]
        );
        let routes = [net("172.30.7.0/24")];
        let moved = open(&routes);
        assert_eq!(moved.subnet(), DEFAULT_BRIDGE_SUBNETS[1]);
        moved.get_or_allocate("t1").unwrap();
        assert_eq!(
            open(&[]).subnet(),
            DEFAULT_BRIDGE_SUBNETS[1],
            "subnet should not change while in use"
        );
        moved.release("t1");
        assert!(!moved.has_allocations());
        assert_eq!(open(&[]).subnet(), DEFAULT_BRIDGE_SUBNETS[0]);
    }
}
