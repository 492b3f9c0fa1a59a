//! `swarmctl attach`: attaches to the standard streams of a container's main process.

use std::future::pending;

use anyhow::{Result, bail};
use clap::Args;
use swarm_client::engine::PendingWait;
use swarm_spec::detach_keys::DetachKeys;

use super::bool_param;
use super::resolve::{NodeFlag, ResolvedContainer};
use super::signals::SignalHandlers;
use super::streams::{RemoteTty, StreamEnd, StreamOptions};
use super::wait::exit_code;
use crate::client::Client;
use crate::error::SilentExit;

#[derive(Args, Debug)]
pub struct AttachFlags {
    /// Custom key sequence to detach (e.g., ctrl-p,ctrl-q)
    #[arg(long, value_name = "KEYS", default_value = "", hide_default_value = true)]
    detach_keys: String,
    /// Do not attach STDIN
    #[arg(long)]
    no_stdin: bool,
    /// Forward signals to the container's main process
    #[arg(long, default_value = "true", value_name = "true|false",
          action = clap::ArgAction::Set)]
    sig_proxy: bool,
    #[command(flatten)]
    node: NodeFlag,
    /// Container, task (e.g., web.1) or single-task service
    #[arg(value_name = "CONTAINER")]
    container: String,
}

impl AttachFlags {
    /// Attaches until the container exits, and propagates its exit code.
    pub async fn run(self, client: &Client) -> Result<()> {
        let container = self.node.find_container(client, &self.container).await?;
        if !container.is_running() {
            bail!("container {} is not running: start it first", container.name());
        }

        let session = AttachSession {
            detach_keys: self.detach_keys,
            attach_stdin: !self.no_stdin && container.inspect.config.open_stdin,
            signals: if self.sig_proxy { Some(SignalHandlers::install()?) } else { None },
            exit_waiter: container.engine.wait_container(&container.id, "not-running").await?,
        };
        session.attach(&container, async { Ok(()) }).await
    }
}

/// Client side of an attach session.
pub struct AttachSession {
    /// Unparsed detach key sequence.
    pub detach_keys: String,
    pub attach_stdin: bool,
    /// Received signals to forward.
    pub signals: Option<SignalHandlers>,
    /// Pending wait request that yields the exit code.
    pub exit_waiter: PendingWait,
}

impl AttachSession {
    /// Attaches to the container, awaits `start_container`, and relays the streams until the
    /// container exits or the user detaches. Propagates the container's exit code.
    pub async fn attach(
        self,
        container: &ResolvedContainer,
        start_container: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        // With a TTY, keys such as Ctrl-C reach the container as input.
        let signals = if container.has_tty() { None } else { self.signals };
        let streams = StreamOptions {
            attach_stdin: self.attach_stdin,
            tty: container.has_tty(),
            detach_keys: DetachKeys::parse(&self.detach_keys)?,
            proxy_signals: signals.is_some(),
        };
        streams.validate()?;

        // Attach before the container starts, so that no output is missed.
        let query = [
            ("stream", "1"),
            ("stdin", bool_param(self.attach_stdin)),
            ("stdout", "1"),
            ("stderr", "1"),
            ("detachKeys", self.detach_keys.as_str()),
        ];
        let connection =
            container.engine.upgrade(container.api_path("attach", &query), &()).await?;

        start_container.await?;
        let signal_proxy =
            signals.map(|signals| signals.forward_to(&container.engine, &container.id));
        let terminal = RemoteTty::for_container(&container.engine, &container.id);
        let aborted = async {
            match &signal_proxy {
                Some(proxy) => proxy.aborted().await,
                None => pending().await,
            }
        };

        let outcome = tokio::select! {
            outcome = streams.relay(connection, terminal) => outcome?,
            error = aborted => return Err(error),
        };

        if outcome == StreamEnd::Detached {
            return Ok(());
        }
        match exit_code(self.exit_waiter).await? {
            0 => Ok(()),
            code => Err(SilentExit(u8::try_from(code).unwrap_or(u8::MAX)).into()),
        }
    }
}
