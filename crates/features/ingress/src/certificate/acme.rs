//! The recurring job of each ACME certificate: orders it when it is due, follows the server's renewal information, and deletes
//! the DNS records of finished orders.

use std::time::Duration;

use swarm_acme::dns::Action;
use swarm_acme::{AcmeError, Client};
use swarm_api::object::Stored;
use swarm_api::time::from_nanos;
use swarm_api::{Certificate, Cluster, DnsChallengeRecord};
use swarm_controller::changes::affects;
use swarm_controller::clock::Clock;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_dispatcher::Dispatcher;
use swarm_raft_store::{Change, Store, StoreError, View};

use super::challenge::{Leader, Provider, Settings};
use super::order::{Attempt, id_of};
use super::{schedule, source};

/// Default interval between requests for renewal information, and the bounds for the interval that the server requests.
const RENEWAL_INFO_INTERVAL: Duration = Duration::from_secs(6 * 3600);
const MIN_RENEWAL_INFO_INTERVAL: Duration = Duration::from_secs(60);
const MAX_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// Delay before a failed deletion of a record is retried.
const CLEANUP_RETRY_DELAY: Duration = Duration::from_secs(1800);
/// Delay after an attempt that could not store its outcome.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Runs one job per certificate.
pub(crate) struct AcmeController {
    pub store: Store,
    pub clock: Clock,
    pub dispatcher: Dispatcher,
}

/// One run of a job.
struct AcmeJob<'a>(Leader<'a>);

/// The state whose change makes the job due.
#[derive(Clone, PartialEq)]
pub(crate) struct Input {
    /// Time of the next order. `None` if only records must be deleted.
    due_at: Option<i64>,
    stale_records: Vec<DnsChallengeRecord>,
    /// Version of the cluster while an order is in progress, so that new settings take effect.
    settings_version: u64,
}

impl Controller for AcmeController {
    type Input = Input;
    const NAME: &'static str = "acme";
    const TIMEOUT: Duration = Duration::from_secs(4 * 3600);
    const MIN_RETRY_DELAY: Duration = RETRY_DELAY;
    const CONCURRENCY: usize = 8;

    fn is_relevant(change: &Change) -> bool {
        affects::<Certificate>(change) || affects::<Cluster>(change)
    }

    fn inputs(&self, view: &View) -> Jobs<Input> {
        let Some(cluster) = view.cluster() else { return Jobs::none() };
        let input = |certificate: &Certificate| {
            let account = cluster.acme_account().filter(|_| can_order(cluster, certificate));
            let input = Input {
                due_at: account.map(|account| schedule::order_due_at(certificate, account)),
                stale_records: certificate.stale_records.clone(),
                settings_version: certificate.order.as_ref().map_or(0, |_| cluster.version()),
            };
            let has_work = input.due_at.is_some() || !input.stale_records.is_empty();
            has_work.then(|| (certificate.id.clone(), input))
        };
        view.all::<Certificate>().filter_map(input).collect()
    }

    async fn run(&self, id: &str, _: Input) -> Result<Next, JobError> {
        let Self { store, clock, dispatcher } = self;
        let job = AcmeJob(Leader { store, clock, dispatcher });
        let advanced = job.advance(id).await;
        let cleaned_up = job.delete_stale_records(id).await;
        let mut delay = advanced?;

        // A leftover record is harmless, so it must not put the renewal on a backoff.
        if let Err(error) = cleaned_up {
            tracing::warn!(%error, "failed to delete the DNS record of an ACME challenge");
            delay = delay.min(CLEANUP_RETRY_DELAY);
        }
        Ok(Next::after(delay))
    }
}

fn can_order(cluster: &Cluster, certificate: &Certificate) -> bool {
    schedule::uses_acme(certificate) && source::acme_obstacle(cluster, certificate.host()).is_none()
}

