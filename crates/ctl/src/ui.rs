//! `swarmctl ui`: the web page of the cluster, served on this machine for its user.
//!
//! The page asks by the connection that all commands have, so it works wherever they do, and may do what they may.

mod deploy;

use std::convert::Infallible;
use std::io::{self, Write};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use swarm_api::GetClusterRequest;
use swarm_web_ui::{Busy, Connection, Deploy, Server, ServerConfig, User};
use tempfile::NamedTempFile;
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::time::sleep;

use self::deploy::Subprocess;
use crate::client::{Client, call};
use crate::connection::{self, Endpoints};
use crate::endpoint::Endpoint;
use crate::output;
use crate::target::Target;

/// Nobody else's machine gets there.
const LISTEN_ADDR: &str = "127.0.0.1";

/// After a connection that could not be taken.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Flags of `ui`.
#[derive(Args, Debug)]
pub struct UiFlags {
    /// Only print the address
    #[arg(long)]
    no_open: bool,
    /// Port on this machine; without it, a free one
    #[arg(short, long, value_name = "PORT", default_value_t = 0, hide_default_value = true)]
    port: u16,
}

impl UiFlags {
    /// Serves the page until Ctrl-C.
    pub async fn run(self, target: &Target) -> Result<()> {
        // What does not answer now is told here and not in the browser.
        let client = Client::connect(target).await?;
        call!(client, get_cluster, GetClusterRequest {})?;
        let endpoints = Arc::new(target.resolve()?);
        let name = user_name(&endpoints);
        let daemon = Connection::new(Arc::new(move || connection::open_lazy(endpoints.clone())));
        let listener = TcpListener::bind((LISTEN_ADDR, self.port)).await;
        let listener = listener.with_context(|| format!("listen on port {}", self.port))?;
        let port = listener.local_addr()?.port();
        let hosts = [LISTEN_ADDR, "localhost"].map(|host| format!("{host}:{port}")).to_vec();
        let deploy: Arc<dyn Deploy> = Arc::new(Subprocess { target: target.to_args() });
        let site = Server::new(ServerConfig {
            connection: daemon.clone(),
            hosts,
            deploy: Some(deploy),
            authenticator: None,
        });
        let url =
            format!("http://{LISTEN_ADDR}:{port}{}", site.login_path(User::new(name, daemon)));
        output::line(&url)?;
        output::diagnostic(
            "This link lets one browser in, within two minutes. Ctrl-C ends the page.",
        );
        // The file must exist until the browser has read it. Without a browser, the printed link is enough.
        let _redirect = if self.no_open { None } else { open_browser(&url).ok() };
        tokio::select! {
            never = serve(&site, &listener) => match never {},
            interrupted = tokio::signal::ctrl_c() => Ok(interrupted?),
        }
    }
}

async fn serve(site: &Server, listener: &TcpListener) -> Infallible {
    loop {
        let Ok((stream, peer)) = listener.accept().await else {
            // No descriptor is free: the next attempt would fail at once too.
            sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        let site = site.clone();
        // It ends with this process at the latest.
        tokio::spawn(
            async move { site.serve_connection(stream, Some(peer), Busy::default()).await },
        );
    }
}

/// What the page calls its user: by whose rights it works.
fn user_name(endpoints: &Endpoints) -> String {
    match endpoints.endpoints.first() {
        Some(Endpoint::Unix(_)) | None => "this host".to_owned(),
        Some(endpoint) => endpoint.to_string(),
    }
}

/// Opens the login link in the user's browser. Other users can read the arguments of a process, so the browser gets the path of
/// a private file (mode 0600) that redirects to the link.
fn open_browser(url: &str) -> io::Result<NamedTempFile> {
    let mut redirect =
        tempfile::Builder::new().prefix("swarmctl-ui-").suffix(".html").tempfile()?;
    write!(redirect, "<!DOCTYPE html><meta http-equiv=\"refresh\" content=\"0; url={url}\">")?;
    let mut command = Command::new("xdg-open");
    command.arg(redirect.path()).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let mut child = command.spawn()?;
    tokio::spawn(async move { child.wait().await });
    Ok(redirect)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_endpoints(hosts: &[&str]) -> Endpoints {
        let endpoints = hosts.iter().map(|host| host.parse().unwrap()).collect();
        Endpoints { endpoints, files: None }
    }

    #[test]
    fn user_name_is_derived_from_endpoint() {
        assert_eq!(user_name(&parse_endpoints(&["unix:///run/x.sock"])), "this host");
        assert_eq!(
            user_name(&parse_endpoints(&["tcp://m1:2376", "tcp://m2:2376"])),
            "tcp://m1:2376"
        );
    }
}
