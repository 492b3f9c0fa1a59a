//! HTTP proxy flags, with the names and syntax of dockerd.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

use hyper::Uri;

/// Proxy settings for the daemon's outgoing HTTP requests.
#[derive(Debug, clap::Args)]
pub struct ProxyArgs {
    /// Proxy for outgoing HTTP requests (default: the HTTP_PROXY environment variable)
    #[arg(long, value_name = "URL", value_parser = parse_proxy_url)]
    http_proxy: Option<String>,
    /// Proxy for outgoing HTTPS requests (default: the HTTPS_PROXY environment variable)
    #[arg(long, value_name = "URL", value_parser = parse_proxy_url)]
    https_proxy: Option<String>,
    /// Comma-separated hosts, domains and networks that bypass the proxy (default: the NO_PROXY environment variable)
    #[arg(long, value_name = "LIST")]
    no_proxy: Option<String>,
}

impl ProxyArgs {
    /// Sets the proxy variables, which all HTTP clients of the daemon and its helpers read. Safe code cannot modify the
    /// environment, so this executes the daemon again unless the variables already have the configured values.
    pub fn apply_to_process(&self) -> io::Result<()> {
        let settings = [
            ("http_proxy", &self.http_proxy),
            ("https_proxy", &self.https_proxy),
            ("no_proxy", &self.no_proxy),
        ];
        let mut variables: Vec<(String, &str)> = Vec::new();
        for (name, value) in settings {
            let Some(value) = value else { continue };
            variables.extend([name.to_owned(), name.to_uppercase()].map(|n| (n, value.as_str())));
        }
        let is_set = |(name, value): &(String, &str)| {
            std::env::var(name).is_ok_and(|current| current == *value)
        };
        if variables.iter().all(is_set) {
            return Ok(());
        }
        let mut command = Command::new(std::env::current_exe()?);
        Err(command.args(std::env::args_os().skip(1)).envs(variables).exec())
    }
}

/// Parses a proxy URL. The error omits the value, which can contain a password.
fn parse_proxy_url(text: &str) -> Result<String, &'static str> {
    let is_valid = text.parse::<Uri>().is_ok_and(|url| {
        matches!(url.scheme_str(), None | Some("http" | "https"))
            && url.host().is_some_and(|host| !host.is_empty())
    });
    is_valid.then(|| text.to_owned()).ok_or("expected http[s]://[USER:PASSWORD@]HOST[:PORT]")
}
