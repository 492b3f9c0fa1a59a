//! The HTTP proxies that the daemon's environment configures.

use reqwest::{ClientBuilder, NoProxy, Proxy};

/// Destinations that never use a proxy, which would connect to its own loopback interface instead.
const LOOPBACK: &str = "localhost,127.0.0.0/8,::1";
/// Replacement for credentials, as in Docker.
const MASK: &str = "xxxxx:xxxxx";

/// The values of `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`. Empty if unset.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ProxySettings {
    /// Proxy for HTTP requests.
    pub http: String,
    /// Proxy for HTTPS requests.
    pub https: String,
    /// Comma-separated destinations that are reached directly.
    pub no_proxy: String,
}

impl ProxySettings {
    /// Reads the variables, in uppercase or lowercase. `ALL_PROXY` is the default for both proxies.
    pub fn from_env() -> Self {
        let read = |name: &str| {
            let names = [name.to_owned(), name.to_lowercase()];
            names.iter().filter_map(|name| std::env::var(name).ok()).find(|value| !value.is_empty())
        };
        let proxy = |name: &str| read(name).or_else(|| read("ALL_PROXY")).unwrap_or_default();
        Self {
            http: proxy("HTTP_PROXY"),
            https: proxy("HTTPS_PROXY"),
            no_proxy: read("NO_PROXY").unwrap_or_default(),
        }
    }

    /// Returns the settings with the credentials in the URLs masked.
    pub fn masked(self) -> Self {
        Self { http: mask_credentials(&self.http), https: mask_credentials(&self.https), ..self }
    }

    /// Returns a builder for a client that uses these proxies, except for loopback destinations.
    pub fn client_builder(&self) -> ClientBuilder {
        let mut builder = reqwest::Client::builder().no_proxy();
        if self.no_proxy.split(',').any(|entry| entry.trim() == "*") {
            return builder;
        }
        let exceptions = NoProxy::from_string(&format!("{LOOPBACK},{}", self.no_proxy));
        // An empty or invalid URL configures no proxy.
        let proxies = [Proxy::http(self.http.as_str()), Proxy::https(self.https.as_str())];
        for proxy in proxies.into_iter().flatten() {
            builder = builder.proxy(proxy.no_proxy(exceptions.clone()));
        }
        builder
    }
}

/// Does not parse the URL, so that the credentials in an invalid one are also masked.
fn mask_credentials(url: &str) -> String {
    let Some((credentials, host)) = url.rsplit_once('@') else { return url.to_owned() };
    match credentials.split_once("://") {
        Some((scheme, _)) if scheme.chars().all(|c| c.is_ascii_alphanumeric()) => {
            format!("{scheme}://{MASK}@{host}")
        }
        _ => format!("{MASK}@{host}"),
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn only_loopback_bypasses_proxy() {
        let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let registry = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (url, port) = (proxy.local_addr().unwrap(), registry.local_addr().unwrap().port());
        let url = format!("http://{url}");
        let settings = ProxySettings { http: url.clone(), https: url, no_proxy: String::new() };
        let timeout = std::time::Duration::from_secs(10);
        let client = settings.client_builder().timeout(timeout).build().unwrap();
        for (origin, expected) in [
            ("http://127.0.0.1", &registry),
            ("https://localhost", &registry),
            ("https://registry.invalid", &proxy),
        ] {
            tokio::select! {
                accepted = expected.accept() => drop(accepted.unwrap()),
                result = client.get(format!("{origin}:{port}")).send() => panic!("{result:?}"),
            }
        }
    }

    #[test]
    fn masks_credentials() {
        for (url, masked) in [
            ("", ""),
            ("http://proxy:3128", "http://proxy:3128"),
            ("https://user:p@ss/word@proxy:3128/", "https://xxxxx:xxxxx@proxy:3128/"),
            ("user:a://b@proxy", "xxxxx:xxxxx@proxy"),
        ] {
            assert_eq!(mask_credentials(url), masked);
        }
    }
}
