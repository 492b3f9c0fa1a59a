//! Manager keys: the autolock unlock key and the snapshot recovery key. These are the only RPCs
//! that return the keys.

use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::text::duration;
use swarm_api::time::to_std;
use swarm_ca::{CaError, RecoveryKey, UnlockKey};
use swarm_rpc::prelude::*;

use crate::context::{ControlContext, stored_cluster};

/// Minimum snapshot interval. Shorter intervals would overload a large cluster.
const MIN_SNAPSHOT_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of retained snapshots. Each contains the full state.
const MAX_SNAPSHOT_RETENTION: u32 = 1000;
/// Maximum time that an update waits for the leader to apply an unlock key to its disk.
const SAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the unlock key, which is empty if autolock is off.
pub async fn get_unlock_key(
    context: &ControlContext,
    _: GetUnlockKeyRequest,
) -> Result<GetUnlockKeyResponse, ApiError> {
    let view = context.view().await?;
    let key = stored_unlock_key(stored_cluster(&view)?);
    Ok(GetUnlockKeyResponse { unlock_key: key.map(|key| key.to_string()).unwrap_or_default() })
}

pub async fn get_recovery_key(
    context: &ControlContext,
    _: GetRecoveryKeyRequest,
) -> Result<GetRecoveryKeyResponse, ApiError> {
    let view = context.view().await?;
    let cluster = stored_cluster(&view)?;
    let key = cluster
        .keys
        .as_ref()
        .and_then(|keys| RecoveryKey::from_slice(&keys.recovery_key))
        .ok_or_else(|| ApiError::Internal("the cluster has no recovery key".into()))?;
    Ok(GetRecoveryKeyResponse { recovery_key: key.to_string() })
}

/// Generates or clears keys as required by the request and by the spec of `cluster`, which must
/// already be updated. Turning autolock on creates an unlock key, and turning it off clears it.
pub fn rotate(cluster: &mut Cluster, request: &UpdateClusterRequest) -> Result<(), ApiError> {
    let autolock = has_autolock(cluster);
    let replace_unlock_key = request.rotate_unlock_key || !request.new_unlock_key.is_empty();
    if replace_unlock_key && !autolock {
        return Err(ApiError::Conflict("cannot rotate because autolock is not turned on".into()));
    }

    let keys = cluster.keys.get_or_insert_default();
    let mut rotate_data_keys = request.rotate_data_key;
    if !autolock {
        keys.unlock_key.clear();
    } else if keys.unlock_key.is_empty() || replace_unlock_key {
        keys.unlock_key = new_unlock_key(request)?.bytes().to_vec();
        // An unlock key is typically rotated because it has leaked, which may also have exposed the
        // data keys that it protects.
        rotate_data_keys = true;
    }

    // Each manager encrypts its store with a new data key when it sees the counter change.
    if rotate_data_keys {
        keys.data_key_epoch += 1;
    }

    if request.rotate_recovery_key {
        keys.recovery_key = RecoveryKey::generate().map_err(internal_error)?.bytes().to_vec();
    }
    Ok(())
}

/// Returns the unlock key in the request, or a random one if the request has none.
fn new_unlock_key(request: &UpdateClusterRequest) -> Result<UnlockKey, ApiError> {
    let bytes = &request.new_unlock_key;
    if bytes.is_empty() {
        return UnlockKey::generate().map_err(internal_error);
    }

    UnlockKey::from_slice(bytes).ok_or_else(|| {
        ApiError::Invalid(format!("the new unlock key must have 32 bytes, got {}", bytes.len()))
    })
}

fn has_autolock(cluster: &Cluster) -> bool {
    cluster.spec.as_ref().is_some_and(|spec| spec.autolock)
}

/// Returns `None` if autolock is off.
fn stored_unlock_key(cluster: &Cluster) -> Option<UnlockKey> {
    UnlockKey::from_slice(&cluster.keys.as_ref()?.unlock_key)
}

