//! Reports failed and expiring certificates, and exposed keys.

use prost_types::Timestamp;
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::{Certificate, CertificateIssuer, CertificateProblem};
use swarm_problem::{Check, Kind, Object, Report, Severity};
use swarm_raft_store::View;

use super::exposure;

/// Number of attempts for which an unavailable server or proxy counts as transient.
const MAX_TRANSIENT_ATTEMPTS: u32 = 3;

const CERTIFICATE_INVALID: Kind = Kind::new(
    "certificate-invalid",
    Severity::Error,
    "Clients reject the certificate of a route: it is outside its validity period or was not issued.",
);
const CERTIFICATE_NOT_RENEWED: Kind = Kind::new(
    "certificate-not-renewed",
    Severity::Warning,
    "The certificate of a route is still valid, but has not been renewed.",
);
const CERTIFICATE_DELAYED: Kind = Kind::new(
    "certificate-delayed",
    Severity::Warning,
    "Issuance failed for a reason that the next attempts are likely to solve.",
);

const CERTIFICATE_KEY_EXPOSED: Kind = Kind::new(
    "certificate-key-exposed",
    Severity::Warning,
    "A removed or excluded node has had the private key of a certificate that is still valid.",
);

pub(crate) struct Certificates;

impl Check<View> for Certificates {
    fn kinds(&self) -> &'static [Kind] {
        &[
            CERTIFICATE_INVALID,
            CERTIFICATE_NOT_RENEWED,
            CERTIFICATE_DELAYED,
            CERTIFICATE_KEY_EXPOSED,
        ]
    }

    fn check(&self, view: &View, now: UnixTime, report: &mut Report) {
        for certificate in view.all::<Certificate>() {
            if let Some((cause, remedy)) = exposed_key(view, certificate) {
                report.add(&CERTIFICATE_KEY_EXPOSED, Object::of(certificate), cause, remedy);
            }

            let Some(problem) = problem(certificate, now) else { continue };
            let kind = if problem.is_transient {
                CERTIFICATE_DELAYED
            } else if problem.is_outage {
                CERTIFICATE_INVALID
            } else {
                CERTIFICATE_NOT_RENEWED
            };
            report
                .add(&kind, Object::of(certificate), problem.message, problem.remedy)
                .occurrence(problem.key);
        }
    }
}

/// Returns the cause and the remedy if a key is exposed, and has not been replaced or revoked yet.
fn exposed_key(view: &View, certificate: &Certificate) -> Option<(String, String)> {
    let current = certificate.current.as_ref().filter(|current| !current.exposed_to().is_empty());
    let Some(current) = current else {
        let former = exposure::revocable(certificate).next()?;
        let nodes = exposure::describe_nodes(view, former.exposed_to());
        let serial = &former.serial;
        return Some((
            format!("{nodes} has had the key of its predecessor {serial}, which is not revoked"),
            format!("check that the ACME account of {} can revoke it", former.origin),
        ));
    };

    let remedy = match &certificate.source {
        Some(source) if source.issuer() == CertificateIssuer::Secret => format!(
            "put a certificate with a new key in secret {} with `swarmctl secret update`, and have \
             its CA revoke the old one",
            source.secret
        ),
        _ if certificate.renewal_requested => "wait for its renewal, which is due".to_owned(),
        _ => format!("run `swarmctl certificate renew {}`", certificate.name()),
    };
    let nodes = exposure::describe_nodes(view, current.exposed_to());
    Some((format!("{nodes} has had its private key"), remedy))
}

/// A problem of a certificate that is in use.
struct Problem {
    /// Distinguishes the problem from the other problems that the certificate can have.
    key: &'static str,
    message: String,
    /// Whether the next few attempts are likely to solve it.
    is_transient: bool,
    remedy: String,
    /// Whether clients reject the certificate that is served.
    is_outage: bool,
}

/// Returns the problem of a certificate at `now`, if it has any.
fn problem(certificate: &Certificate, now: UnixTime) -> Option<Problem> {
    if certificate.unused_since.is_some() {
        return None;
    }

    let current = certificate.current.as_ref()?;
    let expires_at = Timestamp::from(current.expires_at());
    let is_expired = current.expires_at() <= now;

    if current.valid_from() > now {
        return Some(Problem {
            key: "premature",
            message: format!("it is not valid before {}", Timestamp::from(current.valid_from())),
            is_transient: false,
            remedy: "check the clock of the leader".to_owned(),
            is_outage: true,
        });
    }

    let (key, expiry) = if is_expired {
        ("expired", Some(format!("it expired at {expires_at}")))
    } else if current.expiring_at() <= now {
        ("expiring", Some(format!("it expires at {expires_at}")))
    } else {
        ("failed", None)
    };

    // Without a failure, only the expiry can be a problem.
    let Some(failure) = certificate.active_failure() else {
        let remedy = match certificate.issuer() {
            CertificateIssuer::Secret => CertificateProblem::Secret.remedy().to_owned(),
            _ => format!("run `swarmctl certificate renew {}`", certificate.name()),
        };
        return Some(Problem {
            key,
            message: expiry?,
            is_transient: false,
            remedy,
            is_outage: is_expired,
        });
    };

    let is_untrusted = current.issuer() == CertificateIssuer::Cluster;
    let effect = match expiry {
        _ if is_untrusted => "a certificate of the cluster's CA is served instead".to_owned(),
        Some(expiry) => expiry,
        None => format!("the previous one is served until {expires_at}"),
    };

    let mut remedy = failure.problem().remedy().to_owned();
    if let Some(retry_at) = failure.retry_at {
        let retry_at = prost_types::Timestamp { nanos: 0, ..retry_at };
        remedy = format!("{remedy}; the next attempt is at {retry_at}");
    }

    let message = format!("issuance failed: {}; {effect}", failure.message);
    let is_transient = current.expiring_at() > now
        && matches!(failure.problem(), CertificateProblem::Server | CertificateProblem::Proxy)
        && failure.attempts <= MAX_TRANSIENT_ATTEMPTS;
    Some(Problem { key, message, is_transient, remedy, is_outage: is_expired || is_untrusted })
}
