//! Certificates of routes: their names, states and remedies, and the selection of a DNS provider.

use std::net::IpAddr;
use std::time::Duration;

use crate::generated::{
    AcmeAccount, AcmeChallenge, BackendProtocol, Certificate, CertificateFailure,
    CertificateIssuer, CertificateProblem, CertificateState, CertificateStatus, Cluster,
    DnsProvider, HttpRoute, IssuedCertificate, RouteScheme, TsigAlgorithm, dns_provider,
};
use crate::object::Stored;
use crate::time::{UnixTime, to_std_or};

/// Directory of the default ACME server.
pub const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
/// Directory of the test environment of Let's Encrypt, which has higher rate limits and an
/// untrusted CA.
pub const LETS_ENCRYPT_STAGING: &str = "https://acme-staging-v02.api.letsencrypt.org/directory";
/// Name of the certificate for the routes without a host.
pub const DEFAULT_NAME: &str = "*";

/// Default of [`AcmeAccount::hosts_per_stack`]. Let's Encrypt issues 50 new certificates per week
/// for a registered domain.
const DEFAULT_HOSTS_PER_STACK: u32 = 20;
const DEFAULT_PROPAGATION_TIMEOUT: Duration = Duration::from_secs(300);
/// A certificate is expiring during the last sixth of its lifetime, but for at most this long.
const MAX_EXPIRY_WARNING: Duration = Duration::from_secs(30 * 24 * 3600);

/// Returns the name of the certificate for a route host.
pub fn name(host: &str) -> &str {
    if host.is_empty() { DEFAULT_NAME } else { host }
}

/// Returns whether the proxy terminates TLS for `route`.
pub fn is_required(route: &HttpRoute) -> bool {
    route.scheme() != RouteScheme::Http && route.protocol() != BackendProtocol::TlsPassthrough
}

/// Returns whether `name` is `domain` or a name below it.
pub fn is_in_domain(name: &str, domain: &str) -> bool {
    name.strip_suffix(domain).is_some_and(|prefix| prefix.is_empty() || prefix.ends_with('.'))
}

impl Certificate {
    /// Returns the route host, which is empty for the routes that match every host.
    pub fn host(&self) -> &str {
        if self.name() == DEFAULT_NAME { "" } else { self.name() }
    }

    /// Returns the issuer that the routes select.
    pub fn issuer(&self) -> CertificateIssuer {
        self.source.as_ref().map_or(CertificateIssuer::Cluster, |source| source.issuer())
    }

    /// Returns the failure of the selected issuer. The backoff of a failed order remains stored
    /// while the routes select another issuer, but has no effect until they select ACME again.
    pub fn active_failure(&self) -> Option<&CertificateFailure> {
        let is_acme = self.issuer() == CertificateIssuer::Acme;
        self.failure.as_ref().filter(|failure| is_acme || failure.retry_at.is_none())
    }

    /// Returns the summary at `now`.
    pub fn status(&self, now: UnixTime) -> CertificateStatus {
        let current = self.current.as_ref();
        CertificateStatus {
            state: self.state(now).into(),
            issuer: current.map_or(self.issuer(), IssuedCertificate::issuer).into(),
            not_after: current.and_then(|current| current.not_after),
            error: self.active_failure().map(|f| f.message.clone()).unwrap_or_default(),
        }
    }

    /// Returns the state at `now`.
    pub fn state(&self, now: UnixTime) -> CertificateState {
        // The cluster's CA has issued the certificate in place of the selected issuer.
        let is_temporary = |current: &IssuedCertificate| {
            current.issuer() == CertificateIssuer::Cluster && current.issuer() != self.issuer()
        };
        match &self.current {
            _ if self.unused_since.is_some() => CertificateState::Unused,
            Some(current) if current.expires_at() <= now => CertificateState::Expired,
            _ if self.active_failure().is_some() => CertificateState::Failed,
            None => CertificateState::Pending,
            Some(current) if current.valid_from() > now => CertificateState::Pending,
            Some(current) if is_temporary(current) => CertificateState::Pending,
            _ if self.order.is_some() || self.renewal_requested => CertificateState::Renewing,
            Some(current) if current.expiring_at() <= now => CertificateState::Expiring,
            Some(_) => CertificateState::Valid,
        }
    }
}

