//! Places or resumes the ACME order of one certificate. The order and its challenge are stored
//! before the validation.

use std::time::Duration;

use swarm_acme::{AcmeError, AcmeServer, OpenOrder, Progress, RenewalId};
use swarm_api::{
    AcmeOrder, Certificate, CertificateIssuer, CertificateProblem, Cluster, IssuedCertificate,
};
use swarm_ca::http::{covers, new_key, parse_certificate, renewal_id, signing_request};
use swarm_controller::changes::{affects, wait_for_change};
use swarm_throttle::Backoff;
use tokio::time::{Instant, sleep};

use super::challenge::{Leader, Settings, internal};
use super::schedule;

const MIN_POLL_INTERVAL: Duration = Duration::from_millis(100);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Upper bound for the polling delay that a server requests. Some request a day for an order that
/// completes in seconds.
const MAX_REQUESTED_INTERVAL: Duration = Duration::from_secs(30);
/// Time that the server has for one step, after which the order yields to others and is resumed
/// later.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);

/// An attempt to complete the order of a certificate.
pub(super) struct Attempt<'a> {
    pub leader: Leader<'a>,
    pub server: &'a dyn AcmeServer,
    pub settings: &'a Settings,
    pub certificate: &'a Certificate,
}

impl Attempt<'_> {
    /// Returns the new certificate, or `None` if the settings or the routes changed in the
    /// meantime.
    pub async fn run(&self) -> Result<Option<IssuedCertificate>, AcmeError> {
        let Settings { account, account_key, .. } = self.settings;

        let stored = self.certificate.order.as_ref();
        let stored = stored.filter(|order| order.account_url == account.url);
        let (order, key_pem) = match stored {
            Some(stored) => {
                let order = self.server.resume_order(account, account_key, &stored.url).await?;
                (order, stored.key_pem.clone())
            }
            None => self.place().await?,
        };

        // Unlike the placement, the remaining steps can be interrupted at any point.
        tokio::select! {
            biased;
            () = self.wait_until_outdated() => Ok(None),
            result = self.complete(order, &key_pem) => result.map(Some),
        }
    }

    /// Places and stores an order. Returns it with the key of its certificate.
    async fn place(&self) -> Result<(Box<dyn OpenOrder>, String), AcmeError> {
        let Settings { account, account_key, .. } = self.settings;
        let host = self.certificate.host();
        let key_pem = new_key().map_err(internal)?;
        let replaces = schedule::issued_by(self.certificate, account).and_then(id_of);
        let placed = self.server.place_order(account, account_key, host, replaces.as_ref()).await?;
        let url = placed.url().to_owned();
        tracing::info!(host, url, "placed an ACME order");

        let order = AcmeOrder {
            url,
            account_url: account.url.clone(),
            created_at: Some(self.leader.clock.now().into()),
            key_pem,
            challenge: self.settings.challenge().into(),
            ..AcmeOrder::default()
        };
        let update = self.leader.update(self.certificate.id(), |stored| {
            if stored.issuer() == CertificateIssuer::Acme {
                schedule::end_order(stored);
                stored.order = Some(order.clone());
            }
        });
        update.await?;

        Ok((placed, order.key_pem))
    }

    /// Performs the remaining steps. The order requests at most one validation and one
    /// finalization.
    async fn complete(
        &self,
        mut order: Box<dyn OpenOrder>,
        key_pem: &str,
    ) -> Result<IssuedCertificate, AcmeError> {
        let host = self.certificate.host();
        let kind = self.settings.challenge();
        let mut step_started = Instant::now();
        let mut interval = MIN_POLL_INTERVAL;

        loop {
            match order.progress(kind).await? {
                Progress::Issued(chain) => return self.accept(&chain, key_pem),
                Progress::Challenge(challenge) => {
                    self.leader.publish(self.certificate, self.settings, &challenge).await?;
                    order.validate(kind).await?;
                }
                Progress::Ready => {
                    let request = signing_request(host, key_pem).map_err(internal)?;
                    order.finalize(&request).await?;
                }
                Progress::Processing(_) if step_started.elapsed() > STEP_TIMEOUT => {
                    return Err(internal("the ACME server is still processing the order"));
                }
                Progress::Processing(requested) => {
                    let requested = requested.unwrap_or_default();
                    sleep(requested.clamp(interval, MAX_REQUESTED_INTERVAL)).await;
                    interval = Backoff::new(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL).after(interval);
                    continue;
                }
            }

            // The server starts to work on the step that was just requested.
            step_started = Instant::now();
            interval = MIN_POLL_INTERVAL;
            sleep(interval).await;
        }
    }

    /// Verifies the certificate that the server returned, because it replaces one that works.
    fn accept(&self, chain: &str, key_pem: &str) -> Result<IssuedCertificate, AcmeError> {
        let parsed = parse_certificate(chain.as_bytes(), key_pem.as_bytes()).map_err(unusable)?;
        let now = self.leader.clock.now();
        if !covers(&parsed, self.certificate.host()) || parsed.expires_at() <= now {
            return Err(unusable("it has expired or is for another host"));
        }

        let issued = IssuedCertificate {
            issuer: CertificateIssuer::Acme.into(),
            origin: self.settings.account.directory_url.clone(),
            ..parsed
        };
        Ok(schedule::with_renewal_time(issued, now))
    }

    async fn wait_until_outdated(&self) {
        let mut commits = self.leader.store.subscribe();
        while self.is_current() {
            wait_for_change(&mut commits, |change| {
                affects::<Cluster>(change) || affects::<Certificate>(change)
            })
            .await;
        }
    }

    /// Returns whether the order still exists and its settings are unchanged.
    fn is_current(&self) -> bool {
        let view = self.leader.store.view();
        let settings =
            view.cluster().and_then(|cluster| Settings::find(cluster, self.certificate.host()));
        let stored = view.get::<Certificate>(self.certificate.id());
        settings.as_ref() == Some(self.settings)
            && stored.is_some_and(|stored| schedule::uses_acme(stored) && stored.order.is_some())
    }
}

fn unusable(reason: impl std::fmt::Display) -> AcmeError {
    let message = format!("the ACME server returned an unusable certificate: {reason}");
    AcmeError::new(CertificateProblem::Server, message).ending_order()
}

/// Returns the ID that identifies a certificate to the ACME server.
pub(super) fn id_of(certificate: &IssuedCertificate) -> Option<RenewalId> {
    let (authority, serial) = renewal_id(&certificate.chain_pem)?;
    Some(RenewalId::new(&authority, &serial))
}
