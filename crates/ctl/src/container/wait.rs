//! `swarmctl wait`, and the exit codes that other commands wait for.

use anyhow::{Context, Result, bail};
use clap::Args;
use hyper::body::Incoming;
use hyper::{Method, Response};

use super::resolve::NodeFlag;
use crate::client::Client;
use crate::engine::{Engine, path, read_json};
use crate::error::join_errors;
use crate::output;

/// Flags of `wait`.
#[derive(Args, Debug)]
pub struct WaitFlags {
    #[command(flatten)]
    node: NodeFlag,
    /// Containers
    #[arg(value_name = "CONTAINER", required = true)]
    containers: Vec<String>,
}

impl WaitFlags {
    /// Prints the exit code of each container once it has ended.
    pub async fn run(self, client: &Client) -> Result<()> {
        let mut errors = Vec::new();
        for name in &self.containers {
            let code = async {
                let container = self.node.find(client, name).await?;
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

/// The engine has begun to wait for the end of a container.
pub struct ExitWaiter(Response<Incoming>);

impl ExitWaiter {
    /// `condition` is `not-running`, `next-exit` or `removed`.
    pub async fn start(engine: &Engine, id: &str, condition: &str) -> Result<Self> {
        let path = path(&["containers", id, "wait"], &[("condition", condition)]);
        engine.request(Method::POST, path).await.map(Self)
    }

    /// That with which the container has ended.
    pub async fn exit_code(self) -> Result<i64> {
        let response = read_json(self.0).await?;
        if let Some(message) = response["Error"]["Message"].as_str().filter(|text| !text.is_empty())
        {
            bail!("{message}");
        }
        response["StatusCode"].as_i64().context("the engine told no exit code")
    }
}
