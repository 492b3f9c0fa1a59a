//! Maintains one certificate object per host, with everything that does not require an ACME server.

use std::time::{Duration, SystemTime};

use swarm_access::error::ApiError;
use swarm_api::id::{Id, IdBuf};
use swarm_api::ingress::certificate::name;
use swarm_api::ingress::route::effective_routes;
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::{
    Annotations, Certificate, CertificateIssuer, CertificateProblem, Cluster, IssuedCertificate,
    Node, RouteCertificate, Secret, Service, id,
};
use swarm_ca::CaError;
use swarm_ca::http::HttpAuthority;
use swarm_controller::changes::affects;
use swarm_controller::clock::Clock;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_identity::http_authority;
use swarm_raft_store::{Action, Change, Store, StoreError, Transaction, View};

use super::exposure::{self, Entitlements};
use super::source::{self, SecretError, SecretPair};
use super::{hook, schedule};

/// Time for which an ACME certificate is kept without a route, so that a redeployment does not
/// order it again.
const RETENTION: Duration = Duration::from_secs(30 * 24 * 3600);
/// Maximum number of retained certificates. Hosts that never got one are removed first, because an
/// operator can add any number of them, and then the oldest.
pub(super) const MAX_UNUSED: usize = 1000;
/// Twice the lifetime that a certificate from the cluster's CA normally has.
const MAX_REMAINING_LIFETIME: Duration = Duration::from_secs(180 * 24 * 3600);
/// Maximum number of certificates in one transaction.
const BATCH_SIZE: usize = 32;
/// Interval between checks for due renewals and removals.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// A planned write. It is skipped if the object has changed since.
enum Write {
    Put(Box<Certificate>),
    Remove { id: IdBuf<Certificate>, version: u64 },
}

/// Creates, renews and removes the certificate objects.
pub(crate) struct CertificateInventory {
    pub store: Store,
    pub clock: Clock,
}

impl Controller for CertificateInventory {
    type Input = ();
    const NAME: &'static str = "certificates";

    fn is_relevant(change: &Change) -> bool {
        affects_certificates(change)
    }

    fn inputs(&self, _: &View) -> Jobs<()> {
        Jobs::single()
    }

    async fn run(&self, _: &str, (): ()) -> Result<Next, JobError> {
        let has_more = pass(&self.store, &self.clock).await?;
        Ok(if has_more { Next::immediately() } else { Next::after(CHECK_INTERVAL) })
    }
}

fn affects_certificates(change: &Change) -> bool {
    match (change.object::<Service>(), change.old::<Service>()) {
        (Some(new), Some(old)) if change.action == Action::Updated => {
            effective_routes(new) != effective_routes(old)
        }
        (Some(service), _) => service.is_routed(),
        (None, _) => {
            affects::<Certificate>(change)
                || affects::<Secret>(change)
                || affects::<Cluster>(change)
                || affects_key_holders(change)
        }
    }
}

/// Returns whether a node has joined, left or returned, or has changed what constraints can match.
fn affects_key_holders(change: &Change) -> bool {
    let Some(new) = change.object::<Node>() else { return false };
    let Some(old) = change.old::<Node>().filter(|_| change.action == Action::Updated) else {
        return true;
    };
    old.spec != new.spec
        || old.role != new.role
        || old.description != new.description
        || old.status != new.status
}

/// Commits one batch of changes. Returns whether there may be more.
pub(super) async fn pass(store: &Store, clock: &Clock) -> Result<bool, ApiError> {
    let now = clock.system_time();
    let retention_time = clock.retention_time();
    let clock_lag = clock.lag();
    let view = store.view();
    let Some(cluster) = view.cluster() else {
        return Ok(false);
    };

    // The first pass of a cluster only creates the CA.
    let Some(authority) = http_authority::authority(cluster) else {
        let create = store.transact(UnixTime::from(now), |tx| {
            let Some(mut cluster) = tx.view().cluster().cloned() else { return Ok(false) };
            http_authority::add_authority(&mut cluster, now).map_err(internal)?;
            tx.update(cluster)?;
            Ok::<_, ApiError>(true)
        });
        return create.await;
    };

    let planned = tokio::task::spawn_blocking(move || {
        plan(&view, &authority, now, retention_time, clock_lag)
    })
    .await;
    let writes = planned.map_err(internal)?.map_err(internal)?;
    if writes.is_empty() {
        return Ok(false);
    }

    store
        .transact(UnixTime::from(now), |tx| writes.iter().try_for_each(|write| apply(tx, write)))
        .await?;
    Ok(true)
}

