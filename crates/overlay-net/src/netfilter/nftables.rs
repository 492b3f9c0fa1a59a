//! Commits transactions to this crate's table in one namespace and detects external modifications.
//!
//! After a commit, [`Nftables`] knows the *generation* of the namespace, a counter that every
//! transaction increments. While the generation is unchanged, so is the table. However, the
//! generation also changes when another process modifies an unrelated table. To tell the two cases
//! apart, this table is compared with its *inventory*, a snapshot that is taken some time after the
//! commit. Without an inventory, a new generation makes the table's state unknown.

use std::io;
use std::sync::Arc;

use netlink_packet_core::NLM_F_ACK;
use parking_lot::Mutex;
use tokio::task::spawn_blocking;

use super::batch::Batch;
use super::inventory::Inventory;
use super::uapi::{NFTA_GEN_ID, nftables_message_type};
use crate::error::{Context, Result};
use crate::kernel::netns::NetNs;
use crate::netlink::message::{Buffer, SINGLE_REQUEST, Socket, find_attribute, no_attributes};

const GET_GENERATION: u16 = nftables_message_type(libc::NFT_MSG_GETGEN);

/// An nftables connection for one namespace, with the state of the last committed transaction.
#[derive(Clone, Debug)]
pub(crate) struct Nftables {
    // Locked from sending a request until the complete response is read, so that the response to a
    // canceled caller is never delivered to the next caller.
    socket: Arc<Mutex<Socket>>,
    committed: Option<CommitState>,
}

#[derive(Clone, Debug)]
struct CommitState {
    /// Ruleset generation of the namespace. The kernel increments it for every transaction by any
    /// process.
    generation: u32,
    /// Table contents, read lazily by [`Nftables::capture_inventory`].
    inventory: Option<Inventory>,
}

/// State of the table relative to the last commit by this crate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TableState {
    Unchanged,
    /// Another process modified the listed objects.
    Changed(Vec<String>),
    /// An unidentified external change occurred, or no transaction has been committed yet.
    Unknown,
}

impl Nftables {
    pub async fn open(ns: &NetNs) -> Result<Self> {
        let socket = Arc::new(Mutex::new(Socket::open_netfilter(ns).await?));
        Ok(Self { socket, committed: None })
    }

    /// Returns whether the table has a snapshot and no transaction has been committed since. Does
    /// not block, because the kernel reports the generation without taking a lock.
    pub fn is_unchanged(&self) -> bool {
        let Some(committed @ CommitState { inventory: Some(_), .. }) = &self.committed else {
            return false;
        };
        let Some(socket) = self.socket.try_lock() else { return false };
        read_generation(&socket).is_ok_and(|current| current == committed.generation)
    }

    /// Compares the table with the last commit. Requires only one request if the ruleset generation
    /// is unchanged.
    pub async fn check_table(&mut self) -> Result<TableState> {
        let Some(committed) = &self.committed else { return Ok(TableState::Unknown) };

        // The kernel reads the generation without taking a lock, so the common case needs no
        // blocking thread.
        let generation = self.socket.try_lock().and_then(|socket| read_generation(&socket).ok());
        if generation == Some(committed.generation) {
            return Ok(TableState::Unchanged);
        }

        let socket = Arc::clone(&self.socket);
        let committed = committed.clone();
        let task = spawn_blocking(move || compare_with_commit(&socket.lock(), committed));
        let (state, committed) = task.await?.context(|| "read nftables rules".to_owned())?;
        self.committed = committed;
        Ok(state)
    }

    /// Snapshots the table contents so that later external changes can be identified.
    pub async fn capture_inventory(&mut self) -> Result<()> {
        let Some(CommitState { generation, inventory: None }) = self.committed else {
            return Ok(());
        };

        let socket = Arc::clone(&self.socket);
        let task = spawn_blocking(move || {
            let socket = socket.lock();
            let inventory = Inventory::read(&socket)?;
            // After another transaction, the snapshot may include the changes of another process.
            if read_generation(&socket)? != generation {
                return Ok(None);
            }
            io::Result::Ok(Some(inventory))
        });

        let inventory = task.await?.context(|| "read nftables rules".to_owned())?;
        self.committed = Some(CommitState { generation, inventory });
        Ok(())
    }

    /// Commits a transaction. On failure, the table is unchanged, but the next check reports
    /// [`TableState::Unknown`].
    pub async fn commit(&mut self, batch: Batch, operation: impl Fn() -> String) -> Result<()> {
        self.committed = None;
        let socket = Arc::clone(&self.socket);

        let task = spawn_blocking(move || {
            let socket = socket.lock();
            let before = read_generation(&socket)?;
            batch.commit(&socket)?;
            let after = read_generation(&socket)?;
            // If the generation advanced by more than this transaction, another process committed
            // one concurrently, and may have modified the table.
            if after != before.wrapping_add(1) {
                return Ok(None);
            }
            io::Result::Ok(Some(after))
        });

        let generation = task.await?.context(operation)?;
        self.committed = generation.map(|generation| CommitState { generation, inventory: None });
        Ok(())
    }
}

/// Compares the table with `committed`. Also returns the commit state if it remains valid.
fn compare_with_commit(
    socket: &Socket,
    committed: CommitState,
) -> io::Result<(TableState, Option<CommitState>)> {
    let current = read_generation(socket)?;
    if current == committed.generation {
        return Ok((TableState::Unchanged, Some(committed)));
    }

    let Some(last_inventory) = committed.inventory else {
        return Ok((TableState::Unknown, None));
    };
    let differences = last_inventory.differences(&Inventory::read(socket)?);
    if !differences.is_empty() {
        return Ok((TableState::Changed(differences), None));
    }

    // Only other tables changed. The next comparison detects any transaction committed during this
    // read.
    let committed = CommitState { generation: current, inventory: Some(last_inventory) };
    Ok((TableState::Unchanged, Some(committed)))
}

/// Returns the ruleset generation of the namespace.
pub(crate) fn read_generation(socket: &Socket) -> io::Result<u32> {
    let mut request = Buffer::default();
    let family = libc::NFPROTO_UNSPEC as u8;
    request.netfilter_message(GET_GENERATION, NLM_F_ACK, SINGLE_REQUEST, family, no_attributes);
    let response = socket.query(&request, SINGLE_REQUEST)?;

    let id = find_attribute(&response, NFTA_GEN_ID).and_then(|value| value.try_into().ok());
    id.map(u32::from_be_bytes).ok_or_else(|| io::Error::other("missing generation ID in response"))
}
