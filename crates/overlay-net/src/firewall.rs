//! Lets container traffic through the host's firewall, and reports the traffic that it still
//! blocks.
//!
//! A packet must pass every base chain on a hook, so accepting it in this crate's table does not
//! override another table. The accept rules are therefore added to the tables that drop forwarded
//! packets. See `docs/design/networking.md`.
//!
//! - `plan`, `outbound`: decide what to change; `report`: finds blocked traffic. All are pure.
//! - `input`, `unreadable`: apply the firewall's input rules to published ports.
//! - `nftables`, `program`: make the changes through netlink or the firewall's own program.

mod input;
mod nftables;
mod outbound;
mod plan;
mod program;
mod report;
mod unreadable;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

pub use self::input::ClosedPorts;
pub(crate) use self::input::InputRules;
pub(crate) use self::plan::Forwarding;
use self::plan::{Action, Edit};
pub use self::report::{FirewallBlock, OutputBlock};
pub(crate) use self::report::{Listener, blocks, output_block};
use crate::change::{Changes, ObjectKind};
use crate::error::{Context, Result};
use crate::kernel::netns::NetNs;
use crate::netfilter::filter::{self, Backend, Table};
use crate::netfilter::nftables::read_generation;
use crate::netlink::message::Socket;

/// Chain with the accept rules.
const FORWARD_CHAIN: &str = "SWARMD-FORWARD";
/// Chain that accepts the new outbound connections that none of the firewall's rules has matched.
const OUTBOUND_CHAIN: &str = "SWARMD-OUTBOUND";
/// Chain for the administrator's rules. It is evaluated before the accept rules and is never
/// modified.
const USER_CHAIN: &str = "SWARMD-USER";
/// Docker's chain that drops packets to its bridges. Before version 28, Docker applies it only to
/// its own containers, and relies on the drop policy for all other senders.
const DOCKER_ISOLATION_CHAIN: &str = "DOCKER-ISOLATION-STAGE-2";
/// Name of firewalld's table, and prefix of the tables that it uses while reloading or in panic
/// mode.
const FIREWALLD_TABLE: &str = "firewalld";
/// The firewalld zone of the uplinks.
const FIREWALLD_ZONE: &str = "swarmd";
/// Delay before a change that failed or had no effect is attempted again.
const RETRY_DELAY: Duration = Duration::from_secs(30);

/// The host's firewall and its most recently read rules.
#[derive(Debug)]
pub(crate) struct HostFirewall {
    ns: NetNs,
    socket: Arc<Mutex<Socket>>,
    /// Whether accept rules may be added.
    is_managed: bool,
    /// Whether containers may connect outward although the firewall denies that by default.
    pub keeps_outbound: bool,
    /// File that exists while the uplinks are in a firewalld zone that this crate added them to.
    zone_marker: PathBuf,
    /// Whether the node has had a network since the daemon started.
    was_needed: bool,
    /// The nftables ruleset generation of `nftables_tables`.
    generation: Option<u32>,
    nftables_tables: Vec<Table>,
    legacy_table: Option<Table>,
    /// The copy of the tables' input chains. Empty unless `is_managed` is set.
    input_rules: Arc<InputRules>,
    /// The inputs of the last plan, or `None` if the tables have changed since.
    planned_for: Option<Forwarding>,
    /// Changes that are still necessary after they were attempted, and the time of that attempt.
    unresolved: Option<(Vec<Action>, Instant)>,
}

impl HostFirewall {
    /// Opens the firewall of `ns` without reading it. Rules are added only if `is_managed` is set.
    pub async fn open(ns: &NetNs, is_managed: bool, zone_marker: PathBuf) -> Result<Self> {
        Ok(Self {
            ns: ns.clone(),
            socket: Arc::new(Mutex::new(Socket::open_netfilter(ns).await?)),
            is_managed,
            keeps_outbound: false,
            zone_marker,
            was_needed: false,
            generation: None,
            nftables_tables: Vec::new(),
            legacy_table: None,
            input_rules: Arc::default(),
            planned_for: None,
            unresolved: None,
        })
    }

    /// Returns the tables as of the last [`HostFirewall::reconcile`].
    pub fn tables(&self) -> impl Iterator<Item = &Table> {
        self.nftables_tables.iter().chain(&self.legacy_table)
    }

    /// Returns whether a table drops the host's outbound IPv4 connections by default. Many hosts drop
    /// all of IPv6 only to disable it.
    pub fn denies_outbound(&self) -> bool {
        self.tables().any(|table| table.backend != Backend::Ip6 && outbound::is_denied(table))
    }

    /// Returns the rules for published ports as of the last [`HostFirewall::refresh`].
    pub fn input_rules(&self) -> &Arc<InputRules> {
        &self.input_rules
    }

    /// Returns the ports that [`HostFirewall::input_rules`] close to external clients.
    pub fn closed_ports(&self, forwarding: &Forwarding) -> Vec<ClosedPorts> {
        if self.input_rules.is_empty() {
            return Vec::new();
        }
        let external = forwarding.external.as_ref();
        self.tables().flat_map(|table| input::closed_ports(table, external)).collect()
    }

