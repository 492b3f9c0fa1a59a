//! Keeps the keys on a manager's disk as the cluster object wants them. On every manager the node is told when they change,
//! and the store is sealed under a new data key when the cluster asks for one.
//!
//! This module writes no files: the node does that through [`KeyStore`], and the store through [`Sealed`].

use std::sync::Arc;
use std::time::Duration;

use swarm_api::Cluster;
use swarm_api::object::Stored;
use swarm_ca::{RecoveryKey, UnlockKey};
use swarm_raft_store::{DATA_KEY_BYTES, Replica, Store, StoreError, View};
use tokio_util::sync::CancellationToken;
use zeroize::Zeroizing;

/// Pause before another attempt when the keys could not be written.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// A key that a store is sealed under.
pub type DataKey = Zeroizing<[u8; DATA_KEY_BYTES]>;

/// What the cluster wants of the keys on a manager's disk.
#[derive(Debug, Clone, PartialEq)]
pub struct ManagerKeys {
    /// Version of the cluster object that these keys are from. Older ones are ignored once a newer one was written.
    pub version: u64,
    /// Wraps the manager's own keys; `None`: autolock is off.
    pub unlock_key: Option<UnlockKey>,
    /// Seals snapshots.
    pub recovery_key: Option<RecoveryKey>,
    /// The store must be sealed under a data key that was made after the cluster reached this number.
    pub data_key_epoch: u64,
}

impl ManagerKeys {
    /// As `view` has it; `None` before there is a cluster.
    pub fn from_view(view: &View) -> Option<Self> {
        let cluster = view.cluster()?;
        let keys = cluster.keys.as_ref();
        let autolock = cluster.spec.as_ref().is_some_and(|s| s.autolock);
        let unlock_key = keys.and_then(|c| UnlockKey::from_slice(&c.unlock_key));
        Some(Self {
            version: cluster.version(),
            unlock_key: unlock_key.filter(|_| autolock),
            recovery_key: keys.and_then(|c| RecoveryKey::from_slice(&c.recovery_key)),
            data_key_epoch: keys.map_or(0, |c| c.data_key_epoch),
        })
    }

    fn same_keys(&self, other: &Self) -> bool {
        self == &Self { version: self.version, ..other.clone() }
    }
}

/// Writes the keys of a manager to its disk.
pub trait KeyStore: Send + Sync + 'static {
    /// Wraps the manager's files under `keys`. They are on disk when it returns. Blocking. After an error it is called
    /// again.
    fn save(&self, keys: &ManagerKeys) -> Result<(), String>;

    /// The data key that the store has yet to be sealed under: a new one if `epoch` has grown since the last was made, or
    /// that of a rotation which was interrupted. It is on disk beside the old one when this returns. Blocking.
    fn next_data_key(&self, epoch: u64) -> Result<Option<DataKey>, String>;

    /// Deletes all data keys but the newest, which are not needed any more. Blocking.
    fn prune_data_keys(&self) -> Result<(), String>;
}

/// Data that is sealed under the data key.
#[tonic::async_trait]
pub trait Sealed: Send + Sync + 'static {
    /// Seals everything on disk under `new`. May be called twice for the same key.
    async fn rotate(&self, new: &DataKey) -> Result<(), StoreError>;
}

#[tonic::async_trait]
impl Sealed for Replica {
    async fn rotate(&self, new: &DataKey) -> Result<(), StoreError> {
        self.rotate_data_key(new).await
    }
}

/// Writes `keys` to disk, then seals the store under new data keys as long as there are any.
async fn sync_keys(
    key_store: &Arc<dyn KeyStore>,
    sealed: &Arc<dyn Sealed>,
    keys: &ManagerKeys,
) -> Result<(), String> {
    let (storage, desired) = (Arc::clone(key_store), keys.clone());
    run_blocking(move || storage.save(&desired)).await?;
    let epoch = keys.data_key_epoch;
    loop {
        let storage = Arc::clone(key_store);
        let Some(key) = run_blocking(move || storage.next_data_key(epoch)).await? else {
            return Ok(());
        };
        let rotated = sealed.rotate(&key).await;
        rotated.map_err(|error| format!("sealing the store anew: {error}"))?;
        let storage = Arc::clone(key_store);
        run_blocking(move || storage.prune_data_keys()).await?;
        tracing::info!(epoch, "the store is sealed under a new data key");
    }
}

