//! Synchronizes the keys on a manager's disk with the cluster object. Each manager saves the keys
//! when they change and re-encrypts the store when the data key epoch increases.
//!
//! This module performs no file I/O; it delegates to [`KeyStore`] and [`EncryptedStore`].

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use swarm_api::object::Stored;
use swarm_api::{Cluster, ClusterKeys};
use swarm_ca::{RecoveryKey, UnlockKey};
use swarm_controller::changes::affects;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_raft_store::{Change, DATA_KEY_BYTES, Replica, StoreError, View};
use tokio::sync::watch;
use tokio::task::{JoinError, spawn_blocking};
use zeroize::Zeroizing;

/// Longest delay before retrying a failed key update.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Encryption key for the store.
pub type DataKey = Zeroizing<[u8; DATA_KEY_BYTES]>;

/// Desired state of the keys on a manager's disk.
#[derive(Debug, Clone, PartialEq)]
pub struct ManagerKeys {
    /// Version of the source cluster object. Older versions are ignored after a newer one is
    /// written.
    pub version: u64,
    /// Key that wraps the manager's keys. `None` if autolock is disabled.
    pub unlock_key: Option<UnlockKey>,
    /// Key that encrypts snapshots.
    pub recovery_key: Option<RecoveryKey>,
    /// The store must be encrypted with a data key generated at or after this epoch.
    pub data_key_epoch: u64,
}

impl ManagerKeys {
    /// Reads the keys from `view`. Returns `None` if the cluster is not initialized.
    pub fn from_view(view: &View) -> Option<Self> {
        let cluster = view.cluster()?;
        let no_keys = ClusterKeys::default();
        let keys = cluster.keys.as_ref().unwrap_or(&no_keys);
        let autolock = cluster.spec.as_ref().is_some_and(|spec| spec.autolock);

        Some(Self {
            version: cluster.version(),
            unlock_key: if autolock { UnlockKey::from_slice(&keys.unlock_key) } else { None },
            recovery_key: RecoveryKey::from_slice(&keys.recovery_key),
            data_key_epoch: keys.data_key_epoch,
        })
    }

    /// Returns whether `other` is equal apart from the version.
    fn same_keys(&self, other: &Self) -> bool {
        self == &Self { version: self.version, ..other.clone() }
    }
}

/// The error of an implementation of [`KeyStore`].
pub type KeyStoreError = Box<dyn std::error::Error + Send + Sync>;

/// Persistent storage for a manager's keys.
pub trait KeyStore: Send + Sync + 'static {
    /// Durably rewraps the manager's files with `keys`. Blocking; retried on error.
    fn save(&self, keys: &ManagerKeys) -> Result<(), KeyStoreError>;

    /// Returns whether the manager's files are durably protected by `unlock_key`, or unprotected if
    /// it is `None`. False while a change is incomplete. Does not block.
    fn is_in_effect(&self, unlock_key: Option<&UnlockKey>) -> bool;

    /// Returns the pending data key, if any: a new key if `epoch` has increased, or the key of an
    /// interrupted rotation. The key is persisted alongside the old one before returning. Blocking.
    fn pending_data_key(&self, epoch: u64) -> Result<Option<DataKey>, KeyStoreError>;

    /// Deletes all data keys except the latest. Blocking.
    fn prune_data_keys(&self) -> Result<(), KeyStoreError>;
}

/// Read-only view of the keys on a manager's disk.
#[derive(Clone)]
pub struct SavedKeys {
    key_store: Arc<dyn KeyStore>,
    version: watch::Receiver<u64>,
}

impl SavedKeys {
    /// `version` receives the versions that [`KeySync`] has saved to `key_store`.
    pub fn new(key_store: Arc<dyn KeyStore>, version: watch::Receiver<u64>) -> Self {
        Self { key_store, version }
    }

    /// See [`KeyStore::is_in_effect`].
    pub fn is_in_effect(&self, unlock_key: Option<&UnlockKey>) -> bool {
        self.key_store.is_in_effect(unlock_key)
    }

