//! Rotation of the secret shared by encrypted networks. The secret is rotated every 12 hours or on
//! request, after which every node generates a new key. Nodes that are temporarily cut off from the
//! managers can still communicate using earlier secrets.

use std::time::{Duration, SystemTime};

use swarm_access::error::ApiError;
use swarm_api::time::{UnixTime, timestamp};
use swarm_api::{Cluster, TunnelSecret};
use swarm_controller::changes::affects;
use swarm_controller::clock::Clock;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_raft_store::{Change, Store, View};

/// Maximum age of the current secret.
const ROTATION_INTERVAL: Duration = Duration::from_secs(12 * 3600);
/// Number of retained secrets. Covers nodes that are disconnected from the managers for up to a
/// day.
const MAX_SECRETS: usize = 3;
const SECRET_LEN: usize = 32;
/// Maximum interval between expiry checks, because the wall clock may be adjusted.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Adds a new current secret and discards the oldest if the limit is exceeded.
pub fn rotate(cluster: &mut Cluster, now: SystemTime, secret_bytes: [u8; SECRET_LEN]) {
    let secrets = &mut cluster.keys.get_or_insert_default().tunnel_secrets;
    let epoch = secrets.first().map_or(1, |newest| newest.epoch + 1);
    let created_at = Some(timestamp(now));
    secrets.insert(0, TunnelSecret { epoch, secret: secret_bytes.to_vec(), created_at });
    secrets.truncate(MAX_SECRETS);
}

/// Returns the time until the next rotation is due.
fn time_until_rotation(cluster: &Cluster, now: SystemTime) -> Duration {
    let newest = cluster.keys.as_ref().and_then(|c| c.tunnel_secrets.first());
    let Some(newest) = newest else { return Duration::ZERO };

    let created_at = newest.created_at.as_ref().map_or(UnixTime::EPOCH, UnixTime::from);
    // A secret that was created while the clock was far ahead would otherwise never be replaced.
    if created_at > UnixTime::from(now) + ROTATION_INTERVAL {
        return Duration::ZERO;
    }

    let age = UnixTime::from(now).saturating_duration_since(created_at);
    ROTATION_INTERVAL.saturating_sub(age)
}

/// Creates the initial secret and rotates it periodically. Runs on the leader.
pub struct TunnelSecretRotation {
    pub store: Store,
    pub clock: Clock,
}

impl Controller for TunnelSecretRotation {
    type Input = ();
    const NAME: &'static str = "tunnel-secret-rotation";

    fn is_relevant(change: &Change) -> bool {
        affects::<Cluster>(change)
    }

    fn inputs(&self, _: &View) -> Jobs<()> {
        Jobs::single()
    }

    async fn run(&self, _: &str, (): ()) -> Result<Next, JobError> {
        let now = self.clock.system_time();
        let remaining = self.store.view().cluster().map(|c| time_until_rotation(c, now));
        let Some(remaining) = remaining else { return Ok(Next::on_change()) };

        if remaining.is_zero() {
            rotate_if_due(&self.store, &self.clock).await?;
        }
        Ok(Next::after(remaining.min(CHECK_INTERVAL)))
    }
}

async fn rotate_if_due(store: &Store, clock: &Clock) -> Result<(), ApiError> {
    let now = clock.system_time();
    let secret_bytes = rand::random();
    store
        .transact(clock.now(), |tx| {
            let Some(mut cluster) = tx.view().cluster().cloned() else { return Ok(()) };
            // A manual rotation may have happened concurrently.
            if !time_until_rotation(&cluster, now).is_zero() {
                return Ok(());
            }

            rotate(&mut cluster, now, secret_bytes);
            Ok::<_, ApiError>(tx.update(cluster)?)
        })
        .await
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use swarm_controller::changes::wait_for_change;
    use tokio_util::sync::CancellationToken;

    use super::*;

    #[test]
    fn rotates_every_twelve_hours_and_retains_recent_secrets() {
        let mut cluster = Cluster::default();
        let at_hour = |hours: u64| UNIX_EPOCH + Duration::from_secs(1_000_000 + hours * 3600);
        assert_eq!(time_until_rotation(&cluster, at_hour(0)), Duration::ZERO);
        rotate(&mut cluster, at_hour(0), [1; SECRET_LEN]);
        assert_eq!(time_until_rotation(&cluster, at_hour(0)), ROTATION_INTERVAL);
        assert_eq!(time_until_rotation(&cluster, at_hour(11)), Duration::from_secs(3600));
        assert_eq!(time_until_rotation(&cluster, at_hour(13)), Duration::ZERO);
        for hours in 1..20 {
            rotate(&mut cluster, at_hour(hours), [2; SECRET_LEN]);
        }
        let secrets = &cluster.keys.as_ref().unwrap().tunnel_secrets;
        let epochs: Vec<u64> = secrets.iter().map(|s| s.epoch).collect();
        assert_eq!(epochs, [20, 19, 18]);
        assert_eq!(time_until_rotation(&cluster, at_hour(18)), ROTATION_INTERVAL);
        assert_eq!(
            time_until_rotation(&cluster, at_hour(0)),
            Duration::ZERO,
            "a large backward clock jump should not postpone the rotation"
        );
    }

    #[tokio::test]
    async fn creates_exactly_one_initial_secret() {
        let store = Store::standalone();
        let cancel = CancellationToken::new();
        let mut controllers = swarm_controller::Controllers::default();
        controllers.add(TunnelSecretRotation { store: store.clone(), clock: Clock::system() });
        let handle = tokio::spawn(controllers.run(
            store.clone(),
            Clock::system(),
            Default::default(),
            cancel.clone(),
        ));
        let annotations = swarm_api::Annotations { name: "default".into(), ..Default::default() };
        let spec = swarm_api::ClusterSpec { annotations: Some(annotations), ..Default::default() };
        let cluster = Cluster { id: "c1".into(), spec: Some(spec), ..Cluster::default() };
        let mut commits = store.subscribe();
        store.transact(UnixTime::EPOCH, |tx| tx.create(cluster.clone())).await.unwrap();
        wait_for_change(&mut commits, affects::<Cluster>).await;
        wait_for_change(&mut commits, affects::<Cluster>).await;
        let secrets = || store.view().cluster().unwrap().keys.clone().unwrap().tunnel_secrets;
        assert_eq!(secrets().len(), 1);
        assert_eq!(secrets()[0].secret.len(), SECRET_LEN);
        cancel.cancel();
        handle.await.unwrap();
    }
}
