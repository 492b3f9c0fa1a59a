//! Protects the lifetimes of join tokens and API clients from wrong clocks.
//!
//! Those that were created while the clock was ahead would be accepted for longer than was requested,
//! so their dates are corrected. An expiry is stored, so that a clock that is set back cannot undo it.

use std::time::Duration;

use prost_types::Timestamp;
use swarm_api::time::UnixTime;
use swarm_api::{ApiClient, Cluster};
use swarm_controller::changes::affects;
use swarm_controller::clock::Clock;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_raft_store::{Change, Store, StoreError, Transaction, View};

/// Difference between the clocks of two leaders that is not corrected.
const MAX_SKEW: Duration = Duration::from_secs(60);
/// Interval between checks while there are credentials that have not expired.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Moves credentials from the future to the present, with their original lifetime, and ends those
/// that have expired. Runs on the leader, which starts it again after a step of its clock.
pub struct CredentialDates {
    pub store: Store,
    pub clock: Clock,
}

impl Controller for CredentialDates {
    /// Whether there are credentials that have not expired.
    type Input = bool;
    const NAME: &'static str = "credential-dates";

    fn is_relevant(change: &Change) -> bool {
        affects::<Cluster>(change) || change.is_account()
    }

    fn inputs(&self, view: &View) -> Jobs<bool> {
        Jobs::with_input(Some(has_credentials(view)))
    }

    async fn run(&self, _: &str, has_credentials: bool) -> Result<Next, JobError> {
        if !has_credentials {
            return Ok(Next::on_change());
        }

        if needs_correction(&self.store.view(), &self.clock) {
            self.store.transact(self.clock.now(), |tx| correct_all(tx, &self.clock)).await?;
        }
        Ok(Next::after(RECHECK_INTERVAL))
    }
}

fn has_credentials(view: &View) -> bool {
    let root_ca = view.cluster().and_then(|cluster| cluster.root_ca.as_ref());
    let mut tokens = root_ca.into_iter().flat_map(|root_ca| &root_ca.temporary_tokens);

    view.clients().any(|client| !client.expired) || tokens.any(|token| token.expires_at.is_some())
}

/// The times by which credentials are judged.
#[derive(Clone, Copy)]
struct Times {
    /// A clock that has just stepped back may be the wrong one, and would end good credentials.
    latest: UnixTime,
    /// Excludes the recent steps of the clock: a forward one would end good credentials permanently,
    /// and a backward one would extend them.
    accepted: UnixTime,
}

impl Times {
    /// Returns `None` if the clock is before the creation of the cluster, and so was reset.
    fn read(view: &View, clock: &Clock) -> Option<Self> {
        let latest = clock.now() + clock.lag();
        let is_plausible = !view.cluster()?.was_created_after(latest);
        is_plausible.then(|| Self { latest, accepted: clock.accepted_time() })
    }

    fn correct_client(self, client: &mut ApiClient) {
        correct(&mut client.created_at, &mut client.expires_at, self.latest);
        client.expired |= has_passed(client.expires_at, self.accepted);
    }

    /// Returns the cluster with corrected join tokens, or `None` if all of them are right.
    fn corrected_tokens(self, view: &View) -> Option<Cluster> {
        let stored = view.cluster()?;
        let mut cluster = stored.clone();

        for token in cluster.root_ca.iter_mut().flat_map(|root_ca| &mut root_ca.temporary_tokens) {
            correct(&mut token.created_at, &mut token.expires_at, self.latest);
            // The record remains as that of a revoked token, because `node add` reads which node has
            // used it.
            if has_passed(token.expires_at, self.accepted) {
                token.expires_at = None;
            }
        }
        (cluster != *stored).then_some(cluster)
    }
}

fn needs_correction(view: &View, clock: &Clock) -> bool {
    let Some(times) = Times::read(view, clock) else { return false };
    let is_wrong = |stored: &ApiClient| {
        let mut client = stored.clone();
        times.correct_client(&mut client);
        client != *stored
    };
    view.clients().any(is_wrong) || times.corrected_tokens(view).is_some()
}

fn correct_all(tx: &mut Transaction, clock: &Clock) -> Result<(), StoreError> {
    let Some(times) = Times::read(tx.view(), clock) else { return Ok(()) };
    if let Some(cluster) = times.corrected_tokens(tx.view()) {
        tx.update(cluster)?;
    }
    tx.update_clients(|client| times.correct_client(client))
}

