//! `--force-new-cluster`: turns a surviving manager into the only manager, preserving its node ID
//! and all of its state.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::SystemTime;

use anyhow::{Context, Result, bail, ensure};
use swarm_api::NodeRole;
use swarm_api::id::Id;
use swarm_ca::StoredIdentity;
use swarm_manager::snapshot::recovery::{NewManager, RecoveredState, restore};

use super::{backup_path, report};
use crate::address::{self, interface_addrs};
use crate::state::settings::Settings;
use crate::state::{StateDir, file};

/// Error message returned on a worker.
pub const NOT_A_MANAGER: &str = "this node is a worker: only managers store the cluster state, so \
                                 run this command on a manager";
/// Marker file in the new store directory, created after the store, identity and settings have been
/// written.
const READY_MARKER: &str = "ready";
/// Marker file that prevents a `--force-new-cluster` flag left on the command line from taking
/// effect again.
const DONE_MARKER: &str = "forced-new-cluster";

/// Address overrides specified by the user.
#[derive(Debug, Default, Clone)]
pub struct AddressOverrides {
    pub listen: Option<String>,
    pub advertise: Option<String>,
}

/// Handles `swarmd --force-new-cluster` before the daemon resumes its membership.
pub fn run_at_startup(state: &StateDir, addresses: &AddressOverrides) -> Result<()> {
    let done_marker = state.root().join(DONE_MARKER);
    if done_marker.exists() {
        bail!(
            "this node has already been forced into a new cluster: start swarmd without \
             --force-new-cluster, or remove {} to force a new cluster again",
            done_marker.display()
        );
    }

    run(state, addresses)?;
    Ok(file::write(state.root(), DONE_MARKER, b"")?)
}

/// Converts this node into the only manager. Requires exclusive access to the state directory and
/// performs blocking I/O.
pub fn run(state: &StateDir, addresses: &AddressOverrides) -> Result<()> {
    let Some(stored) = state.identity()? else {
        bail!("this node is not part of a cluster: no existing state to create a new cluster from");
    };
    let StoredIdentity::Unlocked(identity) = stored else {
        bail!(
            "this node is locked: start swarmd, unlock it with 'swarmctl cluster unlock', then run \
             'swarmctl init --force-new-cluster'"
        );
    };
    ensure!(identity.role == NodeRole::Manager && state.raft_dir().is_dir(), NOT_A_MANAGER);

    let settings = state.settings()?.context("node settings are missing")?;
    let settings = with_addresses(settings, addresses)?;

    let data_keys = state.existing_data_keys()?.context("store encryption keys are missing")?;
    let recovered = RecoveredState::from_dir(&state.raft_dir(), &data_keys)?;
    let node_id = identity.node_id.clone();
    ensure!(
        recovered.node_id.as_ref() == Some(&node_id) && recovered.contains_node(Id::new(&node_id)),
        "the local store does not belong to node {node_id}"
    );

    let removed = report::other_managers(&recovered, &node_id);
    tracing::warn!(
        index = recovered.last_index(),
        term = recovered.term,
        committed = recovered.committed_index,
        removed_managers = removed.join(", "),
        "forcing a new cluster with this node as the only manager"
    );

    let manager = NewManager {
        node_id,
        hostname: recovered.hostname(Id::new(&identity.node_id)),
        addr: settings.advertise_addr.clone(),
        // Neither the daemon's flag nor Docker's API can ask, and the store may be an older copy.
        has_consent: false,
        removed_nodes: Vec::new(),
    };

    // `finish_store_swap` ignores the new store until it has the marker, so the old store remains
    // in use if the process dies before the marker is written.
    let staging = state.raft_dir().with_extension("new");
    remove_dir(&staging)?;
    let identity = restore(&recovered, &manager, &staging, &data_keys, SystemTime::now())?;
    state.save_identity(&identity)?;
    state.save_settings(&settings)?;
    file::write(&staging, READY_MARKER, b"")?;
    finish_store_swap(state)
}

