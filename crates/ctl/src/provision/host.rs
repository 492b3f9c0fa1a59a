//! A host on which the script is running, and the steps that install swarmd on it.

use std::time::SystemTime;

use anyhow::{Context, Error, Result, anyhow, bail};
use swarm_api::size::format_decimal;
use swarm_client::ssh::Destination;
use tokio::io::AsyncReadExt;

use super::facts::Facts;
use super::package::{PackageFile, Packages};
use super::preflight::{self, Ports};
use super::progress::Status;
use super::script;
use super::session::{Marker, Response, Session, describe};
use crate::output::redraw::bar;

/// Size of a chunk of the package. The script applies its idle timeout to each chunk.
const CHUNK_SIZE: u64 = 4 << 20;
/// Seconds to wait for another installation. Covers the idle timeout of an abandoned script and its cleanup.
const LOCK_TIMEOUT: &str = "300";
const BAR_WIDTH: usize = 20;

/// A host with a root shell. Changes are reverted unless they are committed.
pub struct Host {
    pub destination: Destination,
    /// Whether sudo asked for a password.
    pub needs_password: bool,
    session: Session,
    has_changes: bool,
}

impl Host {
    pub(super) fn new(destination: Destination, session: Session, needs_password: bool) -> Self {
        Self { destination, needs_password, session, has_changes: false }
    }

    /// Calls a function of the script and returns its output. `action` completes the message "failed to".
    pub async fn call(&mut self, action: &str, words: &[&str]) -> Result<String> {
        let response = self.request(words).await?;
        self.check_response(action, response).await
    }

    async fn request(&mut self, words: &[&str]) -> Result<Response> {
        let line = format!("{};\n", script::command_line(words)?);
        self.session.exchange(line.as_bytes()).await
    }

    async fn check_response(&mut self, action: &str, response: Response) -> Result<String> {
        let summary = format!("failed to {action}");
        match response.marker {
            Marker::Ok => Ok(response.text),
            Marker::Failed => bail!(describe(&summary, &response.text)),
            _ => {
                // Wait for ssh to write its diagnostics.
                self.session.has_ssh_failed().await;
                let summary = format!("{summary}: the connection was lost");
                Err(self.session.error(&summary, &response.text))
            }
        }
    }

    /// Waits until no other installation is running on the host, and returns its properties.
    pub async fn inspect(&mut self, status: &Status<'_>) -> Result<Facts> {
        const ACTION: &str = "inspect the host";
        status.set("checking the host");
        self.call(ACTION, &["check_tools"]).await?;
        if self.request(&["lock", "0"]).await?.marker == Marker::Failed {
            status.set("waiting for another installation to finish");
            self.call(ACTION, &["lock", LOCK_TIMEOUT]).await?;
        }
        self.facts().await
    }

    /// Returns the current properties of the host.
    pub async fn facts(&mut self) -> Result<Facts> {
        Facts::parse(&self.call("inspect the host", &["facts"]).await?, SystemTime::now())
    }

    /// Marks the start of the changes.
    pub async fn begin(&mut self) -> Result<()> {
        self.call("inspect the host", &["begin"]).await?;
        self.has_changes = true;
        Ok(())
    }

    /// Runs the preflight checks, installs a package unless swarmd is already installed, and starts the daemon.
    pub async fn install(
        &mut self,
        facts: &Facts,
        packages: &Packages,
        ports: Ports,
        status: &Status<'_>,
    ) -> Result<()> {
        let package = match facts.is_installed {
            true => None,
            false => Some(packages.select(facts)?.open().await?),
        };
        let space = package.map_or(0, |package| package.required_space);
        let problems = preflight::find_problems(facts, ports, space);
        if !problems.is_empty() {
            bail!(problems.join("; "));
        }
        self.begin().await?;
        match package {
            Some(package) => {
                self.upload(package, status).await?;
                status.set("installing the package");
                self.call("install the package", &[package.format.install_function()]).await?;
            }
            None => status.print("swarmd is already installed and is not upgraded"),
        }
        status.set("starting swarmd");
        self.call("start swarmd", &["start_daemon"]).await.map(drop)
    }

    async fn upload(&mut self, package: &PackageFile, status: &Status<'_>) -> Result<()> {
        let read_error = || format!("failed to read {}", package.path.display());
        let mut file = tokio::fs::File::open(&package.path).await.with_context(read_error)?;
        let text = format!("uploading {} ({})", package.name, format_decimal(package.size));
        status.set(&text);
        let (size, chunk_size) = (package.size.to_string(), CHUNK_SIZE.to_string());
        let words = ["receive_package", &size, &chunk_size, &package.sha256];
        let mut response = self.request(&words).await?;
        let mut sent = 0;
        while response.marker == Marker::More && sent < package.size {
            let length = CHUNK_SIZE.min(package.size - sent);
            let mut chunk = vec![0; usize::try_from(length)?];
            file.read_exact(&mut chunk).await.with_context(read_error)?;
            response = self.session.exchange(&chunk).await?;
            sent += length;
            let percent = usize::try_from(sent * 100 / package.size)?;
            status.set_transient(format_args!("{text} {}", bar(BAR_WIDTH, percent, 100)));
        }
        self.check_response("upload the package", response).await.map(drop)
    }

    /// Keeps the changes and closes the connection.
    pub async fn commit(mut self) -> Result<()> {
        let result = self.call("complete the changes", &["commit"]).await;
        self.session.close().await;
        result.map(drop).map_err(|error| anyhow!("{error:#}; run the command again"))
    }

    /// Closes the connection, and waits until the script has reverted its uncommitted changes.
    pub async fn close(mut self) {
        self.session.close().await;
    }

    /// Reverts the changes and returns `error`, extended with the resulting state of the host.
    pub async fn revert(mut self, error: Error) -> Error {
        let outcome = match self.session.close().await {
            _ if !self.has_changes => "the host was not changed".to_owned(),
            Some(Response { marker: Marker::Reverted, .. }) => "the changes were reverted".into(),
            Some(Response { marker: Marker::Failed, text }) => {
                describe("failed to revert the changes", &text)
            }
            _ => "the host reverts the changes automatically".into(),
        };
        anyhow!("{error:#} ({outcome})")
    }
}

/// Prints a warning if the daemon on the host does not start at boot.
pub fn warn_without_systemd(facts: &Facts, status: &Status<'_>) {
    if !facts.has_systemd && !facts.is_running {
        status.print(
            "warning: the host does not run systemd; configure its init system to start swarmd \
             at boot (current log: /var/log/swarmd.log)",
        );
    }
}
