//! Cluster membership of this node. The `join` module enters a cluster, `member` runs the node in
//! it, and `leave` exits it.
//!
//! A node has at most one membership. While its keys are locked, the node only waits for
//! `swarmctl cluster unlock`.

mod announce;
mod certificate;
mod cleanup;
mod clock;
mod enrollment;
mod join;
mod join_alias;
mod key_store;
mod leave;
mod manager_search;
mod managers;
mod member;
mod peer_check;
mod public_address;
mod relocation;
mod unlock;

use std::sync::Arc;

use anyhow::{Context, Result};
use swarm_ca::StoredIdentity;
use tokio::sync::Mutex;

pub use self::enrollment::with_default_port;
pub use self::member::Member;
pub use self::unlock::{LOCKED_MESSAGE, LockedState};
use crate::host::Host;
use crate::recover::force;
use crate::state::StateDir;
use crate::state::settings::Settings;

/// Holds the node's current membership, if any.
pub struct Membership {
    pub host: Arc<Host>,
    /// The mutex is held while a membership starts or stops.
    member: Mutex<Option<Member>>,
    /// Set while the node waits for the unlock key.
    locked_state: parking_lot::Mutex<Option<LockedState>>,
}

impl Membership {
    /// Resumes the membership stored on disk, if any.
    pub async fn resume(host: Arc<Host>) -> Result<Self> {
        force::finish_store_swap(&host.state_dir)
            .context("failed to complete --force-new-cluster")?;
        if host.args.force_new_cluster {
            force_new_cluster(&host).await?;
        }

        let membership =
            Self { host, member: Mutex::default(), locked_state: parking_lot::Mutex::default() };
        let host = &membership.host;
        unlock::unlock_after_upgrade(host);

        match load_identity_and_settings(&host.state_dir)? {
            (Some(stored), Some(settings)) => {
                match membership.identity_or_mark_locked(stored, &settings)? {
                    Some(identity) => {
                        let member = Member::resume(host, identity, settings).await?;
                        *membership.member.lock().await = Some(member);
                    }
                    None => tracing::warn!(
                        "manager is locked; run 'swarmctl cluster unlock' to unlock it"
                    ),
                }
            }
            (None, None) => {}
            // Only one of the two files exists: an init or join was interrupted before the node
            // became a member.
            _ => host
                .state_dir
                .wipe()
                .context("failed to clean up after an interrupted init or join")?,
        }

        Ok(membership)
    }

    /// Stops the membership's services. Containers keep running, and the next daemon resumes the
    /// membership.
    pub async fn stop(&self) {
        if let Some(member) = self.member.lock().await.take() {
            member.stop().await;
        }
    }

    /// Returns the current member, waiting if a membership is starting or stopping.
    pub async fn member(&self) -> Option<Member> {
        self.member.lock().await.clone()
    }

    /// Like [`Self::member`], but returns `None` instead of waiting.
    pub fn try_member(&self) -> Option<Member> {
        self.member.try_lock().ok()?.clone()
    }

    /// Resumes the membership after its files were unlocked or modified.
    async fn reload(&self) -> Result<Member> {
        let state = &self.host.state_dir;
        let settings = state.settings().context("failed to load node settings")?;
        let settings = settings.context("the node's settings are missing")?;

        match state.identity().context("failed to load node identity")? {
            Some(StoredIdentity::Unlocked(identity)) => {
                Member::resume(&self.host, *identity, settings).await
            }
            Some(StoredIdentity::Locked(_)) => anyhow::bail!("this node is locked"),
            None => anyhow::bail!("this node is not part of a cluster"),
        }
    }
}

/// Loads the identity and the settings. If a member is missing either, the error includes recovery
/// instructions.
fn load_identity_and_settings(
    state: &StateDir,
) -> Result<(Option<StoredIdentity>, Option<Settings>)> {
    let dir = state.root().display();
    let recovery_hint = || {
        format!(
            "failed to resume cluster membership: restore the file from a backup, or move {dir} \
             aside, restart swarmd and join again (run 'swarmd recover' if no other manager \
             remains)"
        )
    };

    let identity = state.identity().with_context(recovery_hint)?;
    let settings = state.settings().with_context(recovery_hint)?;

    // Only a node that has become a member must have both files.
    if !state.has_membership() {
        return Ok((identity, settings));
    }
    let missing = match (&identity, &settings) {
        (None, _) => "node identity is missing",
        (_, None) => "node settings are missing",
        (Some(_), Some(_)) => return Ok((identity, settings)),
    };
    Err(anyhow::anyhow!("{missing} in {dir}").context(recovery_hint()))
}

async fn force_new_cluster(host: &Host) -> Result<()> {
    let state = host.state_dir.clone();
    let addresses =
        force::AddressOverrides { listen: None, advertise: host.args.advertise_addr.clone() };

    tokio::task::spawn_blocking(move || force::run_at_startup(&state, &addresses))
        .await?
        .context("--force-new-cluster")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_identity_reports_hint_and_preserves_state() {
        let dir = tempfile::tempdir().unwrap();
        let state = StateDir::new(dir.path());
        assert!(matches!(load_identity_and_settings(&state), Ok((None, None))));
        std::fs::create_dir_all(state.agent_dir()).unwrap();
        let error = format!("{:#}", load_identity_and_settings(&state).err().unwrap());
        assert!(error.contains("join again") && error.contains("identity is missing"), "{error}");
        let identity = state.root().join("certificates/swarm-node.pem");
        std::fs::create_dir_all(identity.parent().unwrap()).unwrap();
        std::fs::write(&identity, "").unwrap();
        let error = format!("{:#}", load_identity_and_settings(&state).err().unwrap());
        assert!(error.contains("join again") && error.contains("swarm-node.pem"), "{error}");
        assert!(state.agent_dir().exists());
    }
}
