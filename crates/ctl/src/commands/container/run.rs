//! `swarmctl run`: creates and starts a container and attaches to it.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;
use swarm_client::engine::EngineError;

use super::attach::AttachSession;
use super::create::CreateFlags;
use super::resolve::ResolvedContainer;
use super::signals::SignalHandlers;
use crate::client::Client;
use crate::error::{EXIT_RUN_FAILED, SilentExit};
use crate::output;

#[derive(Args, Debug)]
#[command(disable_help_flag = true)]
pub struct RunFlags {
    /// Print the container ID and return without attaching
    #[arg(short, long)]
    detach: bool,
    /// Custom key sequence to detach (e.g., ctrl-p,ctrl-q)
    #[arg(long, value_name = "KEYS", default_value = "", hide_default_value = true)]
    detach_keys: String,
    /// Forward signals to the container's main process
    #[arg(long, default_value = "true", value_name = "true|false",
          action = clap::ArgAction::Set)]
    sig_proxy: bool,
    /// New file in which to store the container's ID
    #[arg(long, value_name = "FILE")]
    cidfile: Option<PathBuf>,
    #[command(flatten)]
    create: CreateFlags,
}

impl RunFlags {
    /// Runs the container and, unless detached, propagates its exit code.
    pub async fn run(self, client: &Client) -> Result<()> {
        let (container, signals) = self.prepare(client).await.map_err(report_start_failure)?;
        if self.detach {
            start_container(&container).await?;
            return Ok(output::line(&container.id)?);
        }

        let condition = if self.create.auto_remove() { "removed" } else { "next-exit" };
        let session = AttachSession {
            detach_keys: self.detach_keys,
            attach_stdin: self.create.is_interactive(),
            signals,
            exit_waiter: container.engine.wait_container(&container.id, condition).await?,
        };
        session.attach(&container, start_container(&container)).await
    }

    /// Creates the container. If signals are forwarded, also returns their handlers.
    async fn prepare(
        &self,
        client: &Client,
    ) -> Result<(ResolvedContainer, Option<SignalHandlers>)> {
        let mut signals = None;
        if !self.detach {
            // Validate the stream options before creating the container.
            self.create.stream_options(&self.detach_keys)?.validate()?;
            if self.sig_proxy {
                signals = Some(SignalHandlers::install()?);
            }
        }

        let id = self.create_container(client).await?;
        let engine = self.create.node.engine(client);
        let inspect = engine.inspect_container(&id).await?;
        Ok((ResolvedContainer { engine, id, inspect }, signals))
    }

    /// Creates the container and writes its ID to the `--cidfile`. The file is removed if no
    /// container was created.
    async fn create_container(&self, client: &Client) -> Result<String> {
        let create = self.create.create(client, !self.detach);
        let Some(path) = &self.cidfile else { return create.await };

        let context = || format!("--cidfile {}", path.display());
        let mut file = File::create_new(path).with_context(context)?;
        let id = create.await.inspect_err(|_| {
            // The error from the create request is more useful than a cleanup error.
            let _ = fs::remove_file(path);
        })?;

        file.write_all(id.as_bytes()).with_context(context)?;
        Ok(id)
    }
}

/// Starts the container. Removes it on failure, so that a retry can reuse the name.
async fn start_container(container: &ResolvedContainer) -> Result<()> {
    let ResolvedContainer { engine, id, .. } = container;
    let Err(error) = engine.container_action(id, "start", &[]).await else { return Ok(()) };

    if error.status().is_some() {
        // Ignore errors: with `--rm`, the engine has already removed the container.
        let _ = engine.remove_container(id, &[("v", "1")]).await;
    }
    Err(report_start_failure(error.into()))
}

/// Reports a failure to run the container and converts it to a shell-style exit code.
fn report_start_failure(error: anyhow::Error) -> anyhow::Error {
    if error.downcast_ref::<SilentExit>().is_some() {
        return error;
    }

    output::diagnostic(format_args!("error: {error:#}"));
    let code = error.downcast_ref::<EngineError>().and_then(EngineError::exit_code);
    SilentExit(code.unwrap_or(EXIT_RUN_FAILED)).into()
}
