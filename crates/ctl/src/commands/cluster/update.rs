//! `swarmctl cluster update`: updates the cluster configuration. `init` accepts the same options.

use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::{Args, ValueEnum};
use swarm_api::container::{docker_socket, userns};
use swarm_api::network::floating_address;
use swarm_api::text::duration;
use swarm_api::{AutoSnapshots, ClusterSpec, DockerSocket, PlacementStrategy, Userns};

use super::edit::update_cluster;
use super::http_flags::HttpFlags;
use super::log_flags::LogFlags;
use super::remote_flags::RemoteAccessFlags;
use super::unlock_key;
use crate::client::Client;
use crate::error::reject_unsupported;
use crate::output;

/// Allowed validity period of node certificates. Shorter periods would cause constant renewals;
/// longer periods could outlast the root CA.
const CERT_EXPIRY_RANGE: RangeInclusive<Duration> =
    Duration::from_secs(3600)..=Duration::from_secs(10 * 365 * 24 * 3600);

/// Manager default for the automatic snapshot interval. Used if only `--auto-snapshot-keep` is
/// specified.
const DEFAULT_AUTO_SNAPSHOT_INTERVAL: Duration = Duration::from_secs(6 * 3600);
/// Manager default for the number of automatic snapshots. Used if only `--auto-snapshot-interval`
/// is specified.
const DEFAULT_AUTO_SNAPSHOT_KEEP: u32 = 8;

/// Strategy for choosing among eligible nodes.
#[derive(ValueEnum, Clone, Copy, Debug)]
enum Strategy {
    Spread,
    Binpack,
}

// Cluster configuration options.
#[derive(Args, Debug, Default)]
pub struct SpecFlags {
    /// Number of tasks to retain per replica, including the current task (default: 5)
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    task_history_limit: Option<i64>,
    /// Dispatcher heartbeat period (default: 1s)
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::text::duration::parse)]
    dispatcher_heartbeat: Option<Duration>,
    /// Lifetime of node certificates (default: 2160h)
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::text::duration::parse)]
    cert_expiry: Option<Duration>,
    /// Target number of reachable managers; failed managers are replaced by nodes labeled
    /// swarm.spare-manager=true (0 to disable)
    #[arg(long, value_name = "N")]
    spare_managers: Option<u64>,
    /// Time before an unreachable manager is replaced (default: 10m)
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::text::duration::parse)]
    spare_after: Option<Duration>,
    /// Placement strategy for tasks that reserve CPU or memory: "spread" selects the node with the
    /// fewest tasks, "binpack" the fullest node with enough capacity (default: spread)
    #[arg(long, value_enum, value_name = "STRATEGY")]
    placement_strategy: Option<Strategy>,
    /// Allow pending tasks to preempt tasks of services with a lower --priority (default: false)
    #[arg(
        long,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        value_name = "true|false"
    )]
    preemption: Option<bool>,
    /// Gradually move tasks when the load across nodes is uneven (default: false)
    #[arg(
        long,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        value_name = "true|false"
    )]
    auto_rebalance: Option<bool>,
    /// Encrypt small packets in the kernel, which makes requests on encrypted networks faster. If
    /// false, all packets take the WireGuard tunnel (default: true)
    #[arg(
        long,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        value_name = "true|false"
    )]
    inline_encryption: Option<bool>,
    /// User namespace mode for containers without --userns ("host", "private", "auto") (default:
    /// auto)
    #[arg(long, value_name = "MODE", value_parser = userns::parse)]
    default_userns: Option<Userns>,
    /// API access for containers that mount /var/run/docker.sock without --docker-socket ("full",
    /// "read-only", "off") (default: full)
    #[arg(long, value_name = "ACCESS", value_parser = docker_socket::parse)]
    default_docker_socket: Option<DockerSocket>,
    /// Allow services to use --privileged, --device, --pid host and --ipc host (default: true)
    #[arg(
        long,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        value_name = "true|false"
    )]
    allow_privileged: Option<bool>,
    /// Raft snapshot interval, in log entries (default: 10000)
    #[arg(long, value_name = "N")]
    snapshot_interval: Option<u64>,
    /// Keep restarted managers locked until the unlock key is entered
    #[arg(
        long,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        value_name = "true|false"
    )]
    autolock: Option<bool>,
    /// Interval between automatic snapshots in each manager's state directory (0 to disable,
    /// default: 6h)
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::text::duration::parse)]
    auto_snapshot_interval: Option<Duration>,
    /// Number of automatic snapshots to retain (default: 8)
    #[arg(long, value_name = "N")]
    auto_snapshot_keep: Option<u32>,
    /// Unused IP addresses in the subnet of the nodes, each of which is kept on one healthy node
    /// ("none" to remove them)
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    floating_address: Vec<String>,
    #[command(flatten)]
    logs: LogFlags,
    #[command(flatten)]
    pub(super) http: HttpFlags,
    #[command(flatten)]
    remote: RemoteAccessFlags,
    #[arg(long, hide = true)]
    max_snapshots: Option<u64>,
    #[arg(long, hide = true)]
    external_ca: Vec<String>,
}