impl IssuedCertificate {
    /// Returns the start of the validity period.
    pub fn valid_from(&self) -> UnixTime {
        self.not_before.map_or(UnixTime::EPOCH, UnixTime::from)
    }

    /// Returns the end of the validity period.
    pub fn expires_at(&self) -> UnixTime {
        self.not_after.map_or(UnixTime::EPOCH, UnixTime::from)
    }

    /// Returns the IDs of the nodes that have had the private key, but must no longer have it.
    pub fn exposed_to(&self) -> &[String] {
        self.holders.as_ref().map_or(&[], |holders| &holders.exposed_to)
    }

    /// Returns the length of the validity period.
    pub fn lifetime(&self) -> Duration {
        self.expires_at().saturating_duration_since(self.valid_from())
    }

    /// Returns the time from which the certificate is reported as expiring. An automatic renewal is
    /// due earlier.
    pub fn expiring_at(&self) -> UnixTime {
        self.expires_at() - (self.lifetime() / 6).min(MAX_EXPIRY_WARNING)
    }
}

impl Cluster {
    /// Returns whether `time` is more than a day before the creation of the cluster, as on a host
    /// whose clock was reset. Certificates then only seem to be from the future.
    pub fn was_created_after(&self, time: UnixTime) -> bool {
        let created_at = self.meta.and_then(|meta| meta.created_at);
        created_at.is_some_and(|at| UnixTime::from(at) > time + Duration::from_secs(24 * 3600))
    }

    /// Returns the ACME account, if ACME is enabled.
    pub fn acme_account(&self) -> Option<&AcmeAccount> {
        self.certificates.as_ref()?.account.as_ref()
    }

    /// Returns the DNS providers, sorted by domain.
    pub fn dns_providers(&self) -> &[DnsProvider] {
        self.certificates.as_ref().map_or(&[], |settings| &settings.dns_providers)
    }

    /// Returns the provider for the DNS-01 challenges of `host`.
    pub fn dns_provider(&self, host: &str) -> Option<&DnsProvider> {
        if host.parse::<IpAddr>().is_ok() {
            return None;
        }
        let matching =
            self.dns_providers().iter().filter(|provider| is_in_domain(host, &provider.domain));
        matching.max_by_key(|provider| provider.domain.len())
    }
}

impl AcmeAccount {
    /// Returns the weekly limit of hosts for a restricted stack, with the default applied.
    pub fn effective_hosts_per_stack(&self) -> u32 {
        if self.hosts_per_stack == 0 { DEFAULT_HOSTS_PER_STACK } else { self.hosts_per_stack }
    }
}

impl DnsProvider {
    /// Returns the name of the provider's kind, as used on the command line.
    pub fn kind_name(&self) -> &'static str {
        match self.kind {
            Some(dns_provider::Kind::Rfc2136(_)) => "rfc2136",
            Some(dns_provider::Kind::Cloudflare(_)) => "cloudflare",
            Some(dns_provider::Kind::Hook(_)) => "hook",
            None => "unknown",
        }
    }

    /// Returns the maximum time to wait until the name servers serve a new record.
    pub fn effective_propagation_timeout(&self) -> Duration {
        to_std_or(self.propagation_timeout.as_ref(), DEFAULT_PROPAGATION_TIMEOUT)
    }
}

impl CertificateIssuer {
    /// Returns the name for display.
    pub fn label(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Acme => "acme",
            Self::Cluster => "cluster",
            Self::Secret => "secret",
        }
    }
}

impl CertificateState {
    /// Returns the name for display.
    pub fn label(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Valid => "valid",
            Self::Renewing => "renewing",
            Self::Failed => "failed",
            Self::Expiring => "expiring",
            Self::Expired => "expired",
            Self::Unused => "unused",
        }
    }
}

