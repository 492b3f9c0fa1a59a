//! Offline cluster recovery.
//!
//! Implements `swarmd recover` (invoked by `swarmctl cluster recover`) and `--force-new-cluster`,
//! which turns a surviving manager into the only manager. Existing state is renamed as a backup and
//! is never modified.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, bail, ensure};
use swarm_api::cluster::version::MinorVersion;
use swarm_api::id::{Id, IdBuf};
use swarm_api::{Node, id};
use swarm_ca::{CertificateSubject, StoredIdentity};
use swarm_manager::snapshot::recovery::{NewManager, RecoveredState, restore};
use swarm_spec::data_path;

use crate::address::{self, interface_addrs};
use crate::args::{Args, RecoverArgs};
use crate::state::settings::{RequestedAddresses, Settings};
use crate::state::{CLUSTER_DIR, StateDir, version};

pub mod force;
pub mod inspect;
pub mod prompt;
mod report;
mod source;
mod target;

/// Lock file held by the process that uses a state directory.
const LOCK_FILE: &str = "daemon.lock";

/// Timeout for acquiring the lock. A child of a recently killed daemon can hold the lock until it
/// calls `exec`.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3);
/// Delay between attempts to acquire the lock.
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Locks `state_dir` against other daemons and recovery until the returned file is closed. Blocks
/// the calling thread.
pub fn lock_state_dir(state_dir: &Path) -> Result<File> {
    fs::create_dir_all(state_dir)?;
    let path = state_dir.join(LOCK_FILE);
    let file = File::options()
        .create(true)
        .append(true)
        .open(&path)
        .with_context(|| format!("failed to open {}", path.display()))?;

    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(fs::TryLockError::WouldBlock) if Instant::now() < deadline => {
                std::thread::sleep(LOCK_RETRY_DELAY);
            }
            Err(fs::TryLockError::WouldBlock) => {
                bail!("swarmd is already running on {}: stop it first", state_dir.display())
            }
            Err(fs::TryLockError::Error(error)) => {
                return Err(error).with_context(|| format!("failed to lock {}", path.display()));
            }
        }
    }
}

/// Runs `swarmd recover`.
pub fn run(args: &Args, options: &RecoverArgs) -> Result<()> {
    let _lock = lock_state_dir(&args.state_dir)?;
    version::check_readable(&args.state_dir, MinorVersion::of_binary())?;

    let local_state = StateDir::new(&args.state_dir);
    let recovered = source::read(args, &local_state, options)?;
    MinorVersion::of_binary().check_runs_in(recovered.cluster_version())?;

    let settings = recovery_settings(args, &recovered)?;
    let subject = read_subject(&local_state)?;
    let mut manager = new_manager(args, &recovered, subject.as_ref(), &settings);
    for reference in &options.remove_node {
        let node = recovered.view.resolve::<Node>(reference).context("invalid --remove-node")?;
        ensure!(
            node.id != manager.node_id,
            "invalid --remove-node: {reference} is the new manager"
        );
        manager.removed_nodes.push(IdBuf::new(&node.id));
    }

    let now = SystemTime::now();
    let text = report::format_plan(&recovered, &manager, &local_state, options, now);
    io::stdout().write_all(text.as_bytes())?;
    if options.dry_run {
        return Ok(());
    }

    if !options.yes && !prompt::confirm("Recover the cluster on this node, and admit these nodes?")?
    {
        bail!("recovery canceled; no changes were applied");
    }

    let is_same_node = subject.is_some_and(|subject| subject.node_id == manager.node_id);
    install_state(&local_state, &recovered, &manager, &settings, is_same_node, now)?;

    writeln!(
        io::stdout(),
        "\nCluster recovered. Start swarmd on this node; it is now the only manager."
    )?;
    io::stdout().write_all(report::format_volume_steps(&recovered, &manager).as_bytes())?;
    Ok(())
}

/// Opens a snapshot with the recovery key stored on this node or a key provided by the user.
pub fn open_snapshot(
    local_state: &StateDir,
    file: &Path,
    key_file: Option<&Path>,
) -> Result<RecoveredState> {
    source::read_snapshot(local_state, file, key_file)
}

/// Formats a summary of a snapshot as text or JSON.
pub fn format_snapshot(recovered: &RecoveredState, file: &str, json: bool) -> String {
    if json {
        format!("{}\n", report::snapshot_json(recovered, file))
    } else {
        report::format_snapshot_text(recovered, file)
    }
}

/// Reads the subject of the local node certificate. Returns `None` if there is no certificate.
fn read_subject(local_state: &StateDir) -> Result<Option<CertificateSubject>> {
    Ok(local_state.identity()?.map(|stored| match stored {
        StoredIdentity::Locked(subject) => subject,
        StoredIdentity::Unlocked(identity) => CertificateSubject {
            node_id: identity.node_id.clone(),
            role: identity.role,
            cluster_id: identity.cluster_id.clone(),
        },
    }))
}

