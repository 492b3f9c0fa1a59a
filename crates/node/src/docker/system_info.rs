//! Static system information reported to Docker clients.

use std::io;
use std::path::Path;

use anyhow::{Context, Result};
use nix::sys::statfs::{self, statfs};
use swarm_agent::{LocalState, NodeInfo};
use swarm_docker_api::{NodeAssignments, SupportCollector, SystemInfo};

use crate::host::Host;

/// File in the state directory that stores the daemon ID.
const ID_FILE: &str = "engine-id";
/// File that identifies the host's distribution. See os-release(5).
const OS_RELEASE: &str = "/etc/os-release";

/// Collects the system information. Generates the daemon ID on first start.
pub async fn collect(host: &Host, collect_support: SupportCollector) -> Result<SystemInfo> {
    let root = host.args.state_dir.clone();
    let loading = tokio::task::spawn_blocking(move || {
        let release = std::fs::read_to_string(OS_RELEASE).unwrap_or_default();
        // The ID is only informative, so a full disk or a damaged file must not stop the daemon.
        let id = load_or_create_id(&root.join(ID_FILE)).unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to read or write {ID_FILE}; using a temporary ID");
            format_uuid(rand::random())
        });
        (id, parse_distribution(&release), filesystem_type(&root))
    });
    let (id, distribution, filesystem) = loading.await?;
    let kernel = nix::sys::utsname::uname().context("failed to get kernel release")?;

    let args = &host.args;
    let node_info = NodeInfo::new(
        args.hostname.clone(),
        String::new(),
        String::new(),
        host.config.labels(),
        host.generic_resources.clone(),
    )
    .with_plugins(host.engine.plugins().clone());

    let audit = host.audit.clone();
    let local_state = host.local_state.subscribe();
    let read_only_sockets = args
        .docker_api_socket
        .iter()
        .filter(|arg| arg.access == swarm_docker_api::Access::ReadOnly);

    Ok(SystemInfo {
        id,
        version: swarm_api::cluster::version::binary().into(),
        log_driver: args.log_driver.clone(),
        is_experimental: args.experimental,
        kernel: kernel.release().to_string_lossy().into_owned(),
        distribution,
        state_dir: args.state_dir.clone(),
        docker_socket: super::sockets::task_sockets(args).host,
        read_only_sockets: read_only_sockets.map(|socket| socket.path.clone()).collect(),
        filesystem,
        describe_node: Box::new(move || node_info.describe()),
        assignments: Box::new(move || node_assignments(local_state.borrow().as_ref())),
        collect_support,
        references: host.cluster_references(),
        record_audit: Box::new(move |event| audit.record(event)),
    })
}

fn node_assignments(local_state: Option<&LocalState>) -> NodeAssignments {
    let Some(local_state) = local_state else { return NodeAssignments::default() };
    NodeAssignments { tasks: local_state.tasks(), networks: local_state.networks() }
}

/// Reads the ID from `file`, generating and saving one if necessary.
fn load_or_create_id(file: &Path) -> io::Result<String> {
    match std::fs::read_to_string(file) {
        Ok(id) if !id.trim().is_empty() => return Ok(id.trim().to_owned()),
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }

    let id = format_uuid(rand::random());
    swarm_disk::write_atomic(file, 0o600, id.as_bytes())?;
    Ok(id)
}

/// Formats random bits as a UUID.
fn format_uuid(bits: u128) -> String {
    // Set the version to 4 and the variant to 0b10 (RFC 9562, section 5.4).
    let bits = (bits & !(0xf << 76)) | (0x4 << 76);
    let bits = (bits & !(0x3 << 62)) | (0x2 << 62);

    let digits = format!("{bits:032x}");
    let parts = [&digits[..8], &digits[8..12], &digits[12..16], &digits[16..20], &digits[20..]];
    parts.join("-")
}

/// Parses the display name and version of the distribution from the contents of `os-release`.
fn parse_distribution(release: &str) -> [String; 2] {
    [release_value(release, "PRETTY_NAME"), release_value(release, "VERSION_ID")]
}

/// Returns the unquoted value of `key` in `os-release`, or an empty string if it is not set.
fn release_value(release: &str, key: &str) -> String {
    let value = release.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
    value.unwrap_or_default().trim_matches(['"', '\'']).to_owned()
}

/// Returns the filesystem type of `dir`, using Docker's names.
fn filesystem_type(dir: &Path) -> String {
    let name = match statfs(dir).map(|stat| stat.filesystem_type()) {
        Ok(statfs::EXT4_SUPER_MAGIC) => "extfs",
        Ok(statfs::XFS_SUPER_MAGIC) => "xfs",
        Ok(statfs::BTRFS_SUPER_MAGIC) => "btrfs",
        Ok(statfs::TMPFS_MAGIC) => "tmpfs",
        Ok(statfs::OVERLAYFS_SUPER_MAGIC) => "overlayfs",
        _ => "<unknown>",
    };
    name.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn daemon_id_is_persistent() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join(ID_FILE);
        let first = load_or_create_id(&file).unwrap();
        assert_eq!(load_or_create_id(&file).unwrap(), first);
        assert_eq!(format_uuid(u128::MAX), "ffffffff-ffff-4fff-bfff-ffffffffffff");
        assert_eq!(format_uuid(0), "00000000-0000-4000-8000-000000000000");
    }

    #[test]
    fn parses_quoted_and_unquoted_os_release() {
        let text = "PRETTY_NAME=\"Debian GNU/Linux 12 (bookworm)\"\nVERSION_ID=\"12\"\nID=debian\n";
        assert_eq!(parse_distribution(text), ["Debian GNU/Linux 12 (bookworm)", "12"]);
        assert_eq!(parse_distribution("VERSION_ID=9"), ["", "9"]);
    }
}