    /// Waits until the keys of `version` of the cluster object, or later ones, are saved. Fails if
    /// the manager stops first.
    pub async fn wait_for(&self, version: u64) -> Result<(), watch::error::RecvError> {
        self.version.clone().wait_for(|saved| *saved >= version).await?;
        Ok(())
    }
}

/// Storage that is encrypted with the data key.
pub trait EncryptedStore: Send + Sync + 'static {
    /// Re-encrypts all data on disk with `new_key`. May be called again with the same key.
    fn reencrypt<'a>(&'a self, new_key: &'a DataKey) -> BoxFuture<'a, Result<(), StoreError>>;
}

impl EncryptedStore for Replica {
    fn reencrypt<'a>(&'a self, new_key: &'a DataKey) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move { self.rotate_data_key(new_key).await })
    }
}

#[derive(Debug, thiserror::Error)]
enum SyncError {
    #[error(transparent)]
    KeyStore(KeyStoreError),
    #[error("key storage task failed: {0}")]
    Task(#[source] JoinError),
    #[error("failed to re-encrypt the store: {0}")]
    Reencrypt(#[source] StoreError),
}

/// Re-encrypts the store until no data key is pending for `epoch`.
async fn rotate_data_keys(
    key_store: &Arc<dyn KeyStore>,
    encrypted_store: &Arc<dyn EncryptedStore>,
    epoch: u64,
) -> Result<(), SyncError> {
    // The old key is deleted last, so the store remains readable if the manager crashes midway.
    while let Some(key) =
        call_blocking(key_store, move |store| store.pending_data_key(epoch)).await?
    {
        encrypted_store.reencrypt(&key).await.map_err(SyncError::Reencrypt)?;
        call_blocking(key_store, |store| store.prune_data_keys()).await?;
        tracing::info!(epoch, "re-encrypted store with a new data key");
    }
    Ok(())
}

/// Calls the key store on a blocking thread.
async fn call_blocking<T: Send + 'static>(
    key_store: &Arc<dyn KeyStore>,
    call: impl FnOnce(&dyn KeyStore) -> Result<T, KeyStoreError> + Send + 'static,
) -> Result<T, SyncError> {
    let key_store = Arc::clone(key_store);
    let result = spawn_blocking(move || call(&*key_store)).await.map_err(SyncError::Task)?;
    result.map_err(SyncError::KeyStore)
}

/// Applies key changes from the cluster object. Runs on every manager.
pub struct KeySync {
    key_store: Arc<dyn KeyStore>,
    encrypted_store: Arc<dyn EncryptedStore>,
    applied: Mutex<Option<ManagerKeys>>,
    saved_version: watch::Sender<u64>,
}

impl KeySync {
    /// Creates a controller that starts by saving the current keys. `saved_version` receives the
    /// latest version of the cluster object whose unlock key is in effect on this manager's disk.
    pub fn new(
        key_store: Arc<dyn KeyStore>,
        encrypted_store: Arc<dyn EncryptedStore>,
        saved_version: watch::Sender<u64>,
    ) -> Self {
        Self { key_store, encrypted_store, applied: Mutex::default(), saved_version }
    }

    async fn apply(&self, keys: &ManagerKeys) -> Result<(), SyncError> {
        let desired = keys.clone();
        call_blocking(&self.key_store, move |store| store.save(&desired)).await?;

        // Clients need not wait for the re-encryption, which can be slow.
        self.saved_version.send_replace(keys.version);
        rotate_data_keys(&self.key_store, &self.encrypted_store, keys.data_key_epoch).await
    }
}

impl Controller for KeySync {
    type Input = ManagerKeys;
    const NAME: &'static str = "manager-keys";
    const MAX_RETRY_DELAY: Duration = RETRY_DELAY;
    const FINISH_ON_STOP: bool = true;

    fn is_relevant(change: &Change) -> bool {
        affects::<Cluster>(change)
    }

    fn inputs(&self, view: &View) -> Jobs<ManagerKeys> {
        Jobs::with_input(ManagerKeys::from_view(view))
    }

