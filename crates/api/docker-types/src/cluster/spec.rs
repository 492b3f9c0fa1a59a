//! Cluster settings JSON. The Docker CLI sends the full spec, while other clients send only the
//! changed fields, so omitted or zero values are left unchanged.

use swarm_api as api;
use swarm_api::service::defaults;

use crate::spec::task::LogDriver;
use crate::wire::decode::Result;
use crate::wire::value::{Nanos, Sensitive, Unsupported, ZeroIsUnset};
use crate::wire::{Mirror, StringMap, objects};

/// Docker's default election timeout, in ticks. As in Docker, the ticks of the cluster spec are
/// stored but have no effect.
const ELECTION_TICK: u64 = 10;
/// Docker's default heartbeat tick. See [`ELECTION_TICK`].
const HEARTBEAT_TICK: u64 = 1;

objects! {
    /// The settings of a cluster, or changes to them.
    pub struct ClusterSpec {
        name: String,
        labels: Option<StringMap>,
        orchestration: Orchestration,
        raft: Raft,
        dispatcher: Dispatcher,
        ca_config: CaConfig as "CAConfig",
        task_defaults: TaskDefaults,
        encryption_config: EncryptionConfig,
    }

    /// The orchestrator settings.
    pub struct Orchestration {
        task_history_retention_limit: Option<i64>,
    }

    /// The Raft settings.
    pub struct Raft {
        snapshot_interval: u64 [omitempty],
        keep_old_snapshots: Option<u64>,
        log_entries_for_slow_followers: u64,
        election_tick: u64,
        heartbeat_tick: u64,
    }

    /// The dispatcher settings.
    pub struct Dispatcher {
        heartbeat_period: ZeroIsUnset<Nanos> [omitempty],
    }

    /// The certificate authority settings.
    pub struct CaConfig {
        node_cert_expiry: ZeroIsUnset<Nanos> [omitempty],
        force_rotate: Option<u64> [omitempty],
        /// PEM certificate of a new root CA. If it and the key are empty, the managers generate
        /// them.
        signing_cert: String as "SigningCACert" [omitempty],
        signing_key: Sensitive as "SigningCAKey" [omitempty],
        external_cas: Unsupported as "ExternalCAs" [omitempty],
    }

    /// The defaults for new tasks.
    pub struct TaskDefaults {
        log_driver: Option<LogDriver> [omitempty],
    }

    /// The settings for encryption at rest.
    pub struct EncryptionConfig {
        auto_lock_managers: Option<bool>,
    }
}

impl ClusterSpec {
    /// Converts the settings that Docker has.
    pub fn new(spec: &api::ClusterSpec) -> Self {
        let api::Annotations { name, labels } = spec.annotations.clone().unwrap_or_default();
        let reported = spec.reported_raft.unwrap_or_default();
        let task_history_retention_limit = Some(spec.task_history_limit);

        Self {
            name,
            labels: Some(labels),
            orchestration: Orchestration { task_history_retention_limit },
            raft: Raft {
                snapshot_interval: spec.snapshot_interval,
                keep_old_snapshots: Some(reported.keep_old_snapshots),
                log_entries_for_slow_followers: non_zero(spec.log_entries_for_slow_followers)
                    .unwrap_or(defaults::LOG_ENTRIES_FOR_SLOW_FOLLOWERS),
                election_tick: non_zero(reported.election_tick).unwrap_or(ELECTION_TICK),
                heartbeat_tick: non_zero(reported.heartbeat_tick).unwrap_or(HEARTBEAT_TICK),
            },
            dispatcher: Dispatcher { heartbeat_period: Mirror::from_api(&spec.heartbeat_period) },
            ca_config: CaConfig {
                node_cert_expiry: Mirror::from_api(&spec.node_cert_expiry),
                force_rotate: non_zero(spec.force_rotate),
                ..CaConfig::default()
            },
            task_defaults: TaskDefaults { log_driver: Mirror::from_api(&spec.default_log_driver) },
            encryption_config: EncryptionConfig { auto_lock_managers: Some(spec.autolock) },
        }
    }

    /// Returns whether the certificate or key of a root CA is provided.
    pub fn has_signing_ca(&self) -> bool {
        !self.ca_config.signing_cert.is_empty() || !self.ca_config.signing_key.0.is_empty()
    }

    /// Returns whether the client requested a root CA rotation, by providing a CA or changing
    /// `ForceRotate`.
    pub fn requests_ca_rotation(&self, spec: &api::ClusterSpec) -> bool {
        let force_rotate = self.ca_config.force_rotate;
        self.has_signing_ca() || force_rotate.is_some_and(|count| count != spec.force_rotate)
    }