/// Waits until the unlock key of `after`, the result of `request`, is in effect on this manager's
/// disk, because the client may discard the previous key on success.
pub async fn confirm_unlock_key(
    context: &ControlContext,
    before: &Cluster,
    after: &Cluster,
    request: &UpdateClusterRequest,
) -> Result<(), ApiError> {
    let Some(saved_keys) = &context.saved_keys else { return Ok(()) };
    let key = stored_unlock_key(after);
    let is_changed = key != stored_unlock_key(before);

    // A key that the manager has generated is lost in a crash until the client has fetched it, and
    // a delay would add to that risk.
    if is_changed && key.is_some() && request.new_unlock_key.is_empty() {
        return Ok(());
    }

    // A request that changes nothing may repeat one that has failed below, so it is checked too.
    if !is_changed && saved_keys.is_in_effect(key.as_ref()) {
        return Ok(());
    }

    match tokio::time::timeout(SAVE_TIMEOUT, saved_keys.wait_for(after.version())).await {
        Ok(Ok(())) => Ok(()),
        // The write is committed, so this is not an error that invites a retry.
        Ok(Err(_)) | Err(_) => Err(ApiError::Internal(
            "the update is stored, but the leader has not applied the latest autolock change to \
             its disk yet: keep the previous unlock key, and check the leader's log"
                .into(),
        )),
    }
}

fn internal_error(error: CaError) -> ApiError {
    ApiError::Internal(error.to_string())
}

