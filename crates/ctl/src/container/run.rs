//! `swarmctl run`: makes a container, starts it and stays with it.

use std::io::Write;
use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;
use hyper::Method;
use serde_json::Value;

use super::attach::AttachSession;
use super::create::CreateFlags;
use super::resolve::ResolvedContainer;
use super::signals::Signals;
use super::wait::ExitWaiter;
use crate::client::Client;
use crate::engine::{ApiError, path};
use crate::error::{EXIT_RUN_FAILED, SilentExit};
use crate::output;

/// Flags of `run`.
#[derive(Args, Debug)]
#[command(disable_help_flag = true)]
pub struct RunFlags {
    /// Show the container's id, and leave it to itself
    #[arg(short, long)]
    detach: bool,
    /// Keys that leave the container running, such as ctrl-p,ctrl-q
    #[arg(long, value_name = "KEYS", default_value = "")]
    detach_keys: String,
    /// Pass the signals that this command gets on to the container
    #[arg(long, default_value = "true", value_name = "true|false",
          action = clap::ArgAction::Set)]
    sig_proxy: bool,
    /// File for the container's id, which must not exist yet
    #[arg(long, value_name = "FILE")]
    cidfile: Option<PathBuf>,
    #[command(flatten)]
    create: CreateFlags,
}

impl RunFlags {
    /// Ends with the container, and with its exit code.
    pub async fn run(self, client: &Client) -> Result<()> {
        let mut signals = None;
        let create = async {
            if !self.detach {
                // What cannot be attached to is not made.
                self.create.streams(&self.detach_keys)?.validate()?;
                signals = self.sig_proxy.then(Signals::install).transpose()?;
            }
            let id_file = self.cidfile.as_deref().map(create_cidfile).transpose()?;
            let id = self.create.create(client, !self.detach).await?;
            if let Some(mut file) = id_file {
                file.write_all(id.as_bytes()).context("--cidfile")?;
            }
            let engine = self.create.node.engine(client);
            let inspect = engine.get(path(&["containers", &id, "json"], &[])).await?;
            Ok::<_, anyhow::Error>(ResolvedContainer { engine, id, inspect })
        };
        let container = create.await.map_err(start_failure)?;
        if self.detach {
            start(&container).await?;
            return Ok(output::line(&container.id)?);
        }
        let condition = if self.create.auto_remove() { "removed" } else { "next-exit" };
        let session = AttachSession {
            detach_keys: self.detach_keys,
            attach_stdin: self.create.is_interactive(),
            signals,
            exit_waiter: ExitWaiter::start(&container.engine, &container.id, condition).await?,
        };
        session.attach(&container, start(&container)).await
    }
}

fn create_cidfile(path: &std::path::Path) -> Result<std::fs::File> {
    let result = std::fs::File::create_new(path);
    result.with_context(|| format!("--cidfile {}", path.display()))
}

/// Starts it. One that cannot be started is removed again: the next try would find its name taken.
async fn start(container: &ResolvedContainer) -> Result<()> {
    let Err(error) = container.engine.post(container.path("start", &[]), &Value::Null).await else {
        return Ok(());
    };
    if error.downcast_ref::<ApiError>().is_some() {
        let delete_path = path(&["containers", &container.id], &[("v", "1")]);
        // With --rm, it is gone already.
        let _ = container.engine.request(Method::DELETE, delete_path).await;
    }
    Err(start_failure(error))
}

/// Says why no container runs. A program that cannot be run ends this command as a shell would end.
fn start_failure(error: anyhow::Error) -> anyhow::Error {
    if error.downcast_ref::<SilentExit>().is_some() {
        return error;
    }
    output::diagnostic(format_args!("error: {error:#}"));
    let code = error.downcast_ref::<ApiError>().and_then(|api_error| api_error.exit_code);
    SilentExit(code.unwrap_or(EXIT_RUN_FAILED)).into()
}