impl SpecFlags {
    /// Rejects out-of-range values and unsupported options.
    pub fn validate(&self) -> Result<()> {
        reject_unsupported("--max-snapshots", self.max_snapshots.is_some())?;
        reject_unsupported("--external-ca", !self.external_ca.is_empty())?;

        if self.default_userns == Some(Userns::Default) {
            bail!("invalid --default-userns \"default\": expected host, private or auto");
        }
        if self.default_docker_socket == Some(DockerSocket::Default) {
            bail!("invalid --default-docker-socket \"default\": expected full, read-only or off");
        }

        for address in self.floating_addresses().unwrap_or_default() {
            floating_address::parse(address)?;
        }

        self.logs.validate()?;
        self.http.validate(false)?;
        if let Some(expiry) = self.cert_expiry {
            validate_cert_expiry(expiry)?;
        }
        Ok(())
    }

    /// Returns the new list of floating addresses, or `None` if it is unchanged.
    fn floating_addresses(&self) -> Option<&[String]> {
        match self.floating_address.as_slice() {
            [] => None,
            [only] if only == "none" => Some(&[]),
            addresses => Some(addresses),
        }
    }

    /// Returns options that change only the certificate validity period.
    pub fn from_cert_expiry(expiry: Duration) -> Self {
        Self { cert_expiry: Some(expiry), ..Self::default() }
    }

    /// Returns whether any option is set.
    pub fn has_changes(&self) -> bool {
        self.task_history_limit.is_some()
            || self.dispatcher_heartbeat.is_some()
            || self.cert_expiry.is_some()
            || self.autolock.is_some()
            || self.snapshot_interval.is_some()
            || self.auto_snapshot_interval.is_some()
            || self.auto_snapshot_keep.is_some()
            || self.spare_managers.is_some()
            || self.spare_after.is_some()
            || self.placement_strategy.is_some()
            || self.preemption.is_some()
            || self.auto_rebalance.is_some()
            || self.inline_encryption.is_some()
            || self.default_userns.is_some()
            || self.default_docker_socket.is_some()
            || self.allow_privileged.is_some()
            || self.floating_addresses().is_some()
            || self.logs.has_changes()
            || self.http.has_changes()
            || self.remote.has_changes()
    }

    fn apply_to_spec(&self, spec: &mut ClusterSpec) {
        self.logs.apply(spec);
        self.http.apply(spec);
        self.remote.apply(spec);

        if let Some(addresses) = self.floating_addresses() {
            spec.floating_addresses = addresses.to_vec();
        }
        if let Some(limit) = self.task_history_limit {
            spec.task_history_limit = limit;
        }
        if let Some(period) = self.dispatcher_heartbeat {
            spec.heartbeat_period = Some(swarm_api::time::to_proto(period));
        }
        if let Some(expiry) = self.cert_expiry {
            spec.node_cert_expiry = Some(swarm_api::time::to_proto(expiry));
        }
        if self.autolock == Some(false) {
            spec.autolock = false;
        }
        if let Some(entries) = self.snapshot_interval {
            spec.snapshot_interval = entries;
        }
        if let Some(managers) = self.spare_managers {
            spec.target_manager_count = managers;
        }
        if let Some(after) = self.spare_after {
            spec.manager_replace_after = Some(swarm_api::time::to_proto(after));
        }
        if let Some(strategy) = self.placement_strategy {
            spec.set_placement_strategy(match strategy {
                Strategy::Spread => PlacementStrategy::Spread,
                Strategy::Binpack => PlacementStrategy::Binpack,
            });
        }
        if let Some(preemption) = self.preemption {
            spec.preemption = preemption;
        }
        if let Some(rebalance) = self.auto_rebalance {
            spec.auto_rebalance = rebalance;
        }
        spec.inline_encryption = self.inline_encryption.or(spec.inline_encryption);
        if let Some(userns) = self.default_userns {
            spec.set_default_userns(userns);
        }
        if let Some(allowed) = self.allow_privileged {
            spec.forbid_host_access = !allowed;
        }
        if let Some(access) = self.default_docker_socket {
            spec.set_default_docker_socket(access);
        }

        if self.auto_snapshot_interval.is_none() && self.auto_snapshot_keep.is_none() {
            return;
        }
        let settings = spec.auto_snapshots.get_or_insert_with(|| AutoSnapshots {
            interval: Some(swarm_api::time::to_proto(DEFAULT_AUTO_SNAPSHOT_INTERVAL)),
            keep: DEFAULT_AUTO_SNAPSHOT_KEEP,
        });
        if let Some(interval) = self.auto_snapshot_interval {
            settings.interval = Some(swarm_api::time::to_proto(interval));
        }
        if let Some(keep) = self.auto_snapshot_keep {
            settings.keep = keep;
        }
    }

