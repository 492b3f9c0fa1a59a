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
    /// Comma-separated hosts, domains and networks that bypass the proxy (default: the NO_PROXY
    /// environment variable)
    #[arg(long, value_name = "LIST")]
    no_proxy: Option<String>,
}

impl ProxyArgs {
    /// Sets the proxy variables, which all HTTP clients of the daemon and its helpers read. Safe
    /// code cannot modify the environment, so this executes the daemon again unless the variables
    /// already have the configured values.
    pub fn apply_to_process(&self) -> io::Result<()> {
        let settings = [
            ("http_proxy", &self.http_proxy),
            ("https_proxy", &self.https_proxy),
            ("no_proxy", &self.no_proxy),
        ];

        let mut variables: Vec<(String, &str)> = Vec::new();
        for (name, value) in settings {
            let Some(value) = value else { continue };
            variables.push((name.to_owned(), value));
            variables.push((name.to_uppercase(), value));
        }

        let are_set =
            variables.iter().all(|(name, value)| std::env::var(name).as_deref() == Ok(*value));
        if are_set {
            return Ok(());
        }

        // `exec` returns only if it fails.
        let mut command = Command::new(std::env::current_exe()?);
        command.args(std::env::args_os().skip(1)).envs(variables);
        Err(command.exec())
    }
}

/// Error returned for an invalid proxy URL. It omits the URL, which can contain a password.
#[derive(Debug, thiserror::Error)]
#[error("expected http[s]://[USER:PASSWORD@]HOST[:PORT]")]
struct InvalidProxyUrl;

fn parse_proxy_url(text: &str) -> Result<String, InvalidProxyUrl> {
    let url: Uri = text.parse().map_err(|_| InvalidProxyUrl)?;

    let is_http = matches!(url.scheme_str(), None | Some("http" | "https"));
    let has_host = url.host().is_some_and(|host| !host.is_empty());
    if is_http && has_host { Ok(text.to_owned()) } else { Err(InvalidProxyUrl) }
}
