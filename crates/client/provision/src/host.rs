//! A host on which the script is running, and the steps that install and remove swarmd.

use std::fmt;
use std::time::SystemTime;

use swarm_client::ssh::Destination;
use tokio::io::AsyncReadExt;

use crate::error::{PackageError, ProvisionError, Result, details};
use crate::facts::Facts;
use crate::package::{PackageFile, Packages};
use crate::preflight::{self, Ports};
use crate::script;
use crate::session::{Marker, Response, Session};

/// Size of a chunk of the package. The script applies its idle timeout to each chunk.
const CHUNK_SIZE: u64 = 4 << 20;
/// Seconds to wait for another installation. Covers the idle timeout of an abandoned script and its
/// cleanup.
const LOCK_TIMEOUT: &str = "300";

/// Progress on a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event<'a> {
    Inspecting,
    /// The host can become a node, but its kernel cannot limit memory.
    NoMemoryController,
    /// Another installation is running on the host.
    WaitingForLock,
    /// `sent` of `size` bytes have arrived. Reported at the start and after each chunk.
    Uploading {
        package: &'a str,
        sent: u64,
        size: u64,
    },
    Installing,
    /// The host keeps its version of swarmd.
    AlreadyInstalled,
    StartingDaemon,
}

/// The settings with which a host joins a cluster.
pub struct JoinOptions<'a> {
    pub token: &'a str,
    /// Addresses of the managers, as `HOST:PORT`.
    pub managers: &'a [String],
    /// IP address or interface that other nodes connect to.
    pub advertise_addr: Option<&'a str>,
    /// IP address or interface for overlay network traffic.
    pub data_path_addr: Option<&'a str>,
}

/// State of a host after [`Host::roll_back`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RollbackOutcome {
    Unchanged,
    RolledBack,
    /// Changes remain. Contains the output of the script.
    Failed(String),
    /// The host did not respond. Its script rolls back the changes when it notices the disconnect.
    Unconfirmed,
}

impl fmt::Display for RollbackOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unchanged => f.write_str("the host was not changed"),
            Self::RolledBack => f.write_str("the changes were rolled back"),
            Self::Failed(output) => write!(f, "failed to roll back the changes{}", details(output)),
            Self::Unconfirmed => f.write_str("the host rolls back the changes automatically"),
        }
    }
}

