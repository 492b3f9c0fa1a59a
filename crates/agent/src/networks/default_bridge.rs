//! Addresses of the node's local network, which leads out for tasks that have no other network that does: those without
//! networks, or in the ingress network only. They mean nothing outside the node.
//!
//! Each address is in a file named after its task, so that a restarted daemon assigns none twice. The files need no sync: after a
//! power cut, no container has its address any more.

use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ipnet::Ipv4Net;
use parking_lot::Mutex;
use swarm_api::subnet::{is_catch_all, overlap};

/// Id of the local network.
pub const LOCAL_NETWORK: &str = "local";
/// Subnets to choose from. The first one is used that overlaps with no route of the host. They stay clear of the cluster's
/// address pool, 10.0.0.0/8, and as far as possible of Docker's networks, which begin at 172.17.0.0.
pub const LOCAL_SUBNETS: [Ipv4Net; 6] = [
    Ipv4Net::new_assert(Ipv4Addr::new(172, 30, 0, 0), 16),
    Ipv4Net::new_assert(Ipv4Addr::new(172, 29, 0, 0), 16),
    Ipv4Net::new_assert(Ipv4Addr::new(172, 28, 0, 0), 16),
    Ipv4Net::new_assert(Ipv4Addr::new(172, 27, 0, 0), 16),
    Ipv4Net::new_assert(Ipv4Addr::new(192, 168, 224, 0), 20),
    // Reserved for benchmarks of network devices (RFC 2544): hardly any host uses it.
    Ipv4Net::new_assert(Ipv4Addr::new(198, 18, 0, 0), 16),
];

/// The addresses of the local network. Clones share them.
#[derive(Clone)]
pub struct LocalAddresses {
    subnet: Ipv4Net,
    dir: Arc<Path>,
    /// Held while a free address is looked for and written down.
    alloc_lock: Arc<Mutex<()>>,
}

impl LocalAddresses {
    /// Chooses the first of `subnets` that overlaps with none of the host's `routes`. While addresses in `dir` are in use, their
    /// subnet stays.
    pub fn open(dir: &Path, subnets: &[Ipv4Net], routes: &[Ipv4Net]) -> io::Result<Self> {
        fs::create_dir_all(dir)?;
        let used = allocated_addresses(dir)?;
        let is_used = |subnet: &&Ipv4Net| used.iter().any(|address| subnet.contains(address));
        let conflicts =
            |route: &Ipv4Net, subnet: &Ipv4Net| !is_catch_all(route) && overlap(route, subnet);
        let is_free = |subnet: &&Ipv4Net| !routes.iter().any(|route| conflicts(route, subnet));
        let chosen = subnets.iter().find(is_used).or_else(|| subnets.iter().find(is_free));
        let chosen = chosen.or(subnets.first()).ok_or(io::ErrorKind::InvalidInput)?;
        Ok(Self { subnet: *chosen, dir: dir.into(), alloc_lock: Arc::default() })
    }

    /// Whether any task has an address.
    pub fn is_used(&self) -> bool {
        fs::read_dir(&self.dir).is_ok_and(|mut entries| entries.next().is_some())
    }

    pub fn subnet(&self) -> Ipv4Net {
        self.subnet
    }

    /// Whether the task has an address.
    pub fn contains(&self, task_id: &str) -> bool {
        self.path(task_id).exists()
    }

    /// The task's address: the one that it has, or a free one. `None` if none is free or its file cannot be written. Blocks.
    pub fn assign(&self, task_id: &str) -> Option<Ipv4Addr> {
        let _assigning = self.alloc_lock.lock();
        // A crash may have left an empty file, which counts as none.
        if let Ok(text) = fs::read_to_string(self.path(task_id))
            && let Ok(address) = text.trim().parse()
        {
            return Some(address);
        }
        let used = allocated_addresses(&self.dir).ok()?;
        // The first address is the gateway's.
        let free = self.subnet.hosts().skip(1).find(|address| !used.contains(address))?;
        let path = self.path(task_id);
        swarm_disk::with_reserve(&path, || fs::write(&path, free.to_string())).ok()?;
        Some(free)
    }

    /// Frees the task's address. Blocks.
    pub fn release(&self, task_id: &str) {
        match fs::remove_file(self.path(task_id)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(
                    task = %task_id, %error,
                    "could not free the local address of a task"
                );
            }
            _ => {}
        }
    }

    fn path(&self, task_id: &str) -> PathBuf {
        self.dir.join(task_id)
    }
}

/// The addresses in use.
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
        let addresses = LocalAddresses::open(dir.path(), &[small], &[]).unwrap();
        let first = addresses.assign("t1").unwrap();
        assert_eq!(first, Ipv4Addr::new(172, 30, 0, 2));
        assert_eq!(addresses.assign("t1"), Some(first));
        let rest: Vec<_> = (2..=5).map(|n| addresses.assign(&format!("t{n}")).unwrap()).collect();
        assert!(!rest.contains(&first));
        assert_eq!(addresses.assign("t6"), None);
        addresses.release("t1");
        assert_eq!(addresses.assign("t6"), Some(first));
    }

    #[test]
    fn subnet_avoids_host_routes_and_persists_while_used() {
        let dir = tempfile::tempdir().unwrap();
        let net = |text: &str| text.parse::<Ipv4Net>().unwrap();
        let open =
            |routes: &[Ipv4Net]| LocalAddresses::open(dir.path(), &LOCAL_SUBNETS, routes).unwrap();
        assert_eq!(open(&[net("10.0.0.0/8"), net("172.16.0.0/12")]).subnet(), LOCAL_SUBNETS[0]);
        let routes = [net("172.30.7.0/24")];
        let moved = open(&routes);
        assert_eq!(moved.subnet(), LOCAL_SUBNETS[1]);
        moved.assign("t1").unwrap();
        assert_eq!(open(&[]).subnet(), LOCAL_SUBNETS[1], "a task lives there");
        moved.release("t1");
        assert!(!moved.is_used());
        assert_eq!(open(&[]).subnet(), LOCAL_SUBNETS[0]);
    }
}