fn has_passed(time: Option<Timestamp>, now: UnixTime) -> bool {
    time.is_some_and(|time| UnixTime::from(time) <= now)
}

fn correct(created_at: &mut Option<Timestamp>, expires_at: &mut Option<Timestamp>, now: UnixTime) {
    let error = created_at.map_or(now, UnixTime::from).saturating_duration_since(now);
    if error > MAX_SKEW {
        *created_at = Some(now.into());
        *expires_at = expires_at.map(|time| (UnixTime::from(time) - error).into());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::SystemTime;

    use parking_lot::Mutex;
    use swarm_api::{Annotations, ClusterSpec, RootCa, TemporaryJoinToken};

    use super::*;

    const DAY: Duration = Duration::from_secs(24 * 3600);

    /// Returns a store with a client and a token that are valid for a day from `created`.
    async fn store_with_credentials(created: UnixTime) -> Store {
        let created_at = Some(created.into());
        let expires_at = Some((created + DAY).into());
        let token = TemporaryJoinToken { created_at, expires_at, ..Default::default() };
        let annotations = Some(Annotations { name: "default".into(), ..Default::default() });
        let cluster = Cluster {
            id: "c1".into(),
            spec: Some(ClusterSpec { annotations, ..Default::default() }),
            cluster_version: "0.2".into(),
            root_ca: Some(RootCa { temporary_tokens: vec![token], ..Default::default() }),
            ..Cluster::default()
        };

        let store = Store::standalone();
        store.transact(UnixTime::EPOCH, |tx| tx.create(cluster.clone())).await.unwrap();
        let client = ApiClient { id: "a1".into(), created_at, expires_at, ..Default::default() };
        store.transact(UnixTime::EPOCH, |tx| tx.put_client(client.clone())).await.unwrap();
        store
    }

    async fn expiries_after_run(store: &Store, clock: Clock) -> [Option<Timestamp>; 2] {
        let controller = CredentialDates { store: store.clone(), clock };
        assert!(controller.run("", true).await.is_ok());

        let view = store.view();
        let root_ca = view.cluster().unwrap().root_ca.as_ref().unwrap();
        [view.client("a1").unwrap().expires_at, root_ca.temporary_tokens[0].expires_at]
    }

    async fn assert_expires(store: &Store, clock: Clock) {
        assert_eq!(expiries_after_run(store, clock).await[1], None);
        assert!(store.view().client("a1").unwrap().expired);
    }

    #[tokio::test]
    async fn credentials_from_a_clock_that_was_ahead_keep_only_their_lifetime() {
        let now = UnixTime::from(SystemTime::now());
        let store = store_with_credentials(now + DAY * 365).await;

        let expiries = expiries_after_run(&store, Clock::new(move || now.into())).await;
        assert_eq!(expiries, [Some((now + DAY).into()); 2]);
    }

    #[tokio::test]
    async fn expiry_is_stored_unless_a_step_has_caused_it() {
        let store = store_with_credentials(SystemTime::now().into()).await;
        let clock = Clock::with_steps(|| SystemTime::now() + DAY * 2);

        let unexpired = store.view();
        assert_expires(&store, clock.clone()).await;

        clock.resume(Clock::system().checkpoint());
        assert!(!needs_correction(&unexpired, &clock));
    }

    #[tokio::test]
    async fn clock_that_steps_back_extends_no_credentials() {
        let store = store_with_credentials(UnixTime::from(SystemTime::now()) - DAY * 2).await;
        let clock = Clock::with_steps(|| SystemTime::now() - DAY * 3 / 2);
        clock.resume(Clock::system().checkpoint());

        assert_expires(&store, clock).await;
    }

    #[tokio::test]
    async fn clock_that_steps_back_ends_no_credentials() {
        let now = UnixTime::from(SystemTime::now());
        let store = store_with_credentials(now).await;

        let time = Arc::new(Mutex::new(now));
        let source = Arc::clone(&time);
        let clock = Clock::with_steps(move || (*source.lock()).into());
        *time.lock() = now - DAY * 365;

        assert_eq!(expiries_after_run(&store, clock).await, [Some((now + DAY).into()); 2]);
    }
}