/// Replaces the old store with the new store if the new store is complete, keeping the old store as
/// a backup. Also called at startup to finish an interrupted replacement.
pub fn finish_store_swap(state: &StateDir) -> Result<()> {
    let raft = state.raft_dir();
    let staging = raft.with_extension("new");
    if !staging.join(READY_MARKER).exists() {
        return Ok(());
    }

    if raft.exists() {
        let backup = backup_path(&raft, SystemTime::now())?;
        tracing::info!(path = %backup.display(), "moved previous store to a backup directory");
        swarm_disk::rename(&raft, &backup)?;
    }

    swarm_disk::rename(&staging, &raft)?;
    remove_file(&raft.join(READY_MARKER))
}

/// Applies the address overrides to `settings`. If the node listens on its advertised address, both
/// addresses are updated.
fn with_addresses(mut settings: Settings, addresses: &AddressOverrides) -> Result<Settings> {
    let interfaces = interface_addrs();
    let old_advertise: SocketAddr =
        settings.advertise_addr.parse().context("invalid advertise address")?;
    let mut listen: SocketAddr = match &addresses.listen {
        Some(text) => address::parse(text, &interfaces)?,
        None => settings.listen_addr.parse().context("invalid listen address")?,
    };

    if let Some(text) = &addresses.advertise {
        let new_advertise = address::parse_advertised(text, listen.port(), &interfaces)?;
        // The new address may be public, and must then not follow the interface of the old one.
        settings.interfaces.advertise.clear();
        settings.learned_addr = None;

        if listen.ip() == old_advertise.ip() && addresses.listen.is_none() {
            listen.set_ip(new_advertise.ip());
        }
        if settings.data_path_addr == old_advertise.ip().to_string() {
            settings.data_path_addr = new_advertise.ip().to_string();
        }
        settings.advertise_addr = new_advertise.to_string();
    }

    settings.listen_addr = listen.to_string();
    if let Some(text) = &addresses.advertise {
        settings.requested.advertise.clone_from(text);
    }
    if let Some(text) = &addresses.listen {
        settings.requested.listen.clone_from(text);
    }
    settings.join_addrs.clear();
    settings.managers = vec![settings.advertise_addr.clone()];
    Ok(settings)
}

fn remove_dir(path: &Path) -> Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.into()),
        _ => Ok(()),
    }
}

fn remove_file(path: &Path) -> Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.into()),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings() -> Settings {
        Settings {
            listen_addr: "192.0.2.1:2377".into(),
            advertise_addr: "192.0.2.1:2377".into(),
            data_path_addr: "192.0.2.1".into(),
            data_path_port: 4789,
            managers: vec!["192.0.2.1:2377".into(), "192.0.2.2:2377".into()],
            requested: Default::default(),
            ..Settings::default()
        }
    }

    #[test]
    fn new_advertise_address_updates_all_settings() {
        let addresses = AddressOverrides { listen: None, advertise: Some("198.51.100.9".into()) };
        let updated = with_addresses(settings(), &addresses).unwrap();
        assert_eq!(updated.advertise_addr, "198.51.100.9:2377");
        assert_eq!(
            (updated.listen_addr.as_str(), updated.data_path_addr.as_str()),
            ("198.51.100.9:2377", "198.51.100.9")
        );
        assert_eq!(updated.managers, ["198.51.100.9:2377"]);
        let updated = with_addresses(settings(), &AddressOverrides::default()).unwrap();
        assert_eq!(updated.advertise_addr, "192.0.2.1:2377");
        assert_eq!(updated.managers, ["192.0.2.1:2377"]);
    }

    #[test]
    fn fails_if_node_is_not_in_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let error =
            run_at_startup(&StateDir::new(dir.path()), &AddressOverrides::default()).unwrap_err();
        assert!(error.to_string().contains("this node is not part of a cluster"), "{error}");
    }
}
