//! Handlers for the providers of DNS-01 challenges.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_acme::dns::Rfc2136;
use swarm_api::dns_provider::Kind;
use swarm_api::object::Stored;
use swarm_api::time::to_std;
use swarm_api::{DnsProvider, Service, TsigAlgorithm, name};
use swarm_control::context::ControlContext;
use swarm_rpc::{
    RemoveDnsProviderRequest, RemoveDnsProviderResponse, SetDnsProviderRequest,
    SetDnsProviderResponse,
};
use swarm_spec::route::canonical_host;

use crate::acme_account::update_settings;

const MAX_PROVIDERS: usize = 100;
const MAX_RESOLVERS: usize = 8;
/// Maximum size of a provider with its secret, in bytes.
const MAX_PROVIDER_BYTES: usize = 4 << 10;
const MAX_PROPAGATION_TIMEOUT: Duration = Duration::from_secs(3600);
const DNS_PORT: u16 = 53;

pub(crate) async fn set(
    context: &ControlContext,
    request: SetDnsProviderRequest,
) -> Result<SetDnsProviderResponse, ApiError> {
    let provider = canonical(&request).map_err(ApiError::Invalid)?;
    let commit = context.write_idempotent(|tx| {
        let mut provider = provider.clone();
        if let Some(Kind::Hook(hook)) = &mut provider.kind {
            hook.service = tx.view().resolve::<Service>(&hook.service)?.name().to_owned();
        }
        let domain = provider.domain.clone();
        update_settings(tx, Some(&domain), |settings, keys| {
            let providers = &mut settings.dns_providers;
            providers.retain(|other| other.domain != provider.domain);
            if providers.len() >= MAX_PROVIDERS {
                let message = format!("cannot add a DNS provider: the limit is {MAX_PROVIDERS}");
                return Err(ApiError::Conflict(message));
            }
            keys.dns_credentials.insert(provider.domain.clone(), request.secret.clone());
            providers.push(provider);
            providers.sort_by(|a, b| a.domain.cmp(&b.domain));
            Ok(())
        })
    });
    commit.await.map(|_| SetDnsProviderResponse {})
}

pub(crate) async fn remove(
    context: &ControlContext,
    request: RemoveDnsProviderRequest,
) -> Result<RemoveDnsProviderResponse, ApiError> {
    let domain = canonical_domain(&request.domain).map_err(ApiError::Invalid)?;
    let commit = context.write_idempotent(|tx| {
        update_settings(tx, Some(&domain), |settings, keys| {
            settings.dns_providers.retain(|provider| provider.domain != domain);
            let not_found = || ApiError::NotFound(format!("DNS provider {domain} not found"));
            keys.dns_credentials.remove(&domain).map(drop).ok_or_else(not_found)
        })
    });
    commit.await.map(|_| RemoveDnsProviderResponse {})
}

/// Validates the request and returns the provider in the form in which it is stored.
fn canonical(request: &SetDnsProviderRequest) -> Result<DnsProvider, String> {
    if prost::Message::encoded_len(request) > MAX_PROVIDER_BYTES {
        return Err(format!("the DNS provider exceeds {MAX_PROVIDER_BYTES} bytes"));
    }
    let (mut provider, secret) = (request.provider.clone().unwrap_or_default(), &request.secret);
    provider.domain = canonical_domain(&provider.domain)?;
    if !provider.alias.is_empty() {
        provider.alias = canonical_domain(&provider.alias)?;
    }
    if provider.resolvers.len() > MAX_RESOLVERS {
        return Err(format!("a DNS provider has at most {MAX_RESOLVERS} resolvers"));
    }
    for resolver in &mut provider.resolvers {
        *resolver = canonical_server(resolver)?;
    }
    let timeout = provider.propagation_timeout.as_ref().map(to_std);
    if timeout.is_some_and(|timeout| timeout.is_zero() || timeout > MAX_PROPAGATION_TIMEOUT) {
        return Err("the propagation timeout must be positive and at most 1h".into());
    }
    match &mut provider.kind {
        Some(Kind::Rfc2136(settings)) => {
            settings.server = canonical_server(&settings.server)?;
            TsigAlgorithm::try_from(settings.tsig_algorithm)
                .map_err(|_| "unknown TSIG algorithm")?;
            Rfc2136::new(settings, secret).map_err(|error| error.message)?;
        }
        Some(Kind::Cloudflare(_)) => {
            if secret.is_empty() || !secret.bytes().all(|byte| byte.is_ascii_graphic()) {
                return Err("the Cloudflare API token must be one word of ASCII characters".into());
            }
        }
        Some(Kind::Hook(_)) if secret.is_empty() => {}
        Some(Kind::Hook(_)) => return Err("a hook receives secrets only from its service".into()),
        None => return Err("the DNS provider must be rfc2136, cloudflare or hook".into()),
    }
    Ok(provider)
}

fn canonical_domain(text: &str) -> Result<String, String> {
    let domain = canonical_host(text).map_err(|error| error.to_string())?;
    if domain.is_empty() || domain.starts_with('*') || domain.parse::<IpAddr>().is_ok() {
        return Err(format!("invalid domain {text:?}: expected a DNS name such as example.com"));
    }
    Ok(domain)
}

/// Returns a name server as `HOST:PORT`.
fn canonical_server(text: &str) -> Result<String, String> {
    let with_default_port = text.parse().map(|address| SocketAddr::new(address, DNS_PORT));
    if let Ok(address) = with_default_port.or_else(|_| text.parse::<SocketAddr>()) {
        return Ok(address.to_string());
    }
    let (host, port) = match text.split_once(':') {
        Some((host, port)) => (host, port.parse::<u16>().ok().filter(|port| *port > 0)),
        None => (text, Some(DNS_PORT)),
    };
    let port = port.filter(|_| name::validate_container_hostname(host).is_ok());
    let port = port.ok_or_else(|| format!("invalid name server {text:?}: expected HOST[:PORT]"))?;
    Ok(format!("{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_servers_default_to_port_53() {
        for (text, expected) in
            [("ns1", "ns1:53"), ("::1", "[::1]:53"), ("[::1]:5", "[::1]:5"), ("ns1:5", "ns1:5")]
        {
            assert_eq!(canonical_server(text).unwrap(), expected);
        }
        for text in ["", "ns1:x", "ns1:0", "a b", "udp://ns1"] {
            assert!(canonical_server(text).is_err(), "{text}");
        }
    }

    #[test]
    fn domain_must_be_plain_name() {
        assert_eq!(canonical_domain("Example.COM.").unwrap(), "example.com");
        for text in ["", "*.example.com", "10.0.0.1", "a..b"] {
            assert!(canonical_domain(text).is_err(), "{text}");
        }
    }
}
