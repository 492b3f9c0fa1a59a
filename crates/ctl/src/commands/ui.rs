//! `swarmctl ui`: serves the web UI locally for the current user.
//!
//! The UI uses the same daemon connection as other commands, so it works wherever they do and has
//! the same permissions.

mod enable;

use std::convert::Infallible;
use std::io::{self, Write};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use swarm_client::dial::Endpoints;
use swarm_client::endpoint::Endpoint;
use swarm_platform::fs::check_private_location;
use swarm_rpc::GetClusterRequest;
use swarm_web_ui::{BusyFlag, Deployer, Server, ServerConfig, User};
use tempfile::NamedTempFile;
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::time::sleep;

use crate::client::target::DaemonTarget;
use crate::client::{Client, call};
use crate::commands::stack::convert::converter;
use crate::frontend::Terminal;
use crate::output;
use crate::output::json_progress::ProgressOutput;

/// Loopback only, so that other machines cannot connect.
const LISTEN_ADDR: &str = "127.0.0.1";

/// Delay after a failed `accept`.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub struct UiFlags {
    #[command(subcommand)]
    command: Option<UiCommand>,
    /// Print the URL without opening a browser
    #[arg(long)]
    no_open: bool,
    /// Local port to listen on (default: any available port)
    #[arg(short, long, value_name = "PORT", default_value_t = 0, hide_default_value = true)]
    port: u16,
}

#[derive(Subcommand, Debug)]
enum UiCommand {
    /// Serve the web UI from the managers at a hostname, and invite the first user
    Enable(enable::EnableFlags),
}

impl UiFlags {
    /// Serves the web UI until interrupted.
    pub async fn run(self, target: &DaemonTarget) -> Result<()> {
        // Report connection errors on the terminal instead of in the browser.
        let client = Client::connect(target).await?;
        if let Some(UiCommand::Enable(flags)) = self.command {
            return flags.run(&client).await;
        }

        let caller = call!(client, get_cluster, GetClusterRequest {})?.caller;
        let name = user_name(&target.resolve()?);
        let daemon = client.to_connection()?;

        let listener = TcpListener::bind((LISTEN_ADDR, self.port))
            .await
            .with_context(|| format!("failed to listen on port {}", self.port))?;
        let port = listener.local_addr()?.port();
        let allowed_hosts =
            [LISTEN_ADDR, "localhost"].map(|host| format!("{host}:{port}")).to_vec();
        let frontend = Arc::new(Terminal::new(ProgressOutput::Quiet));
        let server = Server::new(ServerConfig {
            connection: daemon.clone(),
            allowed_hosts,
            deployer: Deployer { converter: converter()?, frontend },
            authenticator: None,
        });

        let user = match caller {
            Some(client) => User::for_client(client, daemon),
            None => User::new(name, daemon),
        };
        let url = format!("http://{LISTEN_ADDR}:{port}{}", server.login_path(user));
        output::line(&url)?;
        output::diagnostic(
            "This link is valid for one browser and expires in two minutes. Press Ctrl-C to \
             stop the server.",
        );

        // The file must exist until the browser has read it. Without a browser, the printed link is
        // enough.
        let _redirect = if self.no_open { None } else { open_browser(&url).ok() };

        tokio::select! {
            never = serve(&server, &listener) => match never {},
            interrupted = tokio::signal::ctrl_c() => Ok(interrupted?),
        }
    }
}

async fn serve(server: &Server, listener: &TcpListener) -> Infallible {
    loop {
        let Ok((stream, peer)) = listener.accept().await else {
            // Out of file descriptors; an immediate retry would also fail.
            sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        let server = server.clone();
        // The task is detached and stops when the process exits.
        tokio::spawn(async move {
            server.serve_connection(stream, Some(peer), BusyFlag::default()).await
        });
    }
}

/// Returns the name displayed for a user that is not an API client: the daemon endpoint, which
/// determines the permissions.
fn user_name(endpoints: &Endpoints) -> String {
    match endpoints.endpoints.first() {
        Some(Endpoint::Unix(_)) | None => "this host".to_owned(),
        Some(endpoint) => endpoint.to_string(),
    }
}

/// Opens the login link in the user's browser. Other users can read the arguments of a process, so
/// the browser gets the path of a private file (mode 0600) that redirects to the link.
pub fn open_browser(url: &str) -> io::Result<NamedTempFile> {
    let mut redirect =
        tempfile::Builder::new().prefix("swarmctl-ui-").suffix(".html").tempfile()?;
    check_private_location(&std::env::temp_dir())?;
    write!(redirect, "<!DOCTYPE html><meta http-equiv=\"refresh\" content=\"0; url={url}\">")?;

    let mut command = Command::new(swarm_platform::process::OPEN_PROGRAM);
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
        Endpoints { endpoints, tls_files: None }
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