    async fn run(&self, _: &str, keys: ManagerKeys) -> Result<Next, JobError> {
        // After a failure, the state of the disk is unknown.
        let applied = self.applied.lock().take();
        if applied.is_some_and(|applied| applied.same_keys(&keys)) {
            self.saved_version.send_replace(keys.version);
        } else {
            self.apply(&keys).await.map_err(JobError::failed)?;
        }

        *self.applied.lock() = Some(keys);
        Ok(Next::on_change())
    }
}

#[cfg(test)]
mod tests {

    use swarm_api::time::UnixTime;
    use swarm_api::{Annotations, ClusterSpec};
    use swarm_controller::clock::Clock;
    use swarm_raft_store::Store;
    use tokio::sync::mpsc;
    use tokio_util::sync::CancellationToken;

    use super::*;

    struct FakeKeyStore {
        sender: mpsc::UnboundedSender<ManagerKeys>,
        remaining_failures: Mutex<u32>,
        // Epoch and data keys, newest first.
        data_keys: Mutex<(u64, Vec<DataKey>)>,
    }

    impl FakeKeyStore {
        fn new(failures: u32) -> (Arc<Self>, mpsc::UnboundedReceiver<ManagerKeys>) {
            let (sender, receiver) = mpsc::unbounded_channel();
            let data_keys = Mutex::new((0, vec![[0; DATA_KEY_BYTES].into()]));
            (
                Arc::new(Self { sender, remaining_failures: Mutex::new(failures), data_keys }),
                receiver,
            )
        }

        /// Returns the first byte of each data key, newest first.
        fn data_key_ids(&self) -> Vec<u8> {
            self.data_keys.lock().1.iter().map(|key| key[0]).collect()
        }
    }

    impl KeyStore for FakeKeyStore {
        fn save(&self, keys: &ManagerKeys) -> Result<(), KeyStoreError> {
            let mut failures = self.remaining_failures.lock();
            if *failures > 0 {
                *failures -= 1;
                return Err("the disk is full".into());
            }
            self.sender.send(keys.clone()).map_err(Into::into)
        }

        fn is_in_effect(&self, _: Option<&UnlockKey>) -> bool {
            false
        }

        fn pending_data_key(&self, epoch: u64) -> Result<Option<DataKey>, KeyStoreError> {
            let mut state = self.data_keys.lock();
            if state.1.len() == 1 && state.0 < epoch {
                let new = [u8::try_from(epoch).unwrap(); DATA_KEY_BYTES];
                (state.0, state.1) = (epoch, vec![new.into(), state.1[0].clone()]);
            }
            Ok((state.1.len() > 1).then(|| state.1[0].clone()))
        }

        fn prune_data_keys(&self) -> Result<(), KeyStoreError> {
            self.data_keys.lock().1.truncate(1);
            Ok(())
        }
    }

    /// Reports each rotation key along with the key store's contents at that time.
    struct FakeEncryptedStore {
        fake_keys: Arc<FakeKeyStore>,
        sender: mpsc::UnboundedSender<(u8, Vec<u8>)>,
        attempts_until_success: Mutex<u32>,
    }

    impl EncryptedStore for FakeEncryptedStore {
        fn reencrypt<'a>(&'a self, new_key: &'a DataKey) -> BoxFuture<'a, Result<(), StoreError>> {
            Box::pin(async move {
                self.sender.send((new_key[0], self.fake_keys.data_key_ids())).unwrap();
                let mut fails = self.attempts_until_success.lock();
                *fails = fails.saturating_sub(1);
                if *fails == 0 { Ok(()) } else { Err(StoreError::Rejected("not now".into())) }
            })
        }
    }

    fn fake_encrypted_store(
        fake_keys: &Arc<FakeKeyStore>,
        attempts_until_success: u32,
    ) -> (Arc<FakeEncryptedStore>, mpsc::UnboundedReceiver<(u8, Vec<u8>)>) {
        let (sender, receiver) = mpsc::unbounded_channel();
        (
            Arc::new(FakeEncryptedStore {
                fake_keys: Arc::clone(fake_keys),
                sender,
                attempts_until_success: Mutex::new(attempts_until_success),
            }),
            receiver,
        )
    }

