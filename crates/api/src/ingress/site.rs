//! Sign-in for routes: whom a route admits, and the names that the proxy and the web UI share. A
//! *site* is a host with such a route. See `docs/design/http-ingress.md`.

use crate::cluster::feature_gate::Gate;
use crate::cluster::sign_in::{clients_in, providers_in};
use crate::cluster::version::MinorVersion;
use crate::generated::{
    HttpRoute, HttpSignIn, IdentityProvider, Object, Service, ServiceSpec, SiteAuthority,
    SiteTicket, object,
};
use crate::time::UnixTime;

/// Path of the web UI to which the proxy sends a browser without a ticket.
pub const HAND_OVER_PATH: &str = "/login/site";
/// Path of a site at which the proxy receives a ticket.
pub const SIGN_IN_PATH: &str = "/.swarm/sign-in";
/// Path of a site at which the proxy discards the ticket.
pub const SIGN_OUT_PATH: &str = "/.swarm/sign-out";

/// Name of the role of someone who can only open routes.
pub const VISITOR: &str = "visitor";

/// Request header with the person's name.
pub const USER_HEADER: &str = "remote-user";
/// Request header with the person's groups, separated by commas.
pub const GROUPS_HEADER: &str = "remote-groups";
/// Request header with the person's verified email address.
pub const EMAIL_HEADER: &str = "remote-email";
/// The headers that a client cannot send to a site. Applications that are set up for Authelia trust
/// all four.
pub const IDENTITY_HEADERS: [&str; 4] = [USER_HEADER, GROUPS_HEADER, EMAIL_HEADER, "remote-name"];

/// An older node would serve the route to everyone, and take a visitor for a viewer.
pub const GATE: Gate = Gate {
    name: "sign-in for routes",
    since: MinorVersion::FIRST.next(),
    fields: &["HttpMiddleware.sign_in", "ApiClient.visitor", "IdentityProvider.groups_claim"],
    count_uses,
};

fn count_uses(stored: &Object) -> usize {
    let visitors = clients_in(stored).filter(|client| client.visitor);
    let providers = providers_in(stored).filter(|provider| !provider.groups_claim.is_empty());
    count_routes(stored) + visitors.count() + providers.count()
}

fn count_routes(stored: &Object) -> usize {
    match &stored.object {
        Some(object::Object::Service(service)) => count_in_service(service),
        Some(object::Object::StackManifest(manifest)) => {
            manifest.services.iter().map(count_in_service).sum()
        }
        Some(object::Object::StackMigration(migration)) => {
            count_in_specs(migration.services.iter().flat_map(|service| &service.spec))
        }
        Some(object::Object::Cluster(cluster)) => {
            let registries = cluster.keys.iter().flat_map(|keys| keys.registries.values());
            count_in_specs(registries.flat_map(|registry| &registry.spec))
        }
        _ => 0,
    }
}

fn count_in_service(service: &Service) -> usize {
    let history = service.history.iter().flat_map(|revision| &revision.spec);
    let specs = service.spec.iter().chain(&service.previous_spec).chain(history);
    let label_routes = service.label_routes.iter().flat_map(|labels| &labels.routes);
    count_in_specs(specs) + label_routes.filter_map(HttpRoute::sign_in).count()
}

fn count_in_specs<'a>(specs: impl Iterator<Item = &'a ServiceSpec>) -> usize {
    specs.flat_map(|spec| &spec.routes).filter_map(HttpRoute::sign_in).count()
}

impl HttpRoute {
    /// Returns whom the route admits, if it requires sign-in.
    pub fn sign_in(&self) -> Option<&HttpSignIn> {
        self.middleware.as_ref()?.sign_in.as_ref()
    }
}

impl HttpSignIn {
    /// Returns whether the route is open to the holder of a valid ticket.
    pub fn admits(&self, ticket: &SiteTicket) -> bool {
        if self.groups.is_empty() && self.users.is_empty() {
            return ticket.has_role;
        }
        self.users.contains(&ticket.name)
            || ticket.groups.iter().any(|group| self.groups.contains(group))
    }
}

impl IdentityProvider {
    /// Returns the claim whose values are the groups that routes admit.
    pub fn groups_claim_or_default(&self) -> &str {
        if self.groups_claim.is_empty() { "groups" } else { &self.groups_claim }
    }
}

impl SiteTicket {
    /// Returns whether the ticket has neither expired nor been revoked. `generation` is the person's
    /// current one.
    pub fn is_current(&self, generation: u64, now: UnixTime) -> bool {
        self.generation >= generation
            && self.expires_at.is_some_and(|expiry| now < UnixTime::from(expiry))
    }
}

impl SiteAuthority {
    /// Returns the current generation of a person.
    pub fn generation(&self, person_id: &str) -> u64 {
        self.generations.get(person_id).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_replace_the_need_for_a_role() {
        let admin = SiteTicket { name: "ann".into(), has_role: true, ..SiteTicket::default() };
        let visitor =
            SiteTicket { name: "bob".into(), groups: vec!["staff".into()], ..Default::default() };
        let admitted = |groups: &[&str], users: &[&str]| {
            let [groups, users] =
                [groups, users].map(|names| names.iter().copied().map(String::from).collect());
            let rule = HttpSignIn { groups, users };
            (rule.admits(&admin), rule.admits(&visitor))
        };

        assert_eq!(admitted(&[], &[]), (true, false));
        assert_eq!(admitted(&["staff"], &[]), (false, true));
        assert_eq!(admitted(&["staff"], &["ann"]), (true, true));
        assert_eq!(admitted(&["ann"], &["staff"]), (false, false));
    }
}
