//! Registry of open accepted connections. Certificates are verified only during the handshake, so
//! the connections of a node that is later removed or demoted must be closed explicitly.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use parking_lot::Mutex;
use rustls_pki_types::CertificateDer;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use crate::Caller;

/// The open connections of a listener. Clones share the registry.
#[derive(Clone, Default)]
pub(crate) struct OpenConnections(Arc<Mutex<Connections>>);

#[derive(Default)]
struct Connections {
    next_id: u64,
    connections: HashMap<u64, Entry>,
    /// Notified when a node's connection closes, by node ID.
    disconnects: HashMap<String, watch::Sender<()>>,
}

struct Entry {
    caller: Caller,
    /// Peer certificate chain, leaf first. Empty for anonymous callers.
    chain: Vec<CertificateDer<'static>>,
    cancel: CancellationToken,
}

/// Handle to an open connection. Unregisters the connection when dropped.
pub(crate) struct OpenConnection {
    registry: OpenConnections,
    id: u64,
    cancel: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl OpenConnections {
    /// Registers a connection.
    pub fn register(&self, caller: Caller, chain: Vec<CertificateDer<'static>>) -> OpenConnection {
        let cancel = CancellationToken::new();

        let mut open = self.0.lock();
        open.next_id += 1;
        let id = open.next_id;
        open.connections.insert(id, Entry { caller, chain, cancel: cancel.clone() });
        drop(open);

        OpenConnection { registry: self.clone(), id, cancel: Box::pin(cancel.cancelled_owned()) }
    }

    /// Closes the connections that match `should_close` and returns their count.
    pub fn close_matching(
        &self,
        should_close: impl Fn(&Caller, &[CertificateDer<'static>]) -> bool,
    ) -> usize {
        let open = self.0.lock();
        let mut closed = 0;
        for entry in open.connections.values() {
            if should_close(&entry.caller, &entry.chain) {
                entry.cancel.cancel();
                closed += 1;
            }
        }
        closed
    }

    /// Returns a receiver that is notified whenever a connection from the node closes.
    pub fn watch_disconnects(&self, node_id: &str) -> watch::Receiver<()> {
        let mut open = self.0.lock();
        open.disconnects.retain(|_, sender| !sender.is_closed());
        open.disconnects.entry(node_id.to_owned()).or_default().subscribe()
    }
}

impl OpenConnection {
    /// Returns `Ready` when the connection must be closed.
    pub fn poll_closed(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.cancel.as_mut().poll(cx)
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        let mut open = self.registry.0.lock();
        if let Some(entry) = open.connections.remove(&self.id)
            && let Caller::Node { node_id, .. } = &entry.caller
            && let Some(disconnects) = open.disconnects.get(node_id)
        {
            disconnects.send_replace(());
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::NodeRole;

    use super::*;

    #[test]
    fn reports_only_the_disconnects_of_the_watched_node() {
        let connections = OpenConnections::default();
        let node = |id: &str| Caller::Node {
            node_id: id.into(),
            role: NodeRole::Manager,
            cluster_id: "c1".into(),
        };
        let disconnects = connections.watch_disconnects("m1");
        let watched = connections.register(node("m1"), Vec::new());
        for caller in [node("m2"), Caller::Anonymous, Caller::Client { client_id: "m1".into() }] {
            drop(connections.register(caller, Vec::new()));
        }
        assert!(!disconnects.has_changed().unwrap());
        drop(watched);
        assert!(disconnects.has_changed().unwrap());
    }
}