async fn run_blocking<R: Send + 'static>(
    work: impl FnOnce() -> Result<R, String> + Send + 'static,
) -> Result<R, String> {
    let result = tokio::task::spawn_blocking(work).await;
    result.map_err(|e| format!("keeping the keys: {e}"))?
}

/// Follows the keys in the cluster object until cancelled.
pub async fn run(
    store: Store,
    key_store: Arc<dyn KeyStore>,
    sealed: Arc<dyn Sealed>,
    cancel: CancellationToken,
) -> Result<(), String> {
    let mut commits = store.subscribe();
    let mut applied: Option<ManagerKeys> = None;
    loop {
        let keys = ManagerKeys::from_view(&store.view());
        let changed = keys.filter(|c| !applied.as_ref().is_some_and(|k| k.same_keys(c)));
        let mut should_retry = false;
        if let Some(keys) = changed {
            match sync_keys(&key_store, &sealed, &keys).await {
                Ok(()) => applied = Some(keys),
                Err(reason) => {
                    tracing::error!(
                        reason,
                        "could not update the keys on this node's disk; trying again"
                    );
                    should_retry = true;
                }
            }
        }
        let retry = async {
            if should_retry {
                tokio::time::sleep(RETRY_DELAY).await
            } else {
                std::future::pending().await
            }
        };
        tokio::select! {
            () = cancel.cancelled() => return Ok(()),
            () = retry => {}
            () = wait_for_cluster_change(&mut commits) => {}
        }
    }
}

/// Waits for a commit that touches the cluster object.
pub(crate) async fn wait_for_cluster_change(commits: &mut swarm_raft_store::Subscription) {
    loop {
        let Ok(commit) = commits.next().await else {
            commits.resync();
            return;
        };
        if commit.changes.iter().any(|change| change.object::<Cluster>().is_some()) {
            return;
        }
    }
}

#[cfg(test)]
mod tests {

    use parking_lot::Mutex;
    use swarm_api::{Annotations, ClusterSpec};
    use swarm_raft_store::StoreError;
    use tokio::sync::mpsc;

    use super::*;

    struct FakeKeyStore {
        sender: mpsc::UnboundedSender<ManagerKeys>,
        failures: Mutex<u32>,
        // Epoch, and keys newest first.
        data_keys: Mutex<(u64, Vec<DataKey>)>,
    }

    impl FakeKeyStore {
        fn new(failures: u32) -> (Arc<Self>, mpsc::UnboundedReceiver<ManagerKeys>) {
            let (sender, receiver) = mpsc::unbounded_channel();
            let data_keys = Mutex::new((0, vec![[0; DATA_KEY_BYTES].into()]));
            (Arc::new(Self { sender, failures: Mutex::new(failures), data_keys }), receiver)
        }

        fn keys(&self) -> Vec<u8> {
            self.data_keys.lock().1.iter().map(|key| key[0]).collect()
        }
    }

    impl KeyStore for FakeKeyStore {
        fn save(&self, keys: &ManagerKeys) -> Result<(), String> {
            let mut failures = self.failures.lock();
            if *failures > 0 {
                *failures -= 1;
                return Err("the disk is full".into());
            }
            self.sender.send(keys.clone()).map_err(|e| e.to_string())
        }

        fn next_data_key(&self, epoch: u64) -> Result<Option<DataKey>, String> {
            let mut state = self.data_keys.lock();
            if state.1.len() == 1 && state.0 < epoch {
                let new = [u8::try_from(epoch).unwrap(); DATA_KEY_BYTES];
                (state.0, state.1) = (epoch, vec![new.into(), state.1[0].clone()]);
            }
            Ok((state.1.len() > 1).then(|| state.1[0].clone()))
        }

        fn prune_data_keys(&self) -> Result<(), String> {
            self.data_keys.lock().1.truncate(1);
            Ok(())
        }
    }