/// A host with a root shell. Changes are rolled back unless they are committed.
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

    /// Calls a function of the script and returns its output. `action` completes the message
    /// "failed to".
    async fn call(&mut self, action: &'static str, words: &[&str]) -> Result<String> {
        let response = self.request(words).await?;
        self.check_response(action, response).await
    }

    async fn request(&mut self, words: &[&str]) -> Result<Response> {
        let line = format!("{};\n", script::command_line(words)?);
        self.session.exchange(line.as_bytes()).await
    }

    async fn check_response(&mut self, action: &'static str, response: Response) -> Result<String> {
        match response.marker {
            Marker::Ok => Ok(response.text),
            Marker::Failed => Err(ProvisionError::Step { action, output: response.text }),
            _ => {
                // Wait for ssh to write its diagnostics.
                self.session.has_ssh_failed().await;
                let output = self.session.with_diagnostics(&response.text).await;
                Err(ProvisionError::ConnectionLost { action, output })
            }
        }
    }

    /// Waits until no other installation is running on the host, and returns its properties.
    pub async fn inspect(&mut self, report: impl Fn(Event<'_>)) -> Result<Facts> {
        const ACTION: &str = "inspect the host";

        report(Event::Inspecting);
        self.call(ACTION, &["check_tools"]).await?;

        // The first attempt does not wait, so that a wait can be reported before it starts.
        if self.request(&["lock", "0"]).await?.marker == Marker::Failed {
            report(Event::WaitingForLock);
            self.call(ACTION, &["lock", LOCK_TIMEOUT]).await?;
        }

        self.facts().await
    }

    /// Returns the current properties of the host.
    pub async fn facts(&mut self) -> Result<Facts> {
        let output = self.call("inspect the host", &["facts"]).await?;
        Facts::parse(&output, SystemTime::now())
    }

    /// Marks the start of the changes.
    pub async fn begin(&mut self) -> Result<()> {
        self.call("inspect the host", &["begin"]).await?;
        self.has_changes = true;
        Ok(())
    }

    /// Runs the preflight checks, installs a package unless swarmd is already installed, and starts
    /// the daemon.
    pub async fn install(
        &mut self,
        facts: &Facts,
        packages: &Packages,
        ports: Ports,
        report: impl Fn(Event<'_>),
    ) -> Result<()> {
        let package =
            if facts.is_installed { None } else { Some(packages.select(facts)?.open().await?) };

        let required_space = package.map_or(0, |package| package.required_space);
        let problems = preflight::find_problems(facts, ports, required_space);
        if !problems.is_empty() {
            return Err(ProvisionError::Preflight(problems));
        }
        if facts.lacks_memory_controller {
            report(Event::NoMemoryController);
        }

        self.begin().await?;
        match package {
            Some(package) => {
                self.upload(package, &report).await?;
                report(Event::Installing);
                self.call("install the package", &[package.format.install_function()]).await?;
            }
            None => report(Event::AlreadyInstalled),
        }

        report(Event::StartingDaemon);
        self.start_daemon().await
    }

    async fn upload(&mut self, package: &PackageFile, report: impl Fn(Event<'_>)) -> Result<()> {
        let PackageFile { path, name, sha256, .. } = package;
        let size = package.size;
        let mut file = tokio::fs::File::open(path).await.map_err(PackageError::read(path))?;

        let mut sent = 0;
        report(Event::Uploading { package: name, sent, size });
        let mut response = self
            .request(&["receive_package", &size.to_string(), &CHUNK_SIZE.to_string(), sha256])
            .await?;

        while response.marker == Marker::More && sent < size {
            let length = CHUNK_SIZE.min(size - sent);
            let mut chunk = vec![0; length as usize];
            file.read_exact(&mut chunk).await.map_err(PackageError::read(path))?;
            response = self.session.exchange(&chunk).await?;
            sent += length;
            report(Event::Uploading { package: name, sent, size });
        }

        self.check_response("upload the package", response).await.map(drop)
    }

    /// Starts the installed daemon.
    pub async fn start_daemon(&mut self) -> Result<()> {
        self.call("start swarmd", &["start_daemon"]).await.map(drop)
    }

    /// Joins a cluster as a paused node, which receives no tasks until the caller activates it.
    pub async fn join(&mut self, options: JoinOptions<'_>) -> Result<()> {
        let advertise = options.advertise_addr.map(|addr| format!("--advertise-addr={addr}"));
        let data_path = options.data_path_addr.map(|addr| format!("--data-path-addr={addr}"));

        let mut words = vec!["join_cluster", options.token, "--availability=pause"];
        words.extend(advertise.as_deref());
        words.extend(data_path.as_deref());
        words.extend(options.managers.iter().map(String::as_str));
        self.call("join the cluster", &words).await.map(drop)
    }

    /// Announces that the caller creates a cluster on the host, so that a rollback leaves it.
    pub async fn expect_membership(&mut self) -> Result<()> {
        self.call("create the cluster", &["expect_membership"]).await.map(drop)
    }

    /// Lets the SSH user connect to swarmd without a password, which is equivalent to root access.
    pub async fn grant_access(&mut self) -> Result<()> {
        self.call("add the sudo rule", &["grant_access"]).await.map(drop)
    }

    /// Restarts the idle timeout after which the script rolls back its changes and exits.
    pub async fn keep_alive(&mut self) -> Result<()> {
        self.call("reach the host", &["true"]).await.map(drop)
    }

    /// Fails if swarmd was installed in a way that [`Self::uninstall`] cannot undo.
    pub async fn check_removable(&mut self) -> Result<()> {
        self.call("uninstall swarmd", &["installation_format"]).await.map(drop)
    }

    /// Returns whether the host has standalone containers.
    pub async fn has_containers(&mut self) -> Result<bool> {
        let containers = self.call("list the containers", &["list_containers"]).await?;
        Ok(!containers.is_empty())
    }

    /// Removes the containers, leaves the cluster and removes swarmd. This cannot be rolled back.
    /// Returns the host's notice for the user, if any.
    pub async fn uninstall(&mut self, facts: &Facts) -> Result<Option<String>> {
        if facts.is_installed {
            // Leaving releases the default network only if no container uses it.
            self.call("remove the containers", &["remove_containers"]).await?;
            self.call("remove the local networks", &["remove_local_networks"]).await?;
        }

        if facts.membership.is_some() {
            self.call("leave the cluster", &["ctl", "cluster", "leave", "--force"]).await?;
        }

        if !facts.is_installed {
            return Ok(None);
        }

        let notice = self.call("uninstall swarmd", &["uninstall"]).await?;
        Ok((!notice.is_empty()).then_some(notice))
    }

    /// Keeps the changes and closes the connection.
    pub async fn commit(mut self) -> Result<()> {
        let result = self.call("complete the changes", &["commit"]).await;
        self.session.close().await;
        result.map(drop).map_err(|error| ProvisionError::Unconfirmed(Box::new(error)))
    }

    /// Closes the connection, and waits until the script has rolled back its uncommitted changes.
    pub async fn close(mut self) {
        self.session.close().await;
    }

    /// Rolls back the changes and closes the connection.
    pub async fn roll_back(mut self) -> RollbackOutcome {
        let last_response = self.session.close().await;
        if !self.has_changes {
            return RollbackOutcome::Unchanged;
        }

        match last_response {
            Some(Response { marker: Marker::RolledBack, .. }) => RollbackOutcome::RolledBack,
            Some(Response { marker: Marker::Failed, text }) => RollbackOutcome::Failed(text),
            _ => RollbackOutcome::Unconfirmed,
        }
    }
}