impl AcmeChallenge {
    /// Returns the name of the challenge type in the ACME protocol.
    pub fn label(self) -> &'static str {
        match self {
            Self::Http => "http-01",
            Self::TlsAlpn => "tls-alpn-01",
            Self::Dns => "dns-01",
        }
    }
}

impl TsigAlgorithm {
    /// Returns the name of the algorithm in the DNS protocol.
    pub fn label(self) -> &'static str {
        match self {
            Self::HmacSha256 => "hmac-sha256",
            Self::HmacSha384 => "hmac-sha384",
            Self::HmacSha512 => "hmac-sha512",
        }
    }
}

impl CertificateProblem {
    /// Returns what a user can do about the problem.
    pub fn remedy(self) -> &'static str {
        match self {
            Self::Server => "check that the managers can reach the ACME server, and its status",
            Self::RateLimited => "wait for the next attempt; an earlier one would be rejected too",
            Self::Account => {
                "register a new account with `swarmctl acme disable` and `swarmctl acme enable`"
            }
            Self::Rejected => {
                "correct the host, or select another certificate issuer for the route"
            }
            Self::Caa => "add a CAA record that allows the ACME server's CA to the domain",
            Self::Dns => "create the DNS records of the host, and check its name servers",
            Self::Connection => {
                "point all A and AAAA records of the host at proxy nodes, and open port 80 for \
                 http-01 or port 443 for tls-alpn-01"
            }
            Self::Response => {
                "check that the DNS records of the host belong to this cluster, and that no other \
                 server or CDN responds instead"
            }
            Self::DnsProvider => "correct the DNS provider with `swarmctl acme dns set`",
            Self::Propagation => {
                "check the name servers of the zone, or set --resolver or --propagation-timeout \
                 with `swarmctl acme dns set`"
            }
            Self::Proxy => "check that a node that matches the HTTP constraints is ready",
            Self::Settings => {
                "run `swarmctl acme enable`, and `swarmctl acme dns set` for a wildcard host"
            }
            Self::Secret => "store a valid certificate and key with `swarmctl secret update`",
            Self::StackLimit => {
                "wait, or ask an admin to run `swarmctl certificate renew` for the host or to \
                 raise --hosts-per-stack with `swarmctl acme enable`"
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generated::{CertificateSettings, RouteCertificate};
    use crate::time::from_nanos;

    #[test]
    fn state_follows_issuer_failure_and_time() {
        let current = IssuedCertificate {
            issuer: CertificateIssuer::Cluster.into(),
            not_after: Some(from_nanos(600)),
            ..Default::default()
        };
        let mut certificate = Certificate { current: Some(current), ..Default::default() };
        let states =
            [499, 500, 600].map(|now| certificate.state(UnixTime::from_nanos(now)).label());
        assert_eq!(states, ["valid", "expiring", "expired"]);
        let issuer = CertificateIssuer::Acme.into();
        certificate.source = Some(RouteCertificate { issuer, ..Default::default() });
        assert_eq!(certificate.state(UnixTime::EPOCH), CertificateState::Pending);
        certificate.failure = Some(CertificateFailure::default());
        assert_eq!(certificate.state(UnixTime::EPOCH), CertificateState::Failed);
    }

    #[test]
    fn longest_domain_selects_provider() {
        let provider = |domain: &str| DnsProvider { domain: domain.into(), ..Default::default() };
        let dns_providers = vec![provider("a.example.com"), provider("example.com")];
        let certificates = Some(CertificateSettings { dns_providers, ..Default::default() });
        let cluster = Cluster { certificates, ..Cluster::default() };
        let domain = |host| cluster.dns_provider(host).map(|provider| provider.domain.as_str());
        assert_eq!(domain("*.a.example.com"), Some("a.example.com"));
        assert_eq!(domain("aa.example.com"), Some("example.com"));
        assert_eq!(domain("example.com"), Some("example.com"));
        assert_eq!(domain("badexample.com"), None);
    }
}