fn internal(error: impl ToString) -> ApiError {
    ApiError::Internal(error.to_string())
}

fn apply(tx: &mut Transaction, write: &Write) -> Result<(), StoreError> {
    match write {
        Write::Put(new) if new.meta.is_none() => tx.create(Certificate::clone(new)),
        Write::Put(new) if has_version(tx, new.id(), new.version()) => {
            tx.update(Certificate::clone(new))
        }
        Write::Remove { id, version } if has_version(tx, id, *version) => {
            hook::remove_job(tx, id)?;
            tx.remove::<Certificate>(id)
        }
        _ => Ok(()),
    }
}

fn has_version(tx: &Transaction, id: &Id<Certificate>, version: u64) -> bool {
    tx.view().get::<Certificate>(id).is_some_and(|stored| stored.version() == version)
}

/// Returns up to `BATCH_SIZE` writes. Hosts with routes take precedence over unused certificates.
fn plan(
    view: &View,
    authority: &HttpAuthority,
    now: SystemTime,
    retention_time: UnixTime,
    clock_lag: Duration,
) -> Result<Vec<Write>, CaError> {
    let Some(cluster) = view.cluster() else { return Ok(Vec::new()) };
    let entitlements = &Entitlements::new(view);
    let planner =
        Planner { view, cluster, authority, entitlements, now, retention_time, clock_lag };
    let requested = source::requested(view);

    let mut writes = Vec::new();
    for (host, selected) in &requested {
        let stored = view.by_name::<Certificate>(name(host));
        let mut certificate = stored.cloned().unwrap_or_else(|| new_certificate(host));
        planner.update(&mut certificate, *selected)?;

        if stored != Some(&certificate) {
            writes.push(Write::Put(Box::new(certificate)));
        }
        if writes.len() >= BATCH_SIZE {
            return Ok(writes);
        }
    }

    let unused =
        view.all::<Certificate>().filter(|certificate| !requested.contains_key(certificate.host()));
    let remaining = BATCH_SIZE - writes.len();
    writes.extend(retire(unused.collect(), entitlements, retention_time).take(remaining));
    Ok(writes)
}

fn new_certificate(host: &str) -> Certificate {
    let annotations = Some(Annotations { name: name(host).into(), ..Annotations::default() });
    Certificate { id: id::random_id(), annotations, ..Certificate::default() }
}

/// Returns the writes that mark or remove the certificates without a route.
fn retire(
    mut unused: Vec<&Certificate>,
    entitlements: &Entitlements<'_>,
    now: UnixTime,
) -> impl Iterator<Item = Write> {
    // The certificates that are most worth keeping come first. An operator must not be able to
    // evict the charges of its stack by adding hosts.
    unused.sort_by_key(|certificate| {
        let is_charged = !certificate.charges.is_empty();
        std::cmp::Reverse((
            is_issued_by_acme(certificate),
            is_charged,
            unused_since(certificate, now),
        ))
    });

    unused.into_iter().enumerate().filter_map(move |(rank, certificate)| {
        let marked = marked_unused(certificate, entitlements, now);
        let is_recent = now < unused_since(certificate, now) + RETENTION;
        let is_needed = (is_recent && has_acme_state(certificate)) || has_valid_keys(&marked, now);

        if !is_needed || rank >= MAX_UNUSED {
            Some(Write::Remove { id: certificate.id().to_owned(), version: certificate.version() })
        } else if marked != *certificate {
            Some(Write::Put(Box::new(marked)))
        } else {
            None
        }
    })
}

