//! Parses cluster settings from requests. The Docker CLI sends the full spec, while other clients send only the changed
//! fields. Omitted or zero values are left unchanged.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_api::time::to_proto;
use swarm_api::{Annotations, ClusterSpec};
use swarm_docker_types::cluster::{ELECTION_TICK, HEARTBEAT_TICK};

use crate::error::{Error, Result};
use crate::fields::Fields;

/// Requested changes to the cluster settings.
#[derive(Debug, Default, PartialEq)]
pub struct SettingsUpdate {
    name: String,
    labels: Option<BTreeMap<String, String>>,
    task_history_limit: Option<i64>,
    snapshot_interval: Option<u64>,
    log_entries_for_slow_followers: Option<u64>,
    heartbeat_period: Option<Duration>,
    node_cert_expiry: Option<Duration>,
    autolock: Option<bool>,
    force_rotate: Option<u64>,
    /// PEM certificate and key of the new root CA. If empty, the managers generate them.
    pub signing_ca: SigningCa,
}

/// A user-provided root CA.
#[derive(Default, PartialEq)]
pub struct SigningCa {
    pub certificate_pem: String,
    pub key_pem: String,
}

/// Omits the private key.
impl std::fmt::Debug for SigningCa {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SigningCa").finish_non_exhaustive()
    }
}

impl SigningCa {
    /// Returns whether a certificate or key was provided.
    pub fn is_set(&self) -> bool {
        !self.certificate_pem.is_empty() || !self.key_pem.is_empty()
    }
}

impl SettingsUpdate {
    /// Parses Docker's swarm `Spec` object.
    pub fn parse(mut spec: Fields) -> Result<Self> {
        let mut raft = spec.object("Raft")?;
        raft.reject_if_set("KeepOldSnapshots")?;
        for (key, supported) in [("ElectionTick", ELECTION_TICK), ("HeartbeatTick", HEARTBEAT_TICK)]
        {
            if raft.number::<u64>(key)?.is_some_and(|ticks| ticks != 0 && ticks != supported) {
                return Err(Error::unsupported(&format!(
                    "{} other than {supported}",
                    raft.field_path(key)
                )));
            }
        }
        let mut ca = spec.object("CAConfig")?;
        ca.reject_if_set("ExternalCAs")?;
        spec.object("TaskDefaults")?.reject_if_set("LogDriver")?;
        let mut encryption = spec.object("EncryptionConfig")?;
        let has_autolock = encryption.has("AutoLockManagers");
        Ok(Self {
            name: spec.string("Name")?,
            labels: spec.optional_string_map("Labels")?,
            task_history_limit: spec
                .object("Orchestration")?
                .number("TaskHistoryRetentionLimit")?,
            snapshot_interval: raft.number("SnapshotInterval")?.filter(|entries| *entries != 0),
            log_entries_for_slow_followers: raft
                .number("LogEntriesForSlowFollowers")?
                .filter(|entries| *entries != 0),
            heartbeat_period: non_zero(spec.object("Dispatcher")?.duration("HeartbeatPeriod")?),
            node_cert_expiry: non_zero(ca.duration("NodeCertExpiry")?),
            autolock: has_autolock.then(|| encryption.flag("AutoLockManagers")).transpose()?,
            force_rotate: ca.number("ForceRotate")?,
            signing_ca: SigningCa {
                certificate_pem: ca.string("SigningCACert")?,
                key_pem: ca.string("SigningCAKey")?,
            },
        })
    }

    /// Enables autolock, so that managers require the unlock key at startup.
    pub fn enable_autolock(&mut self) {
        self.autolock = Some(true);
    }

    /// Returns whether the client requested a root CA rotation, by providing a CA or changing `ForceRotate`.
    pub fn requests_ca_rotation(&self, spec: &ClusterSpec) -> bool {
        self.signing_ca.is_set()
            || self.force_rotate.is_some_and(|count| count != spec.force_rotate)
    }

    /// Applies the changes to `spec`.
    pub fn apply(&self, spec: &mut ClusterSpec) {
        let annotations = spec.annotations.get_or_insert_with(Annotations::default);
        if !self.name.is_empty() {
            annotations.name.clone_from(&self.name);
        }
        if let Some(labels) = &self.labels {
            annotations.labels.clone_from(labels);
        }
        spec.task_history_limit = self.task_history_limit.unwrap_or(spec.task_history_limit);
        spec.snapshot_interval = self.snapshot_interval.unwrap_or(spec.snapshot_interval);
        spec.log_entries_for_slow_followers =
            self.log_entries_for_slow_followers.unwrap_or(spec.log_entries_for_slow_followers);
        spec.autolock = self.autolock.unwrap_or(spec.autolock);
        spec.force_rotate = self.force_rotate.unwrap_or(spec.force_rotate);
        if let Some(period) = self.heartbeat_period {
            spec.heartbeat_period = Some(to_proto(period));
        }
        if let Some(expiry) = self.node_cert_expiry {
            spec.node_cert_expiry = Some(to_proto(expiry));
        }
    }
}

fn non_zero(duration: Option<Duration>) -> Option<Duration> {
    duration.filter(|duration| !duration.is_zero())
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use swarm_api::Cluster;

    use super::*;

    fn parse(json: &serde_json::Value) -> Result<SettingsUpdate> {
        SettingsUpdate::parse(Fields::parse(json.to_string().as_bytes()).unwrap())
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
        let response = swarm_docker_types::cluster::swarm(&cluster);
        let changes = parse(&response["Spec"]).unwrap();
        let mut after = spec.clone();
        changes.apply(&mut after);
        assert_eq!(after, spec);
        assert!(!changes.requests_ca_rotation(&spec));
    }

    #[test]
    fn omitted_settings_are_preserved() {
        let mut spec = ClusterSpec { autolock: true, task_history_limit: 5, ..Default::default() };
        let changes = parse(&json!({"Raft": {"SnapshotInterval": 5000}})).unwrap();
        changes.apply(&mut spec);
        assert!(spec.autolock);
        assert_eq!((spec.task_history_limit, spec.snapshot_interval), (5, 5000));
        parse(&json!({"EncryptionConfig": {"AutoLockManagers": false}})).unwrap().apply(&mut spec);
        assert!(!spec.autolock);
    }

    #[test]
    fn force_rotate_increment_rotates_root_ca() {
        let spec = ClusterSpec { force_rotate: 1, ..ClusterSpec::default() };
        let changes = |count: u64| parse(&json!({"CAConfig": {"ForceRotate": count}})).unwrap();
        assert!(changes(2).requests_ca_rotation(&spec) && !changes(1).requests_ca_rotation(&spec));
    }

    #[test]
    fn unsupported_setting_error_names_field() {
        for (spec, name) in [
            (json!({"Raft": {"KeepOldSnapshots": 2}}), "Raft.KeepOldSnapshots"),
            (json!({"Raft": {"ElectionTick": 3}}), "Raft.ElectionTick other than 10"),
            (json!({"CAConfig": {"ExternalCAs": [{"URL": "x"}]}}), "CAConfig.ExternalCAs"),
            (json!({"TaskDefaults": {"LogDriver": {"Name": "x"}}}), "TaskDefaults.LogDriver"),
        ] {
            let error = parse(&spec).unwrap_err();
            assert!(error.message.starts_with(name), "{}", error.message);
            assert_eq!(error.status, 501);
        }
    }
}