    /// Adds, repairs or removes the accept rules. A change that fails is logged, and [`blocks`]
    /// reports its effect.
    pub async fn reconcile(&mut self, forwarding: &Forwarding) -> Result<Changes> {
        let mut changes = Changes::default();
        self.was_needed |= forwarding.is_needed;
        self.refresh().await?;
        let is_settled = self.planned_for.as_ref() == Some(forwarding) && self.unresolved.is_none();
        if is_settled {
            return Ok(changes);
        }

        // If the same actions were attempted recently without success, do not run them again yet.
        let actions = self.plan(forwarding).await;
        if let Some((unresolved, attempted_at)) = &self.unresolved
            && *unresolved == actions
            && attempted_at.elapsed() < RETRY_DELAY
        {
            return Ok(changes);
        }
        self.unresolved = None;

        if !actions.is_empty() {
            for action in &actions {
                match self.execute(action).await {
                    Ok(()) if action.is_removal() => {}
                    Ok(()) => changes.record(ObjectKind::Firewall, action.table()),
                    Err(error) => tracing::warn!(%error, "failed to update the host firewall"),
                }
            }

            // Plan again to find the actions that failed or had no effect.
            self.refresh().await?;
            let remaining = self.plan(forwarding).await;
            if !remaining.is_empty() {
                self.unresolved = Some((remaining, Instant::now()));
            }
        }

        self.planned_for = Some(forwarding.clone());
        Ok(changes)
    }

    /// Returns the actions that install the accept rules if they are needed, or remove them
    /// otherwise.
    async fn plan(&self, forwarding: &Forwarding) -> Vec<Action> {
        if self.is_managed && forwarding.is_needed {
            let allow = |table: &Table| plan::allow(table, forwarding, self.keeps_outbound);
            return self.tables().filter_map(allow).collect();
        }

        // The uplinks must leave the firewalld zone if they were added to it. The marker records
        // that, but a reboot deletes the marker whereas firewalld keeps its permanent zone, so
        // firewalld's rules are checked too. A daemon that has just started skips that check until
        // it has had a network: otherwise it would delete the zone just before its networks return.
        let has_marker = tokio::fs::try_exists(&self.zone_marker).await.unwrap_or(false);
        let is_starting = self.is_managed && !self.was_needed;
        let is_in_zone = has_marker || (!is_starting && self.tables().any(plan::uses_own_zone));
        self.tables().filter_map(|table| plan::remove(table, is_in_zone)).collect()
    }

    async fn execute(&self, action: &Action) -> Result<()> {
        let marker = &self.zone_marker;
        match action {
            Action::Edit(edit) => self.edit(edit).await,
            Action::JoinZone => {
                program::trust_uplinks(&self.ns).await?;
                tokio::fs::write(marker, "")
                    .await
                    .context(|| format!("update {}", marker.display()))?;
                program::create_zone(&self.ns).await
            }
            Action::LeaveZone => {
                // Remove the marker first. If the administrator has already changed the zones, the
                // commands fail, and a remaining marker would make them run again and again. The
                // marker does not exist if the zone predates the last boot.
                let _ = tokio::fs::remove_file(marker).await;
                program::leave_zones(&self.ns).await
            }
        }
    }

    async fn edit(&self, edit: &Edit) -> Result<()> {
        // Only the legacy backend has no nftables family.
        let Some((family, _)) = edit.backend.family() else {
            return program::edit_legacy_table(&self.ns, edit).await;
        };

        let socket = Arc::clone(&self.socket);
        let batch = nftables::batch(family, edit);
        let result = tokio::task::spawn_blocking(move || batch.commit(&socket.lock())).await?;
        result.context(|| format!("update nftables table {}", edit.table))
    }

    /// Reads the tables. The nftables rules are read only if the ruleset generation has changed.
    pub async fn refresh(&mut self) -> Result<()> {
        let socket = Arc::clone(&self.socket);
        let known_generation = self.generation;
        let read = move || -> std::io::Result<_> {
            let socket = socket.lock();
            // Read the generation before the tables. If another process commits a transaction while
            // the tables are read, the next call then sees a newer generation and reads them again.
            let generation = read_generation(&socket)?;
            let tables = if known_generation == Some(generation) {
                None
            } else {
                Some(filter::nftables::read_tables(&socket, USER_CHAIN)?)
            };
            Ok((generation, tables, filter::legacy::read_table()?))
        };
        let (generation, tables, legacy_table) =
            self.ns.run(read).await?.context(|| "read host firewall rules".to_owned())?;

        let has_changed = tables.is_some() || legacy_table != self.legacy_table;
        if let Some(tables) = tables {
            self.nftables_tables = tables;
        }
        self.generation = Some(generation);
        self.legacy_table = legacy_table;

        if has_changed {
            self.planned_for = None;
        }
        if has_changed && self.is_managed {
            self.input_rules = Arc::new(InputRules::copy(self.tables()));
        }
        Ok(())
    }
}
