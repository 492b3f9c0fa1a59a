//! Detects the changes that a recovery must not lose: those that users make, and the members and
//! volumes of the cluster. Changes of status, which a running cluster makes all the time, do not
//! count.

use std::hash::{DefaultHasher, Hash, Hasher};

use prost::Message;
use swarm_api::object::Stored;
use swarm_api::{
    Config, Network, Node, NotificationTarget, Secret, Service, ServiceSpec, Stack, Volume,
};
use swarm_manager::snapshot::schedule::without_upload_status;
use swarm_orchestrator::volume::remedy::has_backup;
use swarm_raft_store::View;

/// Hash of a cluster's configuration. It is valid only within one process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Fingerprint(u64);

impl Fingerprint {
    pub fn of(view: &View) -> Self {
        let mut hasher = DefaultHasher::new();
        view.cluster().map(|c| without_upload_status(c).encode_to_vec()).hash(&mut hasher);

        hash_versions::<Stack>(view, &mut hasher);
        hash_versions::<Secret>(view, &mut hasher);
        hash_versions::<Config>(view, &mut hasher);
        hash_versions::<Network>(view, &mut hasher);
        hash_versions::<NotificationTarget>(view, &mut hasher);

        for service in view.all::<Service>() {
            // An autoscaler keeps changing the number of replicas.
            let spec = ServiceSpec { mode: None, ..service.spec.clone().unwrap_or_default() };
            (&service.id, spec.encode_to_vec()).hash(&mut hasher);
        }
        for node in view.all::<Node>() {
            (&node.id, node.spec.as_ref().map(Message::encode_to_vec)).hash(&mut hasher);
        }
        for volume in view.all::<Volume>() {
            (&volume.id, &volume.node_id, volume.generation, has_backup(volume)).hash(&mut hasher);
        }
        Self(hasher.finish())
    }
}

fn hash_versions<T: Stored>(view: &View, hasher: &mut DefaultHasher) {
    for object in view.all::<T>() {
        (object.id().as_str(), object.meta().map(Message::encode_to_vec)).hash(hasher);
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::{Backup, BackupTarget, Cluster};
    use swarm_control::testing::volumes::*;
    use swarm_control::testing::*;

    use super::*;

    #[tokio::test]
    async fn changes_with_the_configuration_but_not_with_the_status() {
        let context = test_context().await;
        add_nodes(&context).await;
        let cluster_id = context.store.view().cluster().unwrap().id.clone();
        let mut last = Fingerprint::of(&context.store.view());
        let mut has_changed = || {
            let current = Fingerprint::of(&context.store.view());
            std::mem::replace(&mut last, current) != current
        };

        create_secret(&context, "password").await;
        assert!(has_changed());
        create_service(&context, spec("web")).await.unwrap();
        assert!(has_changed());
        add_volume(&context, "data").await;
        assert!(has_changed());
        let target = BackupTarget::default();
        edit::<Cluster>(&context, &cluster_id, |c| c.backup_targets = vec![target.clone()]).await;
        assert!(has_changed());

        set_down(&context, "a").await;
        edit::<Volume>(&context, "id-data", |volume| volume.size_bytes = 7).await;
        edit::<Cluster>(&context, &cluster_id, |cluster| {
            cluster.backup_targets[0].last_snapshot = Some(Backup::default());
            cluster.backup_targets[0].retention_error = "locked".into();
        })
        .await;
        assert!(!has_changed());
    }
}
