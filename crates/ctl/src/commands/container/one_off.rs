//! `swarmctl service run` and `swarmctl debug`: run a one-off task, attached to the local streams.

use std::io::{IsTerminal, stdin, stdout};
use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use swarm_api::{Task, TaskState};
use swarm_client::engine::Engine;
use swarm_rpc::{ListTasksRequest, RemoveServiceRequest, RunOneOffRequest};
use swarm_spec::detach_keys::DetachKeys;
use tokio::time::{Instant, sleep};

use super::attach::AttachSession;
use super::resolve::ResolvedContainer;
use super::signals::{SignalHandlers, interruptible};
use super::streams::StreamOptions;
use crate::client::{Client, call};
use crate::commands::service::parse_env;
use crate::output;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time after which the reason for a slow start is shown.
const QUIET_PERIOD: Duration = Duration::from_secs(2);
/// Time after which a task that no node accepts is an error.
const SCHEDULING_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Args, Debug)]
pub struct ServiceRunFlags {
    /// Replace the entrypoint of the service or its image
    #[arg(long, value_name = "COMMAND")]
    entrypoint: Option<String>,
    /// Set environment variables (KEY alone uses the local value)
    #[arg(short, long, value_name = "KEY[=VALUE]")]
    env: Vec<String>,
    /// Use this image instead of the service's, such as that of the next release
    #[arg(long, value_name = "IMAGE", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    image: Option<String>,
    /// Forward STDIN to the command
    #[arg(short, long)]
    interactive: bool,
    /// Allocate a pseudo-TTY
    #[arg(short, long)]
    tty: bool,
    /// User to run as (format: NAME|UID[:GROUP|GID])
    #[arg(short, long, value_name = "USER", default_value = "", hide_default_value = true)]
    user: String,
    /// Service, or a task (e.g., db.2) whose node and volumes to use
    #[arg(value_name = "SERVICE")]
    service: String,
    /// Command to run, with its arguments
    #[arg(value_name = "COMMAND", required = true, trailing_var_arg = true)]
    command: Vec<String>,
}

impl ServiceRunFlags {
    /// Runs the command and propagates its exit code.
    pub async fn run(self, client: &Client) -> Result<()> {
        let request = RunOneOffRequest {
            target: self.service,
            image: self.image.unwrap_or_default(),
            args: self.command,
            entrypoint: self.entrypoint.into_iter().collect(),
            env: parse_env(&self.env, |name| std::env::var(name).ok())?,
            user: self.user,
            tty: self.tty,
            stdin: self.interactive,
            ..RunOneOffRequest::default()
        };
        run(client, request).await
    }
}

#[derive(Args, Debug)]
pub struct DebugFlags {
    /// Use a copy with the task's settings and its image in /target, even if the task is running
    #[arg(long)]
    copy: bool,
    /// Image with the debugging tools
    #[arg(long, value_name = "IMAGE", default_value = "busybox",
          value_parser = clap::builder::NonEmptyStringValueParser::new())]
    image: String,
    /// User to run as (format: NAME|UID[:GROUP|GID])
    #[arg(short, long, value_name = "USER", default_value = "", hide_default_value = true)]
    user: String,
    /// Task (e.g., web.1) or single-task service
    #[arg(value_name = "TASK")]
    task: String,
    /// Command to run, with its arguments (default: sh)
    #[arg(value_name = "COMMAND", trailing_var_arg = true)]
    command: Vec<String>,
}

impl DebugFlags {
    /// Runs the tools, in a terminal if there is one, and propagates their exit code.
    pub async fn run(self, client: &Client) -> Result<()> {
        let request = RunOneOffRequest {
            target: self.task,
            entrypoint: if self.command.is_empty() { vec!["sh".into()] } else { self.command },
            user: self.user,
            tty: stdin().is_terminal() && stdout().is_terminal(),
            stdin: true,
            debug_image: self.image,
            debug_copy: self.copy,
            ..RunOneOffRequest::default()
        };
        run(client, request).await
    }
}

/// Creates the job, attaches to its container, and removes the job unless it keeps running.
async fn run(client: &Client, request: RunOneOffRequest) -> Result<()> {
    let streams = StreamOptions {
        attach_stdin: request.stdin,
        tty: request.tty,
        detach_keys: DetachKeys::parse("")?,
        proxy_signals: false,
    };
    streams.validate()?;

    let signals = SignalHandlers::install()?;
    let response = call!(client, run_one_off, request)?;
    let job_id = response.service_id;
    if !response.note.is_empty() {
        output::diagnostic(&response.note);
    }

    let container = match interruptible(wait_for_container(client, &job_id)).await {
        Ok(container) => container,
        Err(error) => {
            remove_job(client, &job_id).await;
            return Err(error);
        }
    };

    let session = AttachSession {
        detach_keys: String::new(),
        attach_stdin: streams.attach_stdin,
        signals: Some(signals),
        exit_waiter: container.engine.wait_container(&container.id, "next-exit").await?,
    };
    let result = session.attach(&container, async { Ok(()) }).await;

    // A lost connection must not stop a migration halfway.
    match container.engine.inspect_container(&container.id).await {
        Ok(inspect) if !inspect.state.running => remove_job(client, &job_id).await,
        _ => output::diagnostic(format_args!(
            "the command may still be running: see 'swarmctl service ps {job_id}'"
        )),
    }
    result
}

/// Waits until the job's container has been created. Fails if its task ends or finds no node.
async fn wait_for_container(client: &Client, job_id: &str) -> Result<ResolvedContainer> {
    let started_at = Instant::now();
    let mut last_message = String::new();

    loop {
        let task = find_task(client, job_id).await?;
        let status = task.status.clone().unwrap_or_default();
        let message = if status.err.is_empty() { status.message } else { status.err };
        let is_stuck =
            task.state() < TaskState::Assigned && started_at.elapsed() > SCHEDULING_TIMEOUT;
        if task.is_terminal() || is_stuck {
            bail!("failed to start the task: {message}");
        }

        let id = status.container.map(|container| container.container_id).unwrap_or_default();
        if !id.is_empty() {
            let engine = Engine::new(client, Some(&task.node_id));
            let inspect = engine.inspect_container(&id).await?;
            return Ok(ResolvedContainer { engine, id, inspect });
        }

        if message != last_message && started_at.elapsed() > QUIET_PERIOD {
            output::diagnostic(&message);
            last_message = message;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns the job's task, or an empty one if it has not been created yet.
async fn find_task(client: &Client, job_id: &str) -> Result<Task> {
    let request = ListTasksRequest { service_ids: vec![job_id.into()], ..Default::default() };
    Ok(call!(client, list_tasks, request)?.tasks.pop().unwrap_or_default())
}

/// Removes the job. The command's result matters more than a failure, which the managers repair.
async fn remove_job(client: &Client, job_id: &str) {
    let removal = async {
        call!(client, remove_service, RemoveServiceRequest { service: job_id.into() })?;
        anyhow::Ok(())
    };
    if let Err(error) = removal.await {
        output::warning(format_args!("failed to remove job {job_id}: {error:#}"));
    }
}
