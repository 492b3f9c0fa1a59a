//! Refuses data of a newer cluster version, which this binary would misread or partly drop.
//!
//! Snapshots and archives name their cluster version in the header. In the log, the entry that
//! raises it precedes all newer data. Such data is intact, so it is never reported as corruption.

use std::io;

use swarm_api::cluster::version::{MinorVersion, VersionError};
use swarm_api::object::Stored;
use swarm_api::store_action::Action;
use swarm_api::{Cluster, Kind, RaftCommand};

use super::state::State;
use super::view::CLUSTER_NAME;

impl State {
    /// Returns the cluster version. A cluster that is being created has that of the binary.
    pub(crate) fn cluster_version(&self) -> MinorVersion {
        let object = self.table(Kind::Cluster).by_name(CLUSTER_NAME);
        let cluster = object.and_then(|object| Cluster::from_object(object));
        cluster.map_or_else(MinorVersion::of_binary, Cluster::active_version)
    }

    /// Returns the cluster version for the header of a snapshot or an archive.
    pub(crate) fn recorded_version(&self) -> String {
        let has_cluster = self.table(Kind::Cluster).by_name(CLUSTER_NAME).is_some();
        if has_cluster { self.cluster_version().to_string() } else { String::new() }
    }
}

/// Fails if this binary is too old for data of the cluster version `recorded`.
pub(crate) fn check_readable(recorded: &str) -> Result<(), VersionError> {
    MinorVersion::of_binary().check_reads(MinorVersion::from_recorded(recorded)?)
}

/// Fails if `command` raises the cluster version above that of this binary.
pub(crate) fn check_command(command: &RaftCommand) -> Result<(), VersionError> {
    for action in &command.actions {
        if let Some(Action::Create(object) | Action::Update(object)) = &action.action
            && let Some(cluster) = Cluster::from_object(object)
        {
            check_readable(&cluster.cluster_version)?;
        }
    }
    Ok(())
}

/// Converts `error` for the storage layer, in which only `InvalidData` means corruption.
pub(crate) fn unsupported(error: VersionError) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, error)
}

#[cfg(test)]
pub(crate) mod tests {
    use swarm_api::cluster::feature_gate::Gate;
    use swarm_api::time::UnixTime;
    use swarm_api::{Annotations, ClusterSpec, Config, Object};

    use super::*;
    use crate::{Store, StoreError};

    /// Replaces the gates of the release in the tests of this crate.
    pub(crate) const GATES: &[Gate] = &[Gate {
        name: "--new-option",
        since: MinorVersion::FIRST.next(),
        fields: &[],
        count_uses: |object| has_new_option(object).into(),
    }];

    fn has_new_option(object: &Object) -> bool {
        Config::from_object(object).is_some_and(|c| c.id == "gated" && c.spec.is_some())
    }

    /// Returns a cluster object with the cluster version `version`.
    pub(crate) fn cluster(version: MinorVersion) -> Cluster {
        let annotations = Some(Annotations { name: CLUSTER_NAME.into(), ..Annotations::default() });
        Cluster {
            id: "c1".into(),
            spec: Some(ClusterSpec { annotations, ..ClusterSpec::default() }),
            cluster_version: version.to_string(),
            ..Cluster::default()
        }
    }

    async fn store_with_version(version: MinorVersion) -> Store {
        let store = Store::standalone();
        store.transact(UnixTime::EPOCH, |tx| tx.create(cluster(version))).await.unwrap();
        store
    }

    fn gated_config() -> Config {
        Config { id: "gated".into(), spec: Some(Default::default()), ..Config::default() }
    }

    #[tokio::test]
    async fn only_the_cluster_version_opens_a_gate() {
        let old = store_with_version(MinorVersion::FIRST).await;
        let error = old.transact(UnixTime::EPOCH, |tx| tx.create(gated_config())).await;
        let error = error.unwrap_err().to_string();
        assert!(error.starts_with("--new-option requires cluster version 0.2"), "{error}");
        assert_eq!(old.view().count::<Config>(), 0);

        let new = store_with_version(MinorVersion::FIRST.next()).await;
        new.transact(UnixTime::EPOCH, |tx| tx.create(gated_config())).await.unwrap();
    }

    #[tokio::test]
    async fn older_client_cannot_drop_a_gated_field() {
        let new_version = MinorVersion::FIRST.next();
        let store = store_with_version(new_version).await;
        store.transact(UnixTime::EPOCH, |tx| tx.create(gated_config())).await.unwrap();

        let stored = store.view().all::<Config>().next().unwrap().clone();
        for (client, is_allowed) in [(MinorVersion::FIRST, false), (new_version, true)] {
            let result: Result<(), StoreError> = store
                .transact(UnixTime::EPOCH, |tx| {
                    tx.update(Config { spec: None, ..stored.clone() })?;
                    tx.check_known_to(client)
                })
                .await;
            assert_eq!(result.is_ok(), is_allowed, "{client}: {result:?}");
        }
    }
}