    /// Applies the changes to `spec`.
    pub fn apply(self, spec: &mut api::ClusterSpec) -> Result<()> {
        let Self { raft, ca_config, .. } = self;

        let annotations = spec.annotations.get_or_insert_default();
        if !self.name.is_empty() {
            annotations.name = self.name;
        }
        set(&mut annotations.labels, self.labels);
        set(&mut spec.task_history_limit, self.orchestration.task_history_retention_limit);

        set(&mut spec.snapshot_interval, non_zero(raft.snapshot_interval));
        set(
            &mut spec.log_entries_for_slow_followers,
            non_zero(raft.log_entries_for_slow_followers),
        );
        spec.reported_raft = raft.apply_reported(spec.reported_raft.unwrap_or_default());

        set(&mut spec.autolock, self.encryption_config.auto_lock_managers);
        if let Some(driver) = self.task_defaults.log_driver {
            let driver: api::LogDriver = driver.into_api()?;
            let is_unset = driver == api::LogDriver::default();
            spec.default_log_driver = if is_unset { None } else { Some(driver) };
        }

        set(&mut spec.force_rotate, ca_config.force_rotate);
        set(&mut spec.heartbeat_period, self.dispatcher.heartbeat_period.into_api()?.map(Some));
        set(&mut spec.node_cert_expiry, ca_config.node_cert_expiry.into_api()?.map(Some));
        Ok(())
    }
}

impl Raft {
    /// Applies the settings that are stored and reported to clients but have no effect.
    ///
    /// Returns `None` if all of them have their default. The Docker CLI sends the full spec with
    /// every update, and storing its defaults would require the cluster feature for these settings.
    fn apply_reported(
        &self,
        mut reported: api::ReportedRaftSettings,
    ) -> Option<api::ReportedRaftSettings> {
        set(&mut reported.keep_old_snapshots, self.keep_old_snapshots);
        set(&mut reported.election_tick, tick_to_store(self.election_tick, ELECTION_TICK));
        set(&mut reported.heartbeat_tick, tick_to_store(self.heartbeat_tick, HEARTBEAT_TICK));

        (reported != api::ReportedRaftSettings::default()).then_some(reported)
    }
}

/// Returns `None` if the client omitted the tick. The default tick is stored as zero.
fn tick_to_store(requested: u64, default: u64) -> Option<u64> {
    let tick = non_zero(requested)?;
    Some(if tick == default { 0 } else { tick })
}

/// Overwrites `setting` if there is a change.
fn set<T>(setting: &mut T, change: Option<T>) {
    if let Some(value) = change {
        *setting = value;
    }
}

fn non_zero(value: u64) -> Option<u64> {
    (value != 0).then_some(value)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;
    use swarm_api::time::to_proto;
    use swarm_api::{Annotations, Cluster, ClusterSpec};

    use crate::wire::decode::{DecodeError, Result, decode};

    fn parse(json: &serde_json::Value) -> Result<super::ClusterSpec> {
        decode(json.clone())
    }

    #[test]
    fn round_trip_leaves_spec_unchanged() {
        let spec = ClusterSpec {
            annotations: Some(Annotations { name: "default".into(), ..Annotations::default() }),
            task_history_limit: 5,
            heartbeat_period: Some(to_proto(Duration::from_secs(1))),
            node_cert_expiry: Some(to_proto(Duration::from_secs(7200))),
            snapshot_interval: 10_000,
            log_entries_for_slow_followers: 500,
            autolock: true,
            force_rotate: 3,
            target_manager_count: 3,
            ..ClusterSpec::default()
        };
        let cluster = Cluster { spec: Some(spec.clone()), ..Cluster::default() };
        let response = json!(crate::cluster::swarm(&cluster));
        let changes = parse(&response["Spec"]).unwrap();
        let mut after = spec.clone();
        assert!(!changes.requests_ca_rotation(&spec));
        changes.apply(&mut after).unwrap();
        assert_eq!(after, spec);
    }

    #[test]
    fn omitted_settings_are_preserved() {
        let mut spec = ClusterSpec { autolock: true, task_history_limit: 5, ..Default::default() };
        let changes = parse(&json!({"Raft": {"SnapshotInterval": 5000}})).unwrap();
        changes.apply(&mut spec).unwrap();
        assert!(spec.autolock);
        assert_eq!((spec.task_history_limit, spec.snapshot_interval), (5, 5000));
        parse(&json!({"EncryptionConfig": {"AutoLockManagers": false}}))
            .unwrap()
            .apply(&mut spec)
            .unwrap();
        assert!(!spec.autolock);
    }

    #[test]
    fn raft_settings_are_read_back() {
        let mut spec = ClusterSpec::default();
        for raft in [json!({"KeepOldSnapshots": 2, "ElectionTick": 3}), json!({"HeartbeatTick": 2})]
        {
            parse(&json!({"Raft": raft})).unwrap().apply(&mut spec).unwrap();
        }
        let raft = super::ClusterSpec::new(&spec).raft;
        assert_eq!(
            (raft.keep_old_snapshots, raft.election_tick, raft.heartbeat_tick),
            (Some(2), 3, 2)
        );
    }

    #[test]
    fn force_rotate_increment_rotates_root_ca() {
        let spec = ClusterSpec { force_rotate: 1, ..ClusterSpec::default() };
        let changes = |count: u64| parse(&json!({"CAConfig": {"ForceRotate": count}})).unwrap();
        assert!(changes(2).requests_ca_rotation(&spec) && !changes(1).requests_ca_rotation(&spec));
    }

    #[test]
    fn unsupported_setting_error_names_field() {
        let spec = json!({"CAConfig": {"ExternalCAs": [{"URL": "x"}]}});
        assert_eq!(parse(&spec), Err(DecodeError::Unsupported("CAConfig.ExternalCAs".into())));
    }
}
