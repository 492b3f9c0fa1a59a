//! Manager keys: the autolock unlock key and the snapshot recovery key. These are the only RPCs
//! that return the keys.

use std::time::Duration;

use swarm_access::error::ApiError;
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
    let cluster = stored_cluster(&view)?;
    let key = cluster.keys.as_ref().and_then(|keys| UnlockKey::from_slice(&keys.unlock_key));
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

/// Returns whether the response to an update must wait for [`wait_until_saved`], because the client
/// may discard the previous unlock key on success. A key that the manager has generated is the
/// exception: it is lost in a crash until the client has fetched it, so a delay adds to that risk.
pub fn must_wait_for_disk(
    before: &Cluster,
    after: &Cluster,
    request: &UpdateClusterRequest,
) -> bool {
    let is_disabled = has_autolock(before) && !has_autolock(after);
    is_disabled || !request.new_unlock_key.is_empty()
}

/// Waits until this manager has applied the keys of `version` of the cluster object to its disk.
pub async fn wait_until_saved(context: &ControlContext, version: u64) -> Result<(), ApiError> {
    let Some(mut saved_version) = context.saved_keys_version.clone() else { return Ok(()) };

    let saved = saved_version.wait_for(|saved| *saved >= version);
    match tokio::time::timeout(SAVE_TIMEOUT, saved).await {
        Ok(Ok(_)) => Ok(()),
        // The write is committed, so this is not an error that invites a retry.
        Ok(Err(_)) | Err(_) => Err(ApiError::Internal(
            "the autolock change is stored, but the leader has not applied it to its disk yet: \
             keep the previous unlock key, and run 'swarmctl doctor'"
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

    #[tokio::test(start_paused = true)]
    async fn update_succeeds_only_after_the_key_is_on_disk() {
        let (saved_version, receiver) = tokio::sync::watch::channel(0);
        let mut context = crate::testing::test_context().await;
        context.saved_keys_version = Some(receiver);

        let update = async |autolock, new_unlock_key| {
            let view = context.store.view();
            let current = stored_cluster(&view).unwrap();
            let request = UpdateClusterRequest {
                version: current.meta.as_ref().unwrap().version,
                spec: Some(ClusterSpec { autolock, ..current.spec.clone().unwrap() }),
                new_unlock_key,
                ..Default::default()
            };
            crate::cluster::update(&context, request).await
        };

        for (autolock, key) in [(true, vec![1; 32]), (true, vec![2; 32]), (false, Vec::new())] {
            let result = update(autolock, key).await;
            assert!(matches!(result, Err(ApiError::Internal(_))), "{result:?}");
        }

        saved_version.send_replace(u64::MAX);
        update(true, vec![3; 32]).await.unwrap();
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
