//! Certificates of HTTP routes.

use axum::extract::Query;
use maud::{Html, html};
use swarm_api::object::Stored;
use swarm_api::{
    Certificate, CertificateIssuer, CertificateState, CertificateStatus, Cluster, HttpRoute,
};
use swarm_client::call;
use swarm_client::engine::api_path;
use swarm_rpc::{
    CertificateSummary, GetClusterRequest, ListCertificatesRequest, RenewRouteCertificateRequest,
};

use super::context::{Context, Panel, Target};
use super::control::{ConfirmButton, action_url};
use super::table::{ACTIONS, empty, link, table, text, used_by};
use crate::server::error::HttpError;
use crate::server::fragment_response;
use crate::view::format::time_element;

/// Returns all certificates, sorted by host.
pub async fn fetch(context: &Context) -> Result<Vec<CertificateSummary>, HttpError> {
    let request = ListCertificatesRequest::default();
    Ok(call!(context.client, list_certificates, request)?.certificates)
}

/// Renders the certificates.
pub async fn list(context: Context) -> Panel {
    let certificates = fetch(&context).await?;
    if certificates.is_empty() {
        let command = "swarmctl service update --route-add shop.example.com:8080 SERVICE";
        let message = "No certificates yet. Each host of an HTTPS route receives one:";
        return Ok(fragment_response(empty(message, command)));
    }

    let headers = ["Host", "State", "Issuer", "Expires", "Used by", "Last error", ACTIONS];
    let is_admin = context.permissions.is_admin();
    let cluster = call!(context.client, get_cluster, GetClusterRequest {})?.cluster;
    let ui_host = cluster.as_ref().and_then(Cluster::ui_site).map(|(host, _)| host);
    let rows = certificates.into_iter().map(|summary| row(summary, ui_host, is_admin));
    Ok(fragment_response(table(headers, rows)))
}

fn row(summary: CertificateSummary, ui_host: Option<&str>, is_admin: bool) -> [Html; 7] {
    let certificate = summary.certificate.unwrap_or_default();
    let status = summary.status.unwrap_or_default();
    let mut users: Vec<Html> = summary.services.iter().map(|name| link("service", name)).collect();
    if ui_host == Some(certificate.host()) {
        users.push(text("this web UI"));
    }
    let is_renewable = certificate.issuer() != CertificateIssuer::Secret
        && status.state() != CertificateState::Unused;

    [
        text(certificate.name()),
        state(&status),
        html! {
            @if let Some(current) = &certificate.current {
                (current.issuer().label()) " " span.muted { (current.issuer_name) }
            }
        },
        time_element(status.not_after.as_ref()),
        used_by(&users),
        last_error(&certificate),
        html! { @if is_admin && is_renewable { (renew_button(&certificate)) } },
    ]
}

fn state(status: &CertificateStatus) -> Html {
    let class = match status.state() {
        CertificateState::Valid | CertificateState::Renewing => "success",
        CertificateState::Pending | CertificateState::Expiring => "warning",
        CertificateState::Failed | CertificateState::Expired => "danger",
        CertificateState::Unused => "muted",
    };
    html! { span class=(class) { (status.state().label()) } }
}

/// Renders the state of a route's certificate, with a link to its row.
pub fn state_link(route: &HttpRoute, status: &CertificateStatus) -> Html {
    let url =
        api_path(&["certificates"], &[("q", swarm_api::ingress::certificate::name(&route.host))]);
    html! { a href=(url) { (state(status)) " " (status.issuer().label()) } }
}

fn last_error(certificate: &Certificate) -> Html {
    let Some(failure) = &certificate.failure else { return html! {} };
    html! {
        span.danger { (failure.message) }
        br; (failure.problem().remedy())
        @if failure.retry_at.is_some() {
            br; span.muted { "retry " (time_element(failure.retry_at.as_ref())) }
        }
    }
}

fn renew_button(certificate: &Certificate) -> Html {
    ConfirmButton {
        verb: "Renew",
        object: &format!("certificate {}", certificate.name()),
        url: action_url(["certificates", "renew"], &certificate.id, ""),
        consequence: "Requests a new certificate now. ACME servers limit the number of renewals.",
        is_destructive: false,
        next: None,
    }
    .render()
}

/// Requests a renewal.
pub async fn renew(context: Context, Query(target): Query<Target>) -> Result<String, HttpError> {
    let request = RenewRouteCertificateRequest { certificate: target.name };
    call!(context.client, renew_route_certificate, request)?;
    Ok("Requested a new certificate".to_owned())
}
