//! This crate's table of one namespace: commits transactions, and tells whether anybody else has changed the table since.

use std::io;
use std::sync::Arc;

use netlink_packet_core::NLM_F_ACK;
use parking_lot::Mutex;

use super::batch::Batch;
use super::blocking::{Traffic, blocking_chains};
use super::inventory::Inventory;
use super::uapi::{NFTA_GEN_ID, nftables};
use crate::error::{Context, Result};
use crate::kernel::netns::NetNs;
use crate::netlink::message::{Buffer, Socket, attributes, run_blocking};

const GET_GENERATION: u16 = nftables(libc::NFT_MSG_GETGEN);

/// A connection to the nftables of one namespace, and what the last transaction of this crate left there.
#[derive(Clone, Debug)]
pub(crate) struct Nftables {
    // Locked from a question to the end of its answer: whoever asked may be gone before, and the next one must not take that
    // answer for its own.
    socket: Arc<Mutex<Socket>>,
    committed: Option<Committed>,
}

#[derive(Clone, Debug)]
struct Committed {
    /// Number of the last transaction in the namespace: the kernel counts those of all programs.
    generation: u32,
    /// Read when there is time for it: [`Nftables::remember`].
    inventory: Option<Inventory>,
}

/// What has become of the table since this crate last changed it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TableState {
    Unchanged,
    /// Another program has changed these objects.
    Changed(Vec<String>),
    /// Another program has changed something, or nothing was committed yet.
    Unknown,
}

impl Nftables {
    pub async fn open(ns: &NetNs) -> Result<Self> {
        let socket = Arc::new(Mutex::new(Socket::netfilter(ns).await?));
        Ok(Self { socket, committed: None })
    }

    /// Compares the table with what was committed last. Costs one question as long as no program has changed any rules.
    pub async fn state(&mut self) -> Result<TableState> {
        let Some(committed) = &self.committed else { return Ok(TableState::Unknown) };
        let (socket, committed) = (Arc::clone(&self.socket), committed.clone());
        let task = run_blocking(move || {
            let socket = socket.lock();
            let current = generation(&socket)?;
            if current == committed.generation {
                return io::Result::Ok((TableState::Unchanged, Some(committed)));
            }
            let Some(before) = committed.inventory else {
                return Ok((TableState::Unknown, None));
            };
            let differences = before.differences(&Inventory::read(&socket)?);
            if !differences.is_empty() {
                return Ok((TableState::Changed(differences), None));
            }
            // Only other tables were changed. A transaction that came while this read them is found by the next comparison.
            let committed = Committed { generation: current, inventory: Some(before) };
            Ok((TableState::Unchanged, Some(committed)))
        });
        let (state, committed) = task.await?.context(|| "read the rules".to_owned())?;
        self.committed = committed;
        Ok(state)
    }

    /// Reads what the table holds, so that a later change by another program can be named.
    pub async fn capture_inventory(&mut self) -> Result<()> {
        let is_missing = |committed: &&Committed| committed.inventory.is_none();
        let Some(committed) = self.committed.as_ref().filter(is_missing) else { return Ok(()) };
        let (socket, before) = (Arc::clone(&self.socket), committed.generation);
        let task = run_blocking(move || {
            let socket = socket.lock();
            let inventory = Inventory::read(&socket)?;
            io::Result::Ok((generation(&socket)? == before).then_some(inventory))
        });
        let inventory = task.await?.context(|| "read the rules".to_owned())?;
        self.committed = Some(Committed { generation: before, inventory });
        Ok(())
    }

    /// Chains of other programs that block this traffic, as `ip filter FORWARD`.
    pub async fn blocking_chains(&self, traffic: Traffic) -> Result<Vec<String>> {
        let socket = Arc::clone(&self.socket);
        let task = run_blocking(move || blocking_chains(&socket.lock(), traffic));
        task.await?.context(|| "read the host's firewall".to_owned())
    }

    /// Commits a transaction. If it fails, nothing is changed and the state is unknown.
    pub async fn commit(&mut self, batch: Batch, operation: impl Fn() -> String) -> Result<()> {
        self.committed = None;
        let socket = Arc::clone(&self.socket);
        let task = run_blocking(move || {
            let socket = socket.lock();
            let before = generation(&socket)?;
            batch.commit(&socket)?;
            let after = generation(&socket)?;
            // Another program's transaction in between may have changed the table.
            io::Result::Ok((after == before.wrapping_add(1)).then_some(after))
        });
        let generation = task.await?.context(operation)?;
        self.committed = generation.map(|generation| Committed { generation, inventory: None });
        Ok(())
    }
}

fn generation(socket: &Socket) -> io::Result<u32> {
    let mut request = Buffer::default();
    request.netfilter_message(
        GET_GENERATION,
        NLM_F_ACK,
        1,
        (libc::NFPROTO_UNSPEC as u8, 0),
        |_| {},
    );
    let response = socket.query(&request, 1)?;
    let id = attributes(&response).find(|(kind, _)| *kind == NFTA_GEN_ID);
    let id = id.and_then(|(_, value)| <[u8; 4]>::try_from(value).ok());
    id.map(u32::from_be_bytes).ok_or_else(|| io::Error::other("no generation in the answer"))
}