impl AcmeJob<'_> {
    fn load(&self, id: &str) -> Option<(Certificate, Settings)> {
        let view = self.0.store.view();
        let (cluster, certificate) = (view.cluster()?, view.get::<Certificate>(id)?);
        let settings = Settings::find(cluster, certificate.host())?;
        can_order(cluster, certificate).then(|| (certificate.clone(), settings))
    }

    /// Performs the step that is due, and returns the delay until the next one.
    async fn advance(&self, id: &str) -> Result<Duration, StoreError> {
        let Some((certificate, settings)) = self.load(id) else { return Ok(MAX_INTERVAL) };
        let due_at = schedule::order_due_at(&certificate, &settings.account);
        let remaining = u64::try_from(due_at - self.0.clock.now_nanos()).unwrap_or(0);
        let remaining = Duration::from_nanos(remaining).min(MAX_INTERVAL);
        if remaining.is_zero() {
            self.order(&certificate, &settings).await?;
            return Ok(RETRY_DELAY);
        }
        if certificate.failure.is_some() {
            return Ok(remaining);
        }
        let interval = self.follow_renewal_info(&certificate, &settings).await;
        let interval = interval.unwrap_or_else(|error| {
            tracing::info!(host = certificate.host(), %error, "no ACME renewal information");
            error.retry_after
        });
        Ok(remaining.min(interval.unwrap_or(RENEWAL_INFO_INTERVAL).max(MIN_RENEWAL_INFO_INTERVAL)))
    }

    async fn order(
        &self,
        certificate: &Certificate,
        settings: &Settings,
    ) -> Result<(), StoreError> {
        let (id, host) = (&certificate.id, certificate.host());
        let attempt = Attempt { leader: self.0, settings, certificate };
        match attempt.run().await {
            Ok(None) => Ok(()),
            Ok(Some(issued)) => {
                tracing::info!(host, serial = issued.serial, "obtained an ACME certificate");
                let store = |stored: &mut Certificate| {
                    if stored.order.is_some() {
                        schedule::record_success(stored, issued.clone());
                    }
                };
                self.0.commit(id, store).await
            }
            Err(error) => {
                tracing::warn!(host, %error, "failed to obtain an ACME certificate");
                let now = self.0.clock.now_nanos();
                let store =
                    |stored: &mut Certificate| schedule::record_failure(stored, &error, now);
                self.0.commit(id, store).await
            }
        }
    }

    /// Moves the renewal into the window that the server suggests. Returns the delay that it requests until the next check.
    async fn follow_renewal_info(
        &self,
        certificate: &Certificate,
        settings: &Settings,
    ) -> Result<Option<Duration>, AcmeError> {
        let current = schedule::issued_by(certificate, &settings.account);
        let Some((current, id)) = current.zip(current.and_then(id_of)) else { return Ok(None) };
        let client = Client::connect(&settings.account, &settings.account_key).await?;
        let Some(window) = client.renewal_window(&id).await? else { return Ok(None) };
        let renew_at = schedule::time_in_window(current, window, self.0.clock.now_nanos());
        let store = |stored: &mut Certificate| {
            if let Some(stored) = stored.current.as_mut().filter(|c| c.serial == current.serial) {
                stored.renew_at = Some(from_nanos(renew_at));
            }
        };
        self.0.update(&certificate.id, store).await?;
        Ok(window.retry_after)
    }

    /// Deletes the records of finished orders. A record whose provider was removed is abandoned.
    async fn delete_stale_records(&self, id: &str) -> Result<(), AcmeError> {
        while let Some((record, provider)) = self.first_stale_record(id) {
            if let Some(provider) = provider {
                self.0.change_record(id, &provider, Action::Cleanup, &record).await?;
            }
            self.0.update(id, |c| c.stale_records.retain(|stale| *stale != record)).await?;
        }
        Ok(())
    }

    fn first_stale_record(&self, id: &str) -> Option<(DnsChallengeRecord, Option<Provider>)> {
        let view = self.0.store.view();
        let record = view.get::<Certificate>(id)?.stale_records.first()?;
        Some((record.clone(), Provider::find(view.cluster()?, &record.provider)))
    }
}
