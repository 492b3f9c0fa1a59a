//! Finds the ports on which other programs listen, and the names of those programs.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::sync::Arc;

use ipnet::Ipv4Net;
use parking_lot::Mutex;

use crate::error::Result;
use crate::netlink::sock_diag;
use crate::port_owner::{PortClaim, PortHolder, PortOwner};
use crate::table::Protocol;

/// Name of the process that serves the HTTP routes. It runs in the ingress network's namespace,
/// with sockets of the host's.
const PROXY_PROCESS: &str = "swarmd-proxy";
/// Maximum number of sockets whose holder is cached.
const MAX_CACHED_HOLDERS: usize = 4096;

/// A socket that receives connections or datagrams from any client.
#[derive(Clone, Copy, Debug)]
pub(super) struct Listener {
    pub claim: PortClaim,
    inode: u32,
}

/// Lists the listeners in the calling thread's namespace. A dual-stack socket has an entry for each
/// family.
pub(super) fn list(protocol: Protocol) -> Result<Vec<Listener>> {
    let sockets = match protocol {
        Protocol::Tcp => sock_diag::listening_tcp()?,
        Protocol::Udp => sock_diag::bound_udp()?,
        Protocol::Sctp => Vec::new(),
    };

    let mut listeners = Vec::new();
    for socket in sockets {
        let claim = PortClaim::of_socket(protocol, socket.local);
        listeners.push(Listener { claim, inode: socket.inode });

        if claim.is_ipv6() && socket.local.ip().is_unspecified() && !socket.is_ipv6_only {
            let claim = PortClaim { addresses: Ipv4Net::default().into(), ..claim };
            listeners.push(Listener { claim, inode: socket.inode });
        }
    }
    Ok(listeners)
}

/// The holders of sockets, by inode. They are cached because finding one requires reading the file
/// descriptors of all host processes. Clones share the cache.
#[derive(Clone, Debug, Default)]
pub(super) struct SocketHolders(Arc<Mutex<HashMap<u32, PortHolder>>>);

/// Returns a program that listens on `claim` in the calling thread's namespace, if one is visible.
/// Blocks.
pub fn find_port_holder(claim: PortClaim) -> Option<PortHolder> {
    SocketHolders::default().find(claim)
}

impl SocketHolders {
    /// Like [`find_port_holder`], but uses the cache.
    pub fn find(&self, claim: PortClaim) -> Option<PortHolder> {
        let mut listeners = list(claim.protocol).unwrap_or_default();
        listeners.retain(|listener| listener.claim.overlaps(&claim));
        self.identify(&listeners).pop().map(|owner| owner.holder)
    }

    /// Returns the owner of each listener. Must be called in the host namespace, and blocks.
    pub fn identify(&self, listeners: &[Listener]) -> Vec<PortOwner> {
        let mut cache = self.0.lock();
        if cache.len() > MAX_CACHED_HOLDERS {
            cache.clear();
        }

        let inodes = listeners.iter().map(|listener| listener.inode);
        let unknown: HashSet<u32> = inodes.filter(|inode| !cache.contains_key(inode)).collect();
        if !unknown.is_empty() {
            cache.extend(find_holders(&unknown));
        }

        let mut owners = Vec::new();
        for listener in listeners {
            let holder = cache.entry(listener.inode).or_insert(PortHolder::Process(None));
            owners.push(PortOwner { claim: listener.claim, holder: holder.clone() });
        }
        owners
    }
}

/// Returns the holders of those sockets that a visible process has open.
fn find_holders(inodes: &HashSet<u32>) -> HashMap<u32, PortHolder> {
    let host_namespace = fs::read_link("/proc/thread-self/ns/net").ok();

    let mut holders = HashMap::new();
    for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let process = entry.path();
        // The file is missing if the entry is no process, or if the process has exited.
        let Ok(name) = fs::read_to_string(process.join("comm")) else { continue };
        let name = name.trim();

        // Containers can have very many sockets, none of which is in the host namespace.
        let is_proxy = name == PROXY_PROCESS;
        if !is_proxy && fs::read_link(process.join("ns/net")).ok() != host_namespace {
            continue;
        }

        for inode in sock_diag::socket_inodes(&process).filter(|inode| inodes.contains(inode)) {
            // The daemon has duplicates of the proxy's sockets.
            if is_proxy {
                holders.insert(inode, PortHolder::Routes);
            } else {
                holders.entry(inode).or_insert_with(|| PortHolder::Process(Some(name.to_owned())));
            }
        }
    }
    holders
}
