//! `swarmctl wait`, and the wait request that other commands use to obtain exit codes.

use anyhow::{Context, Result, bail};
use clap::Args;
use hyper::body::Incoming;
use hyper::{Method, Response};

use super::resolve::NodeFlag;
use crate::client::Client;
use crate::engine::{Engine, api_path, read_json};
use crate::error::join_errors;
use crate::output;

/// Options for `wait`.
#[derive(Args, Debug)]
pub struct WaitFlags {
    #[command(flatten)]
    node: NodeFlag,
    /// Containers to wait for
    #[arg(value_name = "CONTAINER", required = true)]
    containers: Vec<String>,
}

impl WaitFlags {
    /// Waits for each container to exit and prints its exit code.
    pub async fn run(self, client: &Client) -> Result<()> {
        let mut errors = Vec::new();
        for name in &self.containers {
            let code = async {
                let container = self.node.find_container(client, name).await?;
                ExitWaiter::start(&container.engine, &container.id, "not-running")
                    .await?
                    .exit_code()
                    .await
            };
            match code.await {
                Ok(code) => output::line(code)?,
                Err(error) => errors.push(error),
            }
        }
        join_errors(errors)
    }
}

/// Wait request that the engine has accepted.
pub struct ExitWaiter(Response<Incoming>);

impl ExitWaiter {
    /// Sends the wait request. `condition` is `not-running`, `next-exit` or `removed`.
    pub async fn start(engine: &Engine, id: &str, condition: &str) -> Result<Self> {
        let path = api_path(&["containers", id, "wait"], &[("condition", condition)]);
        engine.request(Method::POST, path).await.map(Self)
    }

    /// Waits for the condition and returns the container's exit code.
    pub async fn exit_code(self) -> Result<i64> {
        let response = read_json(self.0).await?;
        if let Some(message) = response["Error"]["Message"].as_str().filter(|text| !text.is_empty())
        {
            bail!("{message}");
        }
        response["StatusCode"].as_i64().context("engine response contains no exit code")
    }
}
