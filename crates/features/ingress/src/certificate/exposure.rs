//! Tracks which nodes have each private key, and decides when an exposed one is replaced. Pure.
//!
//! A node is *entitled* to a key if it is a manager or serves the host. It becomes a *holder* before
//! it receives the key. A key is *exposed* while one of its holders is no longer entitled to it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_api::ingress::proxy_node::ExcludedDomains;
use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::{
    Certificate, CertificateIssuer, HttpSettings, IssuedCertificate, KeyHolders, Node, NodeRole,
};
use swarm_raft_store::View;

/// Maximum number of former certificates per host.
const MAX_RETIRED: usize = 16;
/// Let's Encrypt issues five certificates per week for a host. Two remain for renewals, even if
/// nodes are replaced one by one, or a worker keeps changing the attributes that select it.
const MAX_RENEWALS: usize = 3;
const RENEWAL_PERIOD: Duration = Duration::from_secs(7 * 24 * 3600);

/// The keys that each node is entitled to in one view.
pub(super) struct Entitlements<'a> {
    view: &'a View,
    /// The managers and the proxy nodes by ID, each with the domains that are withheld from it.
    nodes: BTreeMap<&'a str, (&'a Node, ExcludedDomains<'a>)>,
}

impl<'a> Entitlements<'a> {
    pub(super) fn new(view: &'a View) -> Self {
        let settings: Option<&HttpSettings> =
            view.cluster().and_then(|cluster| cluster.spec.as_ref()?.http.as_ref());

        let mut nodes = BTreeMap::new();
        for node in view.all::<Node>() {
            let excluded = match settings {
                Some(settings) if !is_manager(node) && !settings.selects(node) => continue,
                Some(settings) if !is_manager(node) => settings.excluded_domains(node),
                _ => ExcludedDomains::default(),
            };
            nodes.insert(node.id.as_str(), (node, excluded));
        }
        Self { view, nodes }
    }

    fn is_entitled(&self, node_id: &str, host: &str, issued: &IssuedCertificate) -> bool {
        let Some((node, excluded)) = self.nodes.get(node_id) else { return false };

        // With the key of the web UI, a worker could collect the passwords of admins.
        let ui_site = self.view.cluster().and_then(|cluster| cluster.ui_site());
        if ui_site.is_some_and(|(ui_host, _)| ui_host == host) {
            return is_manager(node);
        }
        !excluded.withholds_key(host, &issued.names)
    }

    /// Adds the nodes that are about to receive the key of `issued` to its holders.
    pub(super) fn add_holders(&self, host: &str, issued: &mut IssuedCertificate) {
        let mut node_ids: BTreeSet<String> = match &issued.holders {
            Some(holders) => holders.node_ids.iter().cloned().collect(),
            None => self.earlier_holders(issued),
        };

        // A manager receives the key through Raft, even before its session is up.
        for (&id, &(node, _)) in &self.nodes {
            if (is_manager(node) || !node.is_down()) && self.is_entitled(id, host, issued) {
                node_ids.insert(id.to_owned());
            }
        }
        issued.holders.get_or_insert_default().node_ids = node_ids.into_iter().collect();
    }

    /// Returns the holders of other certificates with the same key. A user can renew a certificate
    /// without a new key, and can select a secret again or for several hosts.
    fn earlier_holders(&self, issued: &IssuedCertificate) -> BTreeSet<String> {
        if issued.issuer() != CertificateIssuer::Secret || issued.spki_digest.is_empty() {
            return BTreeSet::new();
        }

        let all = self.view.all::<Certificate>().flat_map(|c| c.current.iter().chain(&c.retired));
        let same_key = all.filter(|other| other.spki_digest == issued.spki_digest);
        let holders = same_key.filter_map(|other| other.holders.as_ref());
        holders.flat_map(|holders| holders.node_ids.iter().cloned()).collect()
    }

    /// Returns the holders of the key of `issued` that are not entitled to it.
    fn exposed_to(&self, host: &str, issued: &IssuedCertificate) -> Vec<String> {
        let holders = issued.holders.iter().flat_map(|holders| &holders.node_ids);
        holders.filter(|id| !self.is_entitled(id, host, issued)).cloned().collect()
    }

    /// Records which keys of `certificate` are exposed, and forgets the former ones that have expired.
    pub(super) fn update(&self, certificate: &mut Certificate, now: UnixTime) {
        let host = certificate.host().to_owned();
        certificate.retired.retain(|retired| retired.expires_at() > now);

        for issued in certificate.current.iter_mut().chain(&mut certificate.retired) {
            let exposed_to = self.exposed_to(&host, issued);
            if let Some(KeyHolders { exposed_to: recorded, .. }) = &mut issued.holders {
                *recorded = exposed_to;
            }
        }
    }
}

