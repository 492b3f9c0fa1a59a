//! The node's copy of the trust policy, which also applies while no manager is reachable.

use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use prost::Message;
use swarm_agent::session_state::SessionState;
use swarm_api::image::trust::ANY_IMAGE;
use swarm_api::{NodeTrustPolicy, TrustPolicy, TrustRule};
use swarm_disk::checksum;
use swarm_rpc::SessionMessage;
use tokio::sync::watch;

use super::PolicyLocation;

/// Name of the file in [`PolicyLocation::dir`].
const FILE: &str = "trust-policy";

/// Provides the policy of the latest session, including that of an earlier daemon.
pub(super) struct PolicyStore {
    location: PolicyLocation,
    session: watch::Receiver<SessionState>,
    /// The last policy received. `None` if it has no rules.
    last: Mutex<Option<NodeTrustPolicy>>,
}

impl std::fmt::Debug for PolicyStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PolicyStore").finish_non_exhaustive()
    }
}

impl PolicyStore {
    /// Loads the stored policy. If it is unreadable, all images are rejected until a manager sends
    /// the policy.
    pub(super) async fn open(
        location: PolicyLocation,
        session: watch::Receiver<SessionState>,
    ) -> Self {
        let last = match tokio::fs::read(path(&location)).await.and_then(|bytes| decode(&bytes)) {
            Ok(policy) => Some(policy),
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => {
                tracing::error!(%error, "failed to read the trust policy, rejecting all images");
                Some(deny_all())
            }
        };
        Self { location, session, last: Mutex::new(last) }
    }

    /// Returns the policy, or `None` if there are no rules.
    pub(super) fn current(&self) -> Option<NodeTrustPolicy> {
        if let Some(message) = &self.session.borrow().message {
            return with_rules(message);
        }

        // A node that has left its cluster is no longer subject to that cluster's policy.
        let last = self.last.lock();
        if last.is_some() && (self.location.has_membership)() { last.clone() } else { None }
    }

    /// Stores each policy that a session delivers. A failed write is repeated with the next change
    /// of the session.
    pub(super) async fn persist_changes(self: Arc<Self>) {
        let mut session = self.session.clone();
        // `None` if the content of the file is unknown.
        let mut stored: Option<Option<NodeTrustPolicy>> = None;

        loop {
            let received = session.borrow_and_update().message.as_ref().map(with_rules);
            match received {
                None => stored = None,
                Some(policy) if stored.as_ref() == Some(&policy) => {}
                Some(policy) => {
                    self.last.lock().clone_from(&policy);
                    stored = match self.write(policy.clone()).await {
                        Ok(()) => Some(policy),
                        Err(error) => {
                            tracing::warn!(%error, "failed to store the trust policy");
                            None
                        }
                    };
                }
            }

            if session.changed().await.is_err() {
                return;
            }
        }
    }

    async fn write(&self, policy: Option<NodeTrustPolicy>) -> io::Result<()> {
        let path = path(&self.location);

        tokio::task::spawn_blocking(move || match policy {
            Some(policy) => {
                let content = checksum::prepend_field(&policy.encode_to_vec());
                swarm_disk::write_atomic(&path, 0o600, &content).map(drop)
            }
            None if path.exists() => std::fs::remove_file(&path),
            None => Ok(()),
        })
        .await?
    }
}

fn path(location: &PolicyLocation) -> PathBuf {
    location.dir.join(FILE)
}

fn with_rules(message: &SessionMessage) -> Option<NodeTrustPolicy> {
    let policy = message.trust_policy.as_ref().filter(|policy| policy.evaluator().is_some())?;
    Some(NodeTrustPolicy { version: 0, ..policy.clone() })
}

fn decode(bytes: &[u8]) -> io::Result<NodeTrustPolicy> {
    let policy =
        checksum::strip_field(bytes).and_then(|content| NodeTrustPolicy::decode(content).ok());
    let policy = policy.filter(|policy| policy.evaluator().is_some());
    policy.ok_or_else(|| io::Error::new(ErrorKind::InvalidData, "the file is corrupt"))
}

fn deny_all() -> NodeTrustPolicy {
    let rules = vec![TrustRule { prefix: ANY_IMAGE.into(), deny: true, ..TrustRule::default() }];
    let policy = Some(TrustPolicy { rules, ..TrustPolicy::default() });
    NodeTrustPolicy { policy, ..NodeTrustPolicy::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn policy_outlives_the_daemon_but_not_the_membership() {
        let dir = tempfile::tempdir().unwrap();
        let agent_dir = dir.path().join("agent");
        let location = PolicyLocation {
            dir: agent_dir.clone(),
            has_membership: Arc::new(move || agent_dir.exists()),
        };
        std::fs::create_dir_all(&location.dir).unwrap();
        let open = || PolicyStore::open(location.clone(), watch::channel(Default::default()).1);
        assert_eq!(open().await.current(), None);

        let policy = NodeTrustPolicy { registry_hosts: vec!["m1:5000".into()], ..deny_all() };
        let message = SessionMessage { trust_policy: Some(policy.clone()), ..Default::default() };
        let state = SessionState { message: Some(message), ..SessionState::default() };
        let session = watch::channel(state).1;
        Arc::new(PolicyStore::open(location.clone(), session).await).persist_changes().await;
        assert_eq!(open().await.current(), Some(policy));

        // The file still decodes, but its only rule no longer matches all images.
        let mut contents = std::fs::read(path(&location)).unwrap();
        let position = contents.iter().position(|byte| *byte == b'*').unwrap();
        contents[position] = b'j';
        std::fs::write(path(&location), contents).unwrap();
        assert_eq!(open().await.current(), Some(deny_all()));

        std::fs::write(path(&location), "").unwrap();
        let store = open().await;
        assert_eq!(store.current(), Some(deny_all()), "a corrupt file must fail closed");
        std::fs::remove_dir_all(&location.dir).unwrap();
        assert_eq!(store.current(), None);
    }
}