/// Returns whether nodes have keys that clients still trust. Their holders must be remembered, in
/// case one of them is removed.
fn has_valid_keys(certificate: &Certificate, now: UnixTime) -> bool {
    let current = certificate.current.as_ref().filter(|_| is_issued_by_acme(certificate));
    current.into_iter().chain(&certificate.retired).any(|issued| issued.expires_at() > now)
}

fn unused_since(certificate: &Certificate, now: UnixTime) -> UnixTime {
    certificate.unused_since.as_ref().map_or(now, UnixTime::from)
}

fn is_issued_by_acme(certificate: &Certificate) -> bool {
    certificate.current.as_ref().is_some_and(|issued| issued.issuer() == CertificateIssuer::Acme)
}

/// Returns whether the object has state that a new one would lack. That includes the backoff of a
/// host that never got a certificate.
fn has_acme_state(certificate: &Certificate) -> bool {
    certificate.issuer() == CertificateIssuer::Acme
        || is_issued_by_acme(certificate)
        || certificate.failure.as_ref().is_some_and(|failure| failure.retry_at.is_some())
        || !certificate.charges.is_empty()
        || !certificate.stale_records.is_empty()
}

fn marked_unused(
    certificate: &Certificate,
    entitlements: &Entitlements<'_>,
    now: UnixTime,
) -> Certificate {
    let mut marked = certificate.clone();
    marked.unused_since.get_or_insert_with(|| now.into());
    schedule::withdraw_response(&mut marked);
    entitlements.update(&mut marked, now);

    // An exposed key is not worth keeping for a redeployment, and can be revoked at once.
    let is_discarded = marked.current.as_ref().is_some_and(|current| {
        current.issuer() == CertificateIssuer::Secret || !current.exposed_to().is_empty()
    });
    if is_discarded {
        exposure::replace_current(&mut marked, None);
    }
    marked
}

struct Planner<'a> {
    view: &'a View,
    cluster: &'a Cluster,
    authority: &'a HttpAuthority,
    entitlements: &'a Entitlements<'a>,
    now: SystemTime,
    /// Earlier than `now` for a day after a forward step of the clock.
    retention_time: UnixTime,
    /// See [`Clock::lag`].
    clock_lag: Duration,
}

impl Planner<'_> {
    /// Updates the certificate of a host whose routes have the setting `selected`.
    fn update(
        &self,
        certificate: &mut Certificate,
        selected: Option<&RouteCertificate>,
    ) -> Result<(), CaError> {
        let host = certificate.host().to_owned();
        let now = UnixTime::from(self.now);

        let source = selected.cloned().unwrap_or_else(|| source::automatic(self.cluster, &host));
        let issuer = source.issuer();
        if issuer != certificate.issuer() {
            certificate.renewal_requested = false;
            schedule::end_order(certificate);
        }

        let problem = match issuer {
            CertificateIssuer::Secret => {
                let loaded = self.load_secret(certificate, &source);
                loaded.err().map(|error| (CertificateProblem::Secret, error.to_string()))
            }
            CertificateIssuer::Acme => source::acme_obstacle(self.cluster, &host)
                .map(|obstacle| (CertificateProblem::Settings, obstacle.to_string())),
            CertificateIssuer::Auto | CertificateIssuer::Cluster => None,
        };
        set_problem(certificate, problem, now);
        schedule::correct_backoff(certificate, now);
        certificate.source = Some(source);
        certificate.unused_since = None;
        self.entitlements.update(certificate, now);

        // A clock that was reset would replace a good certificate with an expired one.
        let is_clock_reset = certificate.current.is_some() && self.cluster.was_created_after(now);
        let is_due = needs_cluster_certificate(certificate, selected.is_some(), now)
            || lives_too_long(certificate, now + self.clock_lag);
        if !is_clock_reset && is_due {
            exposure::replace_current(certificate, Some(self.issue(&host)?));

            // For another issuer, this certificate is only a substitute, and the request remains
            // open.
            if issuer == CertificateIssuer::Cluster {
                certificate.renewal_requested = false;
            }
        }

        if let Some(current) = &mut certificate.current {
            self.entitlements.add_holders(&host, current);
        }
        exposure::request_renewal(certificate, now);
        Ok(())
    }

    /// Issues a certificate from the cluster's CA. After a recent step of the clock, either time may
    /// be the right one, so it is valid at both.
    fn issue(&self, host: &str) -> Result<IssuedCertificate, CaError> {
        let now = UnixTime::from(self.now);
        let start = self.retention_time.min(now);
        let extension = now.saturating_duration_since(start) + self.clock_lag;

        let issued = self.authority.issue_extended(host, start.into(), extension)?;
        let renew_at = issued.expires_at() - issued.lifetime().saturating_sub(extension) / 3;
        Ok(IssuedCertificate { renew_at: Some(renew_at.into()), ..issued })
    }

    /// Replaces the current certificate if the secrets have changed. It remains in use if they are
    /// invalid.
    fn load_secret(
        &self,
        certificate: &mut Certificate,
        source: &RouteCertificate,
    ) -> Result<(), SecretError> {
        let secrets = SecretPair::find(self.view, source)?;
        if certificate.current.as_ref().is_none_or(|current| current.origin != secrets.origin()) {
            let loaded = secrets.load()?;
            secrets.check(&loaded, certificate.host(), UnixTime::from(self.now))?;
            exposure::replace_current(certificate, Some(loaded));
        }
        Ok(())
    }
}