    /// Says which keys it was given, and what the key_store had kept then.
    struct FakeSealed {
        fake_keys: Arc<FakeKeyStore>,
        sender: mpsc::UnboundedSender<(u8, Vec<u8>)>,
        fails: Mutex<u32>,
    }

    #[tonic::async_trait]
    impl Sealed for FakeSealed {
        async fn rotate(&self, new: &DataKey) -> Result<(), StoreError> {
            self.sender.send((new[0], self.fake_keys.keys())).unwrap();
            let mut fails = self.fails.lock();
            *fails = fails.saturating_sub(1);
            if *fails == 0 { Ok(()) } else { Err(StoreError::Rejected("not now".into())) }
        }
    }

    fn fake_sealed(
        fake_keys: &Arc<FakeKeyStore>,
        fails: u32,
    ) -> (Arc<FakeSealed>, mpsc::UnboundedReceiver<(u8, Vec<u8>)>) {
        let (sender, receiver) = mpsc::unbounded_channel();
        (
            Arc::new(FakeSealed {
                fake_keys: Arc::clone(fake_keys),
                sender,
                fails: Mutex::new(fails),
            }),
            receiver,
        )
    }

    fn keys(data_key_epoch: u64) -> ManagerKeys {
        ManagerKeys { version: 1, unlock_key: None, recovery_key: None, data_key_epoch }
    }

    #[tokio::test]
    async fn saves_new_key_before_rotation_and_prunes_after() {
        let (fake_keys, _saved) = FakeKeyStore::new(0);
        let (encrypted, mut rotations) = fake_sealed(&fake_keys, 0);
        let (key_store, sealed): (Arc<dyn KeyStore>, Arc<dyn Sealed>) =
            (fake_keys.clone(), encrypted);
        sync_keys(&key_store, &sealed, &keys(0)).await.unwrap();
        assert!(rotations.try_recv().is_err(), "no new key was asked for");
        sync_keys(&key_store, &sealed, &keys(3)).await.unwrap();
        assert_eq!(rotations.recv().await.unwrap(), (3, vec![3, 0]));
        assert_eq!(fake_keys.keys(), [3]);
        sync_keys(&key_store, &sealed, &keys(3)).await.unwrap();
        assert!(rotations.try_recv().is_err(), "it has that key already");
    }

    #[tokio::test]
    async fn failed_rotation_resumes_with_same_key() {
        let (fake_keys, _saved) = FakeKeyStore::new(0);
        let (encrypted, mut rotations) = fake_sealed(&fake_keys, 2);
        let (key_store, sealed): (Arc<dyn KeyStore>, Arc<dyn Sealed>) =
            (fake_keys.clone(), encrypted);
        let error = sync_keys(&key_store, &sealed, &keys(1)).await.unwrap_err();
        assert!(error.contains("not now"), "{error}");
        assert_eq!(fake_keys.keys(), [1, 0]);
        // Meanwhile another was asked for.
        sync_keys(&key_store, &sealed, &keys(2)).await.unwrap();
        let actual: Vec<_> = std::iter::from_fn(|| rotations.try_recv().ok()).collect();
        assert_eq!(actual, [(1, vec![1, 0]), (1, vec![1, 0]), (2, vec![2, 1])]);
        assert_eq!(fake_keys.keys(), [2]);
    }

    async fn write(store: &Store, autolock: bool, key: u8) {
        let commit = store.transact(0, |tx| {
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
        let (encrypted, _) = fake_sealed(&fake_keys, 0);
        let cancel = CancellationToken::new();
        let running = tokio::spawn(run(store.clone(), fake_keys, encrypted, cancel.clone()));
        write(&store, false, 1).await;
        assert_eq!(saved.recv().await.unwrap().unlock_key, None);
        write(&store, true, 1).await;
        let key = saved.recv().await.unwrap().unlock_key.unwrap();
        assert_eq!(key.bytes(), &[1; 32]);
        // The same again is no news.
        write(&store, true, 1).await;
        write(&store, true, 2).await;
        let key = saved.recv().await.unwrap().unlock_key.unwrap();
        assert_eq!(key.bytes(), &[2; 32]);
        cancel.cancel();
        running.await.unwrap().unwrap();
    }
}
