//! Certificate handlers. The `certificate` module of the leader issues and renews the certificates.

use std::collections::BTreeMap;

use swarm_access::error::ApiError;
use swarm_api::ingress::certificate;
use swarm_api::ingress::route::effective_routes;
use swarm_api::object::Stored;
use swarm_api::text::duration;
use swarm_api::time::UnixTime;
use swarm_control::context::ControlContext;
use swarm_control::redact;
use swarm_raft_store::View;
use swarm_rpc::prelude::*;

pub(crate) async fn list(
    context: &ControlContext,
    request: ListCertificatesRequest,
) -> Result<ListCertificatesResponse, ApiError> {
    let view = context.view().await?;
    let now = context.clock.now();

    let mut certificates: Vec<&Certificate> = match request.certificate.as_str() {
        "" => view.all().collect(),
        reference => vec![view.resolve(reference)?],
    };
    certificates.sort_by(|a, b| a.name().cmp(b.name()));

    let mut services = services_by_host(&view);
    let summaries = certificates.into_iter().map(|certificate| CertificateSummary {
        certificate: Some(redact::certificate(certificate)),
        status: Some(certificate.status(now)),
        services: services.remove(certificate.host()).unwrap_or_default(),
    });
    Ok(ListCertificatesResponse { certificates: summaries.collect() })
}

/// Returns the sorted names of the services whose routes require the certificate of each host.
fn services_by_host(view: &View) -> BTreeMap<&str, Vec<String>> {
    let mut services: Vec<&Service> = view.all().collect();
    services.sort_by(|a, b| a.name().cmp(b.name()));

    let mut by_host = BTreeMap::<&str, Vec<String>>::new();
    for service in services {
        for route in
            effective_routes(service).iter().filter(|route| certificate::is_required(route))
        {
            let names = by_host.entry(&route.host).or_default();
            if names.last().is_none_or(|last| last != service.name()) {
                names.push(service.name().to_owned());
            }
        }
    }
    by_host
}

/// Requests a renewal and resets the backoff. It does not wait for the new certificate.
pub(crate) async fn renew(
    context: &ControlContext,
    request: RenewRouteCertificateRequest,
) -> Result<RenewRouteCertificateResponse, ApiError> {
    let renewed = context.update_object::<Certificate>(&request.certificate, |tx| {
        let mut certificate = tx.view().resolve::<Certificate>(&request.certificate)?.clone();
        check_renewable(&certificate, context.clock.now())?;

        certificate.renewal_requested = true;
        certificate.failure = None;
        let id = certificate.id().to_owned();
        tx.update(certificate)?;
        Ok(id)
    });
    Ok(RenewRouteCertificateResponse { certificate: Some(redact::certificate(&renewed.await?)) })
}

fn check_renewable(certificate: &Certificate, now: UnixTime) -> Result<(), ApiError> {
    let failure = certificate.active_failure();
    let rate_limit = failure.filter(|failure| failure.problem() == CertificateProblem::RateLimited);
    let retry_at = rate_limit
        .and_then(|failure| failure.retry_at.as_ref())
        .map_or(UnixTime::EPOCH, UnixTime::from);

    let reason = if certificate.unused_since.is_some() {
        "no route uses it".to_owned()
    } else if certificate.issuer() == CertificateIssuer::Secret {
        "it comes from a secret; replace it with `swarmctl secret update`".to_owned()
    } else if retry_at > now {
        let second = std::time::Duration::from_secs(1);
        let seconds_rounded_up = retry_at.saturating_duration_since(now).as_secs() + 1;
        let wait = second * u32::try_from(seconds_rounded_up).unwrap_or(u32::MAX);
        format!("the rate limit of the ACME server applies for another {}", duration::format(wait))
    } else {
        return Ok(());
    };
    Err(ApiError::Conflict(format!("cannot renew certificate {}: {reason}", certificate.name())))
}
