//! Passes and tickets for the routes that require sign-in.
//!
//! A sign-in yields a pass. Any manager exchanges the pass for the ticket of one site, from its own
//! replica and without a write. Both end when the pass expires, or when the person is revoked.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::ingress::route::{DEFAULT_HTTPS_PORT, effective_routes};
use swarm_api::ingress::site::SIGN_IN_PATH;
use swarm_api::time::UnixTime;
use swarm_api::{HttpRoute, HttpSignIn, Person, Service, SiteTicket};
use swarm_raft_store::{Transaction, View};
use swarm_site_ticket::Signer;
use swarm_spec::route::host_matches;
use url::{Host, Url};

use super::people;
use crate::context::stored_cluster;

const PASS_LIFETIME: Duration = Duration::from_secs(12 * 3600);
/// Maximum total size of the groups in a pass, which is sent in anonymous requests.
const MAX_GROUP_BYTES: usize = 8 << 10;
/// Browsers drop a cookie above 4096 bytes, including its name.
const MAX_TICKET_LEN: usize = 4000;

/// The request of a browser for a ticket. The proxy has chosen all fields but `pass`, or a link
/// from anyone has.
pub struct TicketRequest<'a> {
    pub pass: &'a str,
    /// Host and optional port.
    pub site: &'a str,
    pub challenge: &'a str,
    /// Returned to the site unchanged.
    pub state: &'a str,
}

/// Reason why a browser gets no ticket.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TicketError {
    #[error("the link does not belong to a site of this cluster that requires sign-in")]
    UnknownSite,
    #[error("sign in to continue")]
    NotSignedIn,
    #[error("the site {site} does not admit {name}: ask its owner, or sign in as someone else")]
    NotAdmitted { name: String, site: String },
    #[error("the routes of this site name too many of your groups: ask its owner to name fewer")]
    TooManyGroups,
}

/// Records the sign-in of the person in `pass`, and returns the signed pass. `provider_id` is empty for
/// a user. Returns an empty text in a cluster of version 0.1, which has no routes with sign-in.
pub(super) fn issue_pass(
    tx: &mut Transaction,
    pass: &SiteTicket,
    provider_id: &str,
    now: UnixTime,
) -> Result<String, ApiError> {
    let signer = Signer::of(stored_cluster(tx.view())?);
    let Some(signer) = signer.filter(|_| tx.view().has_account_tables()) else {
        return Ok(String::new());
    };

    let generation = match people::record(tx, &pass.person_id, &pass.name, provider_id, now) {
        // Too many visitors must not keep an admin out of the web UI.
        Err(ApiError::RateLimited(_)) if pass.has_role => return Ok(String::new()),
        result => result?,
    };
    let expires_at = Some((now + PASS_LIFETIME).into());
    let groups = limit_groups(tx.view(), &pass.groups);
    Ok(signer.sign(&SiteTicket { generation, expires_at, groups, ..pass.clone() }))
}

/// Returns as many groups as fit into a pass, first those that a route names. The others serve the
/// routes that are added after the sign-in.
fn limit_groups(view: &View, groups: &[String]) -> Vec<String> {
    let rules = routes(view).filter_map(HttpRoute::sign_in);
    let named: BTreeSet<&String> = rules.flat_map(|rule| &rule.groups).collect();
    let mut groups = groups.to_vec();
    groups.sort_by_key(|group| !named.contains(group));

    let mut bytes = 0;
    groups.retain(|group| {
        bytes += group.len();
        bytes <= MAX_GROUP_BYTES
    });
    groups
}

/// Returns whether the holder of `pass` may open some route.
pub(super) fn is_admitted_anywhere(view: &View, pass: &SiteTicket) -> bool {
    routes(view).filter_map(HttpRoute::sign_in).any(|rule| rule.admits(pass))
}

/// Returns the URL that brings a ticket to the site.
pub fn ticket_url(
    view: &View,
    request: &TicketRequest<'_>,
    now: UnixTime,
) -> Result<String, TicketError> {
    let (mut url, rules) = find_site(view, request.site).ok_or(TicketError::UnknownSite)?;
    let signer = view.cluster().and_then(Signer::of).ok_or(TicketError::NotSignedIn)?;
    let mut ticket =
        verify_pass(view, &signer, request.pass, now).ok_or(TicketError::NotSignedIn)?;
    if !rules.iter().any(|rule| rule.admits(&ticket)) {
        return Err(TicketError::NotAdmitted { name: ticket.name, site: request.site.to_owned() });
    }

    ticket.groups.retain(|group| rules.iter().any(|rule| rule.groups.contains(group)));
    request.site.clone_into(&mut ticket.authority);
    request.challenge.clone_into(&mut ticket.challenge);
    let signed = signer.sign(&ticket);
    if signed.len() > MAX_TICKET_LEN {
        return Err(TicketError::TooManyGroups);
    }

    url.query_pairs_mut().append_pair("ticket", &signed).append_pair("state", request.state);
    Ok(url.into())
}

/// Accepts no ticket in place of a pass, because the nodes see the tickets of their sites.
fn verify_pass(view: &View, signer: &Signer, signed: &str, now: UnixTime) -> Option<SiteTicket> {
    let pass = swarm_site_ticket::verify(signer.public_key(), signed.as_bytes())?;
    let person = view.get::<Person>(Id::new(&pass.person_id));
    let generation = person.map_or(0, |person| person.generation);
    (pass.authority.is_empty() && pass.is_current(generation, now)).then_some(pass)
}

/// Returns the URL at which the proxy of `site` receives tickets, and the rules of the site's routes.
/// Returns `None` for any URL that could lead to another server.
fn find_site<'v>(view: &'v View, site: &str) -> Option<(Url, Vec<&'v HttpSignIn>)> {
    let url = Url::parse(&format!("https://{site}{SIGN_IN_PATH}")).ok()?;
    let port = url.port_or_known_default().map(u32::from)?;
    let is_canonical = [url.host_str()?.to_owned(), format!("{}:{port}", url.host_str()?)]
        .contains(&site.to_owned());

    // A load balancer in front of the proxy has the default port.
    let [_, https_port] = view.cluster()?.http_settings().ports();
    if !is_canonical || ![https_port, DEFAULT_HTTPS_PORT].contains(&port) {
        return None;
    }

    let host = match url.host()? {
        Host::Ipv6(address) => address.to_string(),
        other => other.to_string(),
    };
    let matching = routes(view).filter(|r| !r.host.is_empty() && host_matches(&r.host, &host));
    let rules: Vec<&HttpSignIn> = matching.filter_map(HttpRoute::sign_in).collect();
    (!rules.is_empty()).then_some((url, rules))
}

fn routes(view: &View) -> impl Iterator<Item = &HttpRoute> {
    view.all::<Service>().flat_map(effective_routes)
}