/// Selects the identity of the recovered manager. Prefers the existing local node, so that its
/// containers keep running, then the node that the state belonged to, and finally a new node.
fn new_manager(
    args: &Args,
    recovered: &RecoveredState,
    subject: Option<&CertificateSubject>,
    settings: &Settings,
) -> NewManager {
    let node_id = if let Some(local) = subject
        && local.cluster_id == recovered.cluster_id()
        && recovered.contains_node(Id::new(&local.node_id))
    {
        local.node_id.clone()
    } else if let Some(owner) = &recovered.node_id
        && recovered.contains_node(Id::new(owner))
    {
        owner.clone()
    } else {
        id::random_id()
    };

    NewManager {
        node_id,
        hostname: args.node_name(),
        addr: settings.advertise_addr.clone(),
        // The plan is applied only after the user has confirmed it.
        has_consent: true,
        removed_nodes: Vec::new(),
    }
}

fn recovery_settings(args: &Args, recovered: &RecoveredState) -> Result<Settings> {
    let interfaces = interface_addrs();
    let listen = address::parse(&args.listen_addr, &interfaces)?;
    let advertise_addr = args.advertise_addr.as_deref().context(
        "--advertise-addr is required: specify the address at which other nodes can reach this \
         node",
    )?;
    let advertise = address::parse_advertised(advertise_addr, listen.port(), &interfaces)?;
    // The daemon replaces an address that the host does not have when it starts.
    let data_path = match &args.data_path_addr {
        Some(text) => address::parse(text, &interfaces)?.ip(),
        None => advertise.ip(),
    };

    let port = u16::try_from(recovered.data_path_port()).ok().filter(|port| *port > 0);
    Ok(Settings {
        listen_addr: listen.to_string(),
        advertise_addr: advertise.to_string(),
        data_path_addr: data_path.to_string(),
        data_path_port: port.unwrap_or(data_path::DEFAULT_PORT),
        managers: vec![advertise.to_string()],
        requested: RequestedAddresses::from_args(args),
        flags: RequestedAddresses::from_args(args),
        ..Settings::default()
    })
}

/// Writes the recovered state to a staging directory, moves the old state to a backup and renames
/// the staging directory into place.
fn install_state(
    local_state: &StateDir,
    recovered: &RecoveredState,
    manager: &NewManager,
    settings: &Settings,
    is_same_node: bool,
    now: SystemTime,
) -> Result<()> {
    let staging = StateDir::from_cluster_dir(cluster_dir_sibling(local_state.root(), "new"));
    // Remove leftovers from an interrupted attempt.
    staging.wipe()?;

    let data_keys = staging.load_or_create_data_keys()?;
    let identity = restore(recovered, manager, &staging.raft_dir(), &data_keys, now)?;
    if is_same_node {
        // Keep the agent state so that local containers keep running.
        copy_tree(&local_state.agent_dir(), &staging.agent_dir())?;
    }

    version::record_cluster_version(&staging, recovered.cluster_version())?;
    staging.save_settings(settings)?;
    staging.save_identity(&identity)?;

    if local_state.root().exists() {
        let backup = backup_path(local_state.root(), now)?;
        swarm_disk::rename(local_state.root(), &backup)?;
        writeln!(io::stdout(), "The previous state was moved to {}.", backup.display())?;
    }
    Ok(swarm_disk::rename(staging.root(), local_state.root())?)
}

/// Returns the path next to `path` that is named like the cluster directory, plus `suffix`.
fn cluster_dir_sibling(path: &Path, suffix: &str) -> PathBuf {
    path.with_file_name(format!("{CLUSTER_DIR}.{suffix}"))
}

/// Returns a timestamped backup path next to `path`. Fails if the backup path already exists.
fn backup_path(path: &Path, now: SystemTime) -> Result<PathBuf> {
    let seconds = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    let name = path.file_name().context("path has no directory name")?.to_string_lossy();

    let path = path.with_file_name(format!("{name}.before-{seconds}"));
    ensure!(!path.exists(), "{} already exists: try again", path.display());
    Ok(path)
}

/// Recursively copies regular files and directories. Succeeds without copying if `from` does not
/// exist.
fn copy_tree(from: &Path, to: &Path) -> Result<()> {
    if !from.exists() {
        return Ok(());
    }

    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from).with_context(|| format!("failed to read {}", from.display()))? {
        let entry = entry?;
        let kind = entry.file_type()?;
        let target = to.join(entry.file_name());
        if kind.is_dir() {
            copy_tree(&entry.path(), &target)?;
        } else if kind.is_file() {
            fs::copy(entry.path(), &target)
                .with_context(|| format!("failed to copy {}", entry.path().display()))?;
        }
    }
    Ok(())
}