/// Returns whether the node has or is about to have a copy of the store, which contains all keys.
fn is_manager(node: &Node) -> bool {
    node.role() == NodeRole::Manager || node.desired_role() == NodeRole::Manager
}

/// Replaces the current certificate. The former one stays valid, so its holders are remembered: to
/// revoke it if ACME has issued it, or to recognize its key if it came from a secret.
pub(super) fn replace_current(certificate: &mut Certificate, new: Option<IssuedCertificate>) {
    let Some(mut old) = std::mem::replace(&mut certificate.current, new) else { return };
    old.key_pem.clear();
    match old.issuer() {
        CertificateIssuer::Acme => {}
        CertificateIssuer::Secret => old.chain_pem.clear(),
        // The cluster's CA publishes no revocations.
        CertificateIssuer::Auto | CertificateIssuer::Cluster => return,
    }

    // An operator can cause any number of entries by updating a secret, so these are dropped first.
    let retired = &mut certificate.retired;
    retired.push(old);
    if retired.len() > MAX_RETIRED {
        let from_secret = retired.iter().position(|old| old.issuer() == CertificateIssuer::Secret);
        retired.remove(from_secret.unwrap_or(0));
    }
}

/// Requests the renewal of an ACME certificate with an exposed key, unless that has happened too
/// often. It stays in use until the new one arrives.
pub(super) fn request_renewal(certificate: &mut Certificate, now: UnixTime) {
    // A time from a clock that was far ahead must not block renewals.
    certificate.exposure_renewals.retain(|time| {
        let time = UnixTime::from(time);
        now < time + RENEWAL_PERIOD && time < now + RENEWAL_PERIOD
    });

    let is_exposed = certificate.current.as_ref().is_some_and(|current| {
        current.issuer() == CertificateIssuer::Acme && !current.exposed_to().is_empty()
    });
    if is_exposed
        && certificate.issuer() == CertificateIssuer::Acme
        && !certificate.renewal_requested
        && certificate.exposure_renewals.len() < MAX_RENEWALS
    {
        certificate.renewal_requested = true;
        certificate.exposure_renewals.push(now.into());
    }
}

/// Returns the former certificates that must be revoked.
pub(super) fn revocable(certificate: &Certificate) -> impl Iterator<Item = &IssuedCertificate> {
    certificate.retired.iter().filter(|retired| {
        retired.issuer() == CertificateIssuer::Acme && !retired.exposed_to().is_empty()
    })
}

/// Returns a warning for each certificate from a secret whose key a change of the nodes or the
/// settings has exposed. The managers cannot replace these.
pub(crate) fn warnings(before: &View, after: &View) -> Vec<String> {
    let old = Entitlements::new(before);
    let new = Entitlements::new(after);

    let mut warnings = Vec::new();
    for certificate in before.all::<Certificate>() {
        let Some(current) = &certificate.current else { continue };
        let Some(source) = &certificate.source else { continue };
        if current.issuer() != CertificateIssuer::Secret {
            continue;
        }

        // A node that was already excluded is named again when it is removed.
        let host = certificate.host();
        let mut exposed_to = new.exposed_to(host, current);
        exposed_to.retain(|id| {
            let is_removed =
                before.resolve::<Node>(id).is_ok() && after.resolve::<Node>(id).is_err();
            is_removed || old.is_entitled(id, host, current)
        });

        if !exposed_to.is_empty() {
            warnings.push(format!(
                "{} has had the private key of certificate {}: put a certificate with a new key in \
                 secret {} with `swarmctl secret update`, and have its CA revoke the old one",
                describe_nodes(before, &exposed_to),
                certificate.name(),
                source.secret
            ));
        }
    }
    warnings.sort();
    warnings
}

/// Names the first of `node_ids`, which must not be empty, and counts the others.
pub(super) fn describe_nodes(view: &View, node_ids: &[String]) -> String {
    let id = node_ids.first().map_or("", String::as_str);
    let first = match view.resolve::<Node>(id) {
        Ok(node) => format!("node {}", node.trusted_name()),
        Err(_) => format!("the removed node {id}"),
    };

    match node_ids.len() {
        0 | 1 => first,
        count => format!("{first}, like {} more,", count - 1),
    }
}