    /// Updates the cluster spec, except that it does not [enable autolock](Self::apply_autolock).
    pub async fn apply_to_cluster(&self, client: &Client) -> Result<()> {
        if !self.has_changes() {
            return Ok(());
        }

        let result = update_cluster(client, |request| {
            self.apply_to_spec(request.spec.get_or_insert_default());
        })
        .await;

        // An error can say that the update is stored, which does not include autolock.
        if self.autolock == Some(true) {
            result.context("--autolock was not applied")?;
        } else {
            result?;
        }
        Ok(())
    }

    /// Enables autolock if requested. This is a separate step, so that no key is printed if the
    /// manager rejects the other options.
    pub async fn apply_autolock(&self, client: &Client) -> Result<()> {
        if self.autolock == Some(true) {
            unlock_key::enable_autolock(client).await?;
        }
        Ok(())
    }
}

/// Fails if the certificate validity period is out of range.
pub fn validate_cert_expiry(expiry: Duration) -> Result<()> {
    if CERT_EXPIRY_RANGE.contains(&expiry) {
        return Ok(());
    }
    bail!(
        "--cert-expiry {}: minimum certificate expiry time is: {}, maximum: {}",
        duration::format(expiry),
        duration::format(*CERT_EXPIRY_RANGE.start()),
        duration::format(*CERT_EXPIRY_RANGE.end())
    )
}

#[derive(Args, Debug)]
pub struct UpdateFlags {
    #[command(flatten)]
    spec: SpecFlags,
    /// Re-encrypt each manager's store with a new data key, without a restart
    #[arg(long)]
    rotate_data_keys: bool,
}

impl UpdateFlags {
    /// Updates the cluster configuration.
    pub async fn run(self, client: &Client) -> Result<()> {
        self.spec.validate()?;
        if !self.spec.has_changes() && !self.rotate_data_keys {
            bail!(
                "no changes specified: \
                 at least one flag is required (see 'swarmctl cluster update --help')"
            );
        }

        self.spec.apply_to_cluster(client).await?;
        self.spec.apply_autolock(client).await?;
        if self.rotate_data_keys {
            update_cluster(client, |request| request.rotate_data_key = true).await?;
        }

        Ok(output::line("Swarm updated.")?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn updates_only_specified_settings() {
        let flags = SpecFlags { task_history_limit: Some(2), ..SpecFlags::default() };
        let mut spec = ClusterSpec { snapshot_interval: 7, ..ClusterSpec::default() };
        flags.apply_to_spec(&mut spec);
        assert_eq!((spec.task_history_limit, spec.snapshot_interval), (2, 7));
    }

    #[test]
    fn auto_snapshot_keep_preserves_default_interval() {
        let flags = SpecFlags { auto_snapshot_keep: Some(3), ..SpecFlags::default() };
        let mut spec = ClusterSpec::default();
        flags.apply_to_spec(&mut spec);
        let settings = spec.auto_snapshots.unwrap();
        assert_eq!((settings.keep, settings.interval.unwrap().seconds), (3, 6 * 3600));
    }

    #[test]
    fn rejects_unsupported_and_out_of_range_settings() {
        let flags = SpecFlags { max_snapshots: Some(9), ..SpecFlags::default() };
        assert!(flags.validate().unwrap_err().to_string().starts_with("--max-snapshots is not"));
        let short = SpecFlags { cert_expiry: Some(Duration::from_secs(9)), ..SpecFlags::default() };
        assert!(
            short.validate().unwrap_err().to_string().contains("time is: 1h0m0s, maximum: 876")
        );
    }
}
