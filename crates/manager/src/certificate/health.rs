//! Describes failed and expiring certificates, for `doctor` and notifications.

use swarm_api::object::Stored;
use swarm_api::time::from_nanos;
use swarm_api::{Certificate, CertificateIssuer, CertificateProblem, Finding};
use swarm_raft_store::View;

/// Maximum number of certificates with their own finding.
const MAX_FINDINGS: usize = 20;
/// Number of attempts for which an unavailable server or proxy counts as transient.
const MAX_TRANSIENT_ATTEMPTS: u32 = 3;

/// A problem of a certificate that is in use.
pub(crate) struct Problem {
    /// Distinguishes the problem from the other problems that the certificate can have.
    pub key: &'static str,
    pub message: String,
    /// Whether the next few attempts are likely to solve it.
    pub is_transient: bool,
    remedy: String,
    is_outage: bool,
}

/// Returns the problem of a certificate at `now`, if it has any.
pub(crate) fn problem(certificate: &Certificate, now: i64) -> Option<Problem> {
    let current = certificate.current.as_ref().filter(|_| certificate.unused_since.is_none())?;
    let (expires_at, is_expired) = (from_nanos(current.expires_at()), current.expires_at() <= now);
    let (key, expiry) = match is_expired {
        true => ("expired", Some(format!("it expired at {expires_at}"))),
        false if current.expiring_at() <= now => {
            ("expiring", Some(format!("it expires at {expires_at}")))
        }
        false => ("failed", None),
    };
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

/// Returns the findings for `doctor`, outages first.
pub(crate) fn findings(view: &View, now: i64) -> Vec<Finding> {
    let with_problem =
        |certificate| Some((Certificate::name(certificate), problem(certificate, now)?));
    let mut problems: Vec<_> = view.all::<Certificate>().filter_map(with_problem).collect();
    problems.sort_by_key(|(name, problem)| (!problem.is_outage, *name));
    let omitted = problems.len().saturating_sub(MAX_FINDINGS);
    let listed = problems.into_iter().take(MAX_FINDINGS).map(|(name, problem)| Finding {
        subject: format!("certificate {name}"),
        problem: problem.message,
        remedy: problem.remedy,
    });
    let summary = (omitted > 0).then(|| Finding {
        subject: "certificates".into(),
        problem: format!("{omitted} more have a problem"),
        remedy: "run `swarmctl certificate ls`".into(),
    });
    listed.chain(summary).collect()
}