    #[tokio::test]
    async fn saves_new_key_before_rotation_and_prunes_after() {
        let (fake_keys, _saved) = FakeKeyStore::new(0);
        let (encrypted, mut rotations) = fake_encrypted_store(&fake_keys, 0);
        let (key_store, store): (Arc<dyn KeyStore>, Arc<dyn EncryptedStore>) =
            (fake_keys.clone(), encrypted);
        rotate_data_keys(&key_store, &store, 0).await.unwrap();
        assert!(rotations.try_recv().is_err(), "no rotation should be requested");
        rotate_data_keys(&key_store, &store, 3).await.unwrap();
        assert_eq!(rotations.recv().await.unwrap(), (3, vec![3, 0]));
        assert_eq!(fake_keys.data_key_ids(), [3]);
        rotate_data_keys(&key_store, &store, 3).await.unwrap();
        assert!(rotations.try_recv().is_err(), "key should not be rotated twice");
    }

    #[tokio::test]
    async fn failed_rotation_resumes_with_same_key() {
        let (fake_keys, _saved) = FakeKeyStore::new(0);
        let (encrypted, mut rotations) = fake_encrypted_store(&fake_keys, 2);
        let (key_store, store): (Arc<dyn KeyStore>, Arc<dyn EncryptedStore>) =
            (fake_keys.clone(), encrypted);
        let error = rotate_data_keys(&key_store, &store, 1).await.unwrap_err().to_string();
        assert!(error.contains("not now"), "{error}");
        assert_eq!(fake_keys.data_key_ids(), [1, 0]);
        // Another rotation is requested before the retry.
        rotate_data_keys(&key_store, &store, 2).await.unwrap();
        let actual: Vec<_> = std::iter::from_fn(|| rotations.try_recv().ok()).collect();
        assert_eq!(actual, [(1, vec![1, 0]), (1, vec![1, 0]), (2, vec![2, 1])]);
        assert_eq!(fake_keys.data_key_ids(), [2]);
    }

    async fn write_cluster_keys(store: &Store, autolock: bool, key: u8) {
        let commit = store.transact(UnixTime::EPOCH, |tx| {
            let annotations = Some(Annotations { name: "default".into(), ..Default::default() });
            let spec = ClusterSpec { annotations, autolock, ..ClusterSpec::default() };
            let keys = swarm_api::ClusterKeys {
                unlock_key: vec![key; 32],
                ..swarm_api::ClusterKeys::default()
            };
            let is_new = tx.view().cluster().is_none();
            let mut cluster = tx.view().cluster().cloned().unwrap_or_default();
            cluster.id = "c1".into();
            (cluster.spec, cluster.keys) = (Some(spec), Some(keys));
            if is_new { tx.create(cluster) } else { tx.update(cluster) }
        });
        commit.await.map_err(|e: StoreError| e).unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn saves_each_key_change_and_retries_failures() {
        let store = Store::standalone();
        let (fake_keys, mut saved) = FakeKeyStore::new(2);
        let (encrypted, _) = fake_encrypted_store(&fake_keys, 0);
        let cancel = CancellationToken::new();
        let mut controllers = swarm_controller::Controllers::default();
        let (version_sender, mut saved_version) = watch::channel(0);
        controllers.add(KeySync::new(fake_keys, encrypted, version_sender));
        let running = tokio::spawn(controllers.run(
            store.clone(),
            Clock::system(),
            Default::default(),
            cancel.clone(),
        ));
        write_cluster_keys(&store, false, 1).await;
        // The version is not published by the two attempts that fail.
        saved_version.changed().await.unwrap();
        assert_eq!(saved.try_recv().unwrap().unlock_key, None);
        write_cluster_keys(&store, true, 1).await;
        let key = saved.recv().await.unwrap().unlock_key.unwrap();
        assert_eq!(key.bytes(), &[1; 32]);
        // Identical keys are not saved again.
        write_cluster_keys(&store, true, 1).await;
        write_cluster_keys(&store, true, 2).await;
        let key = saved.recv().await.unwrap().unlock_key.unwrap();
        assert_eq!(key.bytes(), &[2; 32]);
        cancel.cancel();
        running.await.unwrap();
    }
}
