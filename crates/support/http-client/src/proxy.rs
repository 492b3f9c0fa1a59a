//! The HTTP proxies that the daemon's environment configures.

use hyper_util::client::proxy::matcher::Matcher;
use url::Url;

use crate::address::ip_literal;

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
        Self {
            http: read_variable("HTTP_PROXY")
                .or_else(|| read_variable("ALL_PROXY"))
                .unwrap_or_default(),
            https: read_variable("HTTPS_PROXY")
                .or_else(|| read_variable("ALL_PROXY"))
                .unwrap_or_default(),
            no_proxy: read_variable("NO_PROXY").unwrap_or_default(),
        }
    }

    /// Returns settings with one proxy for both HTTP and HTTPS.
    pub fn all(url: &str) -> Self {
        Self { http: url.to_owned(), https: url.to_owned(), no_proxy: String::new() }
    }

    /// Returns the settings with the credentials in the URLs masked.
    pub fn masked(self) -> Self {
        Self { http: mask_credentials(&self.http), https: mask_credentials(&self.https), ..self }
    }

    /// Returns the proxy for `target`, or `None` if it is reached directly.
    pub(crate) fn select(&self, target: &Url) -> Option<&str> {
        let proxy = if target.scheme() == "https" { &self.https } else { &self.http };

        // For a loopback address, a proxy would connect to its own host.
        let is_direct = proxy.is_empty() || is_loopback(target) || self.is_exempt(target);
        (!is_direct).then_some(proxy.as_str())
    }

    fn is_exempt(&self, target: &Url) -> bool {
        // The library does not apply the wildcard to IP addresses.
        if self.no_proxy.split(',').any(|entry| entry.trim() == "*") {
            return true;
        }

        // It evaluates the list only together with a proxy, whose URL does not matter.
        let matcher = Matcher::builder().all("http://proxy").no(&self.no_proxy).build_lossy();
        let origin = target.origin().ascii_serialization().parse::<http::Uri>();
        origin.is_ok_and(|origin| matcher.intercept(&origin).is_none())
    }
}

/// Returns the value of `name` or else of its lowercase form. An empty value counts as unset.
fn read_variable(name: &str) -> Option<String> {
    [name, &name.to_lowercase()]
        .into_iter()
        .filter_map(|name| std::env::var(name).ok())
        .find(|value| !value.is_empty())
}

fn is_loopback(url: &Url) -> bool {
    if let Some(address) = ip_literal(url) {
        return address.is_loopback() || address.is_unspecified();
    }

    let name = url.host_str().unwrap_or_default().trim_end_matches('.');
    name == "localhost" || name.ends_with(".localhost")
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
    use super::*;

    #[test]
    fn selects_the_proxy_by_scheme_and_exemptions() {
        let no_proxy = "corp.test, 10.0.0.0/8".into();
        let settings = ProxySettings { http: "plain".into(), https: "secure".into(), no_proxy };
        let disabled = ProxySettings { no_proxy: "*".into(), ..settings.clone() };

        for (url, expected) in [
            ("http://192.0.2.1", Some("plain")),
            ("https://registry.test", Some("secure")),
            ("https://user@registry.corp.test:5000", None),
            ("http://10.1.2.3", None),
            ("http://localhost.", None),
            ("http://[::1]", None),
            ("http://[::ffff:127.0.0.2]", None),
        ] {
            let url = Url::parse(url).unwrap();
            assert_eq!(settings.select(&url), expected, "{url}");
            assert_eq!(disabled.select(&url), None, "{url}");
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
