//! This node's membership in a cluster: `join` gets it in, `member` is what it does there, `leave` gets it out.
//!
//! There is at most one membership. While the keys on the disk are locked, the node only waits for `unlock`.

mod announce;
mod certificate;
mod cleanup;
mod enrollment;
mod join;
mod key_store;
mod leave;
mod managers;
mod member;
mod relocation;
mod unlock;

use std::sync::Arc;

use anyhow::{Context, Result};
use swarm_ca::StoredIdentity;
use tokio::sync::Mutex;

pub use self::enrollment::with_default_port;
pub use self::member::Member;
pub use self::unlock::{LOCKED, LockedState};
use crate::host::Host;
use crate::recover::force;
use crate::state::StateDir;
use crate::state::settings::Settings;

/// The place of the node's membership.
pub struct Membership {
    pub host: Arc<Host>,
    /// The lock is held while a membership begins or ends.
    member: Mutex<Option<Member>>,
    /// Set while the node waits for the unlock key.
    locked: parking_lot::Mutex<Option<LockedState>>,
}

impl Membership {
    /// Continues the membership that the disk tells of, if there is one.
    pub async fn resume(host: Arc<Host>) -> Result<Self> {
        force::finish(&host.state).context("finish making a new cluster")?;
        if host.args.force_new_cluster {
            force_new_cluster(&host).await?;
        }
        let membership =
            Self { host, member: Mutex::default(), locked: parking_lot::Mutex::default() };
        let host = &membership.host;
        match load(&host.state)? {
            (Some(stored), Some(settings)) => match membership.check_lock(stored, &settings)? {
                Some(identity) => {
                    let member = Member::resume(host, identity, settings).await?;
                    *membership.member.lock().await = Some(member);
                }
                None => tracing::warn!("this manager is locked and waits for 'swarmctl unlock'"),
            },
            (None, None) => {}
            // An init or join was cut off before anything referred to its files.
            _ => host.state.wipe().context("remove what an interrupted init or join left")?,
        }
        Ok(membership)
    }

    /// Ends what the membership runs here. Containers go on, and the next daemon continues the membership.
    pub async fn stop(&self) {
        if let Some(member) = self.member.lock().await.take() {
            member.stop().await;
        }
    }

    /// Waits while a membership begins or ends.
    pub async fn member(&self) -> Option<Member> {
        self.member.lock().await.clone()
    }

    /// As [`Self::member`], but `None` while a membership begins or ends.
    pub fn try_member(&self) -> Option<Member> {
        self.member.try_lock().ok()?.clone()
    }

    /// Continues the membership after its files were unlocked or changed.
    async fn reload(&self) -> Result<Member> {
        let state = &self.host.state;
        let settings = state.settings().context("load the settings")?;
        let settings = settings.context("the node's settings are missing")?;
        match state.identity().context("load the identity")? {
            Some(StoredIdentity::Unlocked(identity)) => {
                Member::resume(&self.host, *identity, settings).await
            }
            Some(StoredIdentity::Locked(_)) => anyhow::bail!("this node is locked"),
            None => anyhow::bail!("this node is in no cluster"),
        }
    }
}

/// Reads the identity and the settings. If a member has lost one of them, the error says what to do.
fn load(state: &StateDir) -> Result<(Option<StoredIdentity>, Option<Settings>)> {
    let dir = state.root().display();
    let remedy = || {
        format!(
            "this node cannot go on as the member that it was: put the file back from a copy, or \
             move {dir} away, start swarmd and join again ('swarmd recover' if no other manager \
             is left)"
        )
    };
    let identity = state.identity().with_context(remedy)?;
    let settings = state.settings().with_context(remedy)?;
    let missing = match (&identity, &settings) {
        _ if !state.has_membership() => return Ok((identity, settings)),
        (None, _) => "its identity is missing",
        (_, None) => "its settings are missing",
        _ => return Ok((identity, settings)),
    };
    Err(anyhow::anyhow!("{missing} in {dir}").context(remedy()))
}

async fn force_new_cluster(host: &Host) -> Result<()> {
    let (state, advertise) = (host.state.clone(), host.args.advertise_addr.clone());
    let addresses = force::AddressOverrides { listen: None, advertise };
    let work = move || force::run_at_startup(&state, &addresses);
    tokio::task::spawn_blocking(work).await?.context("--force-new-cluster")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_identity_reports_remedy_and_preserves_state() {
        let dir = tempfile::tempdir().unwrap();
        let state = StateDir::new(dir.path());
        assert!(matches!(load(&state), Ok((None, None))));
        std::fs::create_dir_all(state.agent()).unwrap();
        let error = format!("{:#}", load(&state).err().unwrap());
        assert!(error.contains("join again") && error.contains("identity is missing"), "{error}");
        let identity = state.root().join("certificates/swarm-node.pem");
        std::fs::create_dir_all(identity.parent().unwrap()).unwrap();
        std::fs::write(&identity, "").unwrap();
        let error = format!("{:#}", load(&state).err().unwrap());
        assert!(error.contains("join again") && error.contains("swarm-node.pem"), "{error}");
        assert!(state.agent().exists());
    }
}