/// Records or clears a problem of the configuration. The failures of orders, which have a retry
/// time, are not cleared, even if the issuer changes. An operator can make a secret invalid, so
/// that does not end their backoff either.
fn set_problem(
    certificate: &mut Certificate,
    problem: Option<(CertificateProblem, String)>,
    now: UnixTime,
) {
    let Some((problem, message)) = problem else {
        certificate.failure.take_if(|failure| failure.retry_at.is_none());
        return;
    };

    let retry_at = certificate.failure.as_ref().and_then(|failure| failure.retry_at.as_ref());
    if problem == CertificateProblem::Secret
        && retry_at.is_some_and(|time| UnixTime::from(time) > now)
    {
        return;
    }

    let failure = schedule::new_failure(problem, &message, now);
    if certificate.failure.as_ref().is_none_or(|stored| stored.message != failure.message) {
        certificate.failure = Some(failure);
        schedule::end_order(certificate);
    }
}

/// Returns whether the cluster's CA has issued the certificate during a large step of the clock, which
/// is now over. Some clients reject a long lifetime.
fn lives_too_long(certificate: &Certificate, now: UnixTime) -> bool {
    certificate.current.as_ref().is_some_and(|current| {
        current.issuer() == CertificateIssuer::Cluster
            && current.expires_at() > now + MAX_REMAINING_LIFETIME
    })
}

/// Returns whether the cluster's CA must issue the certificate, if only until the selected issuer
/// does. A certificate that clients trust is replaced early only if the routes select the cluster's
/// CA explicitly.
fn needs_cluster_certificate(certificate: &Certificate, is_explicit: bool, now: UnixTime) -> bool {
    let Some(current) = &certificate.current else { return true };
    let is_selected = certificate.issuer() == CertificateIssuer::Cluster;
    let is_requested = is_selected && certificate.renewal_requested;

    match current.issuer() {
        CertificateIssuer::Acme => {
            is_requested || (is_selected && (is_explicit || current.expiring_at() <= now))
        }
        CertificateIssuer::Secret => is_selected,
        CertificateIssuer::Auto | CertificateIssuer::Cluster => {
            // A certificate that is not valid yet was issued while the clock was ahead.
            is_requested
                || !current.exposed_to().is_empty()
                || current.valid_from() > now
                || current.renew_at.as_ref().is_none_or(|time| UnixTime::from(time) <= now)
        }
    }
}