/// Validates the automatic snapshot interval and retention count.
pub fn check_auto_snapshots(spec: &ClusterSpec) -> Result<(), ApiError> {
    let Some(settings) = &spec.auto_snapshots else { return Ok(()) };

    let interval = settings.interval.as_ref().map(to_std).unwrap_or_default();
    if !interval.is_zero() && interval < MIN_SNAPSHOT_INTERVAL {
        return Err(ApiError::Invalid(format!(
            "automatic snapshot interval must be at least {} or 0 to disable, got {}",
            duration::format(MIN_SNAPSHOT_INTERVAL),
            duration::format(interval)
        )));
    }

    if !(1..=MAX_SNAPSHOT_RETENTION).contains(&settings.keep) {
        return Err(ApiError::Invalid(format!(
            "automatic snapshot retention must be between 1 and {MAX_SNAPSHOT_RETENTION}, got {}",
            settings.keep
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use swarm_identity::cluster_keys::{DataKey, KeyStore, KeyStoreError, ManagerKeys, SavedKeys};
    use tokio::sync::watch;

    use super::*;

    fn cluster(autolock: bool) -> Cluster {
        let spec = Some(ClusterSpec { autolock, ..ClusterSpec::default() });
        Cluster { spec, ..Cluster::default() }
    }

    fn keys(cluster: &Cluster) -> ClusterKeys {
        cluster.keys.clone().unwrap_or_default()
    }

    #[test]
    fn unlock_key_persists_until_rotated_or_disabled() {
        let mut state = cluster(true);
        rotate(&mut state, &UpdateClusterRequest::default()).unwrap();
        let first = keys(&state);
        assert_eq!(first.unlock_key.len(), 32);
        rotate(&mut state, &UpdateClusterRequest::default()).unwrap();
        assert_eq!(keys(&state), first);
        let request = UpdateClusterRequest { rotate_unlock_key: true, ..Default::default() };
        rotate(&mut state, &request).unwrap();
        let second = keys(&state);
        assert_ne!(second.unlock_key, first.unlock_key);
        state.spec = Some(ClusterSpec::default());
        rotate(&mut state, &UpdateClusterRequest::default()).unwrap();
        assert!(keys(&state).unlock_key.is_empty());
        let error = rotate(&mut state, &request).unwrap_err().to_string();
        assert_eq!(error, "cannot rotate because autolock is not turned on");
    }

    #[test]
    fn client_can_supply_the_unlock_key() {
        let mut state = cluster(true);

        // The first request enables autolock, and the second rotates the key.
        for (byte, epoch) in [(7, 1), (8, 2)] {
            let new_unlock_key = vec![byte; 32];
            let request = UpdateClusterRequest { new_unlock_key, ..Default::default() };
            rotate(&mut state, &request).unwrap();

            assert_eq!(keys(&state).unlock_key, [byte; 32]);
            assert_eq!(keys(&state).data_key_epoch, epoch);
        }
    }

    #[test]
    fn supplied_unlock_key_requires_autolock_and_32_bytes() {
        let short = UpdateClusterRequest { new_unlock_key: vec![7; 31], ..Default::default() };
        let result = rotate(&mut cluster(true), &short);
        assert!(matches!(result, Err(ApiError::Invalid(_))), "{result:?}");

        let valid = UpdateClusterRequest { new_unlock_key: vec![7; 32], ..Default::default() };
        let result = rotate(&mut cluster(false), &valid);
        assert!(matches!(result, Err(ApiError::Conflict(_))), "{result:?}");
    }

    /// A disk that is never written, and so stays without an unlock key.
    struct StalledDisk;

    impl KeyStore for StalledDisk {
        fn save(&self, _: &ManagerKeys) -> Result<(), KeyStoreError> {
            Err("the disk is stalled".into())
        }

        fn is_in_effect(&self, unlock_key: Option<&UnlockKey>) -> bool {
            unlock_key.is_none()
        }

        fn pending_data_key(&self, _: u64) -> Result<Option<DataKey>, KeyStoreError> {
            Ok(None)
        }

        fn prune_data_keys(&self) -> Result<(), KeyStoreError> {
            Ok(())
        }
    }

    async fn context_with_stalled_disk() -> (ControlContext, watch::Sender<u64>) {
        let (saved_version, receiver) = watch::channel(0);
        let mut context = crate::testing::test_context().await;
        context.saved_keys = Some(SavedKeys::new(Arc::new(StalledDisk), receiver));
        (context, saved_version)
    }

    async fn update(
        context: &ControlContext,
        autolock: bool,
        new_unlock_key: &[u8],
    ) -> Result<UpdateClusterResponse, ApiError> {
        let view = context.store.view();
        let current = stored_cluster(&view).unwrap();
        let request = UpdateClusterRequest {
            version: current.meta.as_ref().unwrap().version,
            spec: Some(ClusterSpec { autolock, ..current.spec.clone().unwrap() }),
            new_unlock_key: new_unlock_key.to_vec(),
            ..Default::default()
        };
        crate::cluster::update(context, request).await
    }

    #[tokio::test(start_paused = true)]
    async fn update_succeeds_only_after_the_key_is_on_disk() {
        let (context, saved_version) = context_with_stalled_disk().await;

        // Enable autolock, repeat that, rotate the key, and disable autolock.
        let changes: [(bool, &[u8]); 4] =
            [(true, &[1; 32]), (true, &[]), (true, &[2; 32]), (false, &[])];
        for (autolock, key) in changes {
            let result = update(&context, autolock, key).await;
            assert!(matches!(result, Err(ApiError::Internal(_))), "{key:?}: {result:?}");
        }

        saved_version.send_replace(u64::MAX);
        update(&context, true, &[3; 32]).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn unchanged_and_generated_keys_do_not_wait_for_the_disk() {
        let (context, _saved_version) = context_with_stalled_disk().await;

        update(&context, false, &[]).await.unwrap();
        update(&context, true, &[]).await.unwrap();
    }

    #[test]
    fn recovery_key_rotates_only_on_request() {
        let mut state = cluster(false);
        let request = UpdateClusterRequest { rotate_recovery_key: true, ..Default::default() };
        rotate(&mut state, &request).unwrap();
        let key = keys(&state).recovery_key;
        assert_eq!(key.len(), 32);
        assert_eq!(keys(&state).data_key_epoch, 0);
        let request = UpdateClusterRequest { rotate_data_key: true, ..Default::default() };
        rotate(&mut state, &request).unwrap();
        assert_eq!(keys(&state).recovery_key, key);
        assert_eq!(keys(&state).data_key_epoch, 1);
    }

    #[test]
    fn data_keys_rotate_with_unlock_key() {
        let mut state = cluster(true);
        rotate(&mut state, &UpdateClusterRequest::default()).unwrap();
        assert_eq!(keys(&state).data_key_epoch, 1);
        rotate(&mut state, &UpdateClusterRequest::default()).unwrap();
        assert_eq!(keys(&state).data_key_epoch, 1);
        let request = UpdateClusterRequest { rotate_unlock_key: true, ..Default::default() };
        rotate(&mut state, &request).unwrap();
        assert_eq!(keys(&state).data_key_epoch, 2);
        state.spec = Some(ClusterSpec::default());
        rotate(&mut state, &UpdateClusterRequest::default()).unwrap();
        assert_eq!(keys(&state).data_key_epoch, 2);
    }

    #[test]
    fn validates_auto_snapshot_settings() {
        let spec = |millis, keep| ClusterSpec {
            auto_snapshots: Some(AutoSnapshots {
                interval: Some(time::to_proto(Duration::from_millis(millis))),
                keep,
            }),
            ..ClusterSpec::default()
        };
        assert!(check_auto_snapshots(&spec(0, 1)).is_ok());
        assert!(check_auto_snapshots(&spec(1000, 1000)).is_ok());
        let error = check_auto_snapshots(&spec(10, 1)).unwrap_err().to_string();
        assert!(error.contains("at least 1s or 0"), "{error}");
        assert!(check_auto_snapshots(&spec(0, 0)).is_err());
        assert!(check_auto_snapshots(&spec(0, 1001)).is_err());
    }
}
