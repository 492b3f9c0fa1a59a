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
use nix::sys::socket::SockProtocol;
use parking_lot::Mutex;
use tokio::task::spawn_blocking;

use super::batch::Batch;
use super::inventory::Inventory;
use super::uapi::{NFTA_GEN_ID, NFTA_TABLE_NAME, nftables_message_type};
use crate::error::{Context, Result};
use crate::kernel::netns::NetNs;
use crate::netlink::message::{Buffer, SINGLE_REQUEST, Socket, find_attribute, no_attributes};

const GET_GENERATION: u16 = nftables_message_type(libc::NFT_MSG_GETGEN);
const GET_TABLE: u16 = nftables_message_type(libc::NFT_MSG_GETTABLE);
/// Generation of a namespace in which no transaction has been committed.
const INITIAL_GENERATION: u32 = 1;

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
        self.run(|socket, _| batch.commit(socket).map(|()| 1), operation).await
    }

    /// Like [`Nftables::commit`], for a `batch` that replaces the table.
    ///
    /// A transaction is not atomic for a packet that is being filtered: it can pass the new base
    /// chain before the commit and the old one afterwards, and both are empty at those times. So
    /// `filters`, a transaction on the temporary table, is in force during the replacement. If the
    /// daemon is killed in between, the next one deletes that table with its first replacement.
    pub async fn replace(
        &mut self,
        batch: Batch,
        filters: Batch,
        operation: impl Fn() -> String,
    ) -> Result<()> {
        let transactions = move |socket: &Socket, generation: u32| {
            if generation == INITIAL_GENERATION {
                return batch.commit(socket).map(|()| 1);
            }

            let mut cleanup = Batch::for_temporary_table();
            cleanup.delete_table();
            cleanup.with_ipv6_table(Batch::delete_table);

            filters.commit(socket)?;
            let replaced = batch.commit(socket);
            replaced.and(cleanup.commit(socket)).map(|()| 3)
        };
        self.run(transactions, operation).await
    }

    /// Calls `transactions` with the current generation. It returns how many it has committed.
    async fn run(
        &mut self,
        transactions: impl FnOnce(&Socket, u32) -> io::Result<u32> + Send + 'static,
        operation: impl Fn() -> String,
    ) -> Result<()> {
        self.committed = None;
        let socket = Arc::clone(&self.socket);

        let task = spawn_blocking(move || {
            let socket = socket.lock();
            let before = read_generation(&socket)?;
            let count = transactions(&socket, before)?;
            let after = read_generation(&socket)?;
            // If the generation advanced further, another process committed a transaction
            // concurrently, and may have modified the table.
            if after != before.wrapping_add(count) {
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

/// Returns whether the calling thread's namespace has an IPv4 table with this name.
pub(crate) fn table_exists(name: &str) -> Result<bool> {
    let mut request = Buffer::default();
    let family = libc::NFPROTO_IPV4 as u8;
    request.netfilter_message(GET_TABLE, NLM_F_ACK, SINGLE_REQUEST, family, |body| {
        body.string(NFTA_TABLE_NAME, name);
    });

    let socket = Socket::open_in_current_ns(SockProtocol::NetlinkNetFilter)
        .context(|| "open netfilter socket".to_owned())?;
    match socket.query(&request, SINGLE_REQUEST) {
        Err(error) if error.raw_os_error() == Some(libc::ENOENT) => Ok(false),
        result => result.map(|_| true).context(|| format!("look up nftables table {name}")),
    }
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
