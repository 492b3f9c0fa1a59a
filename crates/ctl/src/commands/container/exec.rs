//! `swarmctl exec`: runs a command in a container on any node, attached to the local streams or
//! terminal.

use anyhow::{Result, bail};
use clap::Args;
use swarm_client::engine::EngineError;
use swarm_docker_types::exec::CreateRequest;
use swarm_spec::detach_keys::DetachKeys;

use super::resolve::{NodeFlag, ResolvedContainer};
use super::streams::{RemoteTty, StreamEnd, StreamOptions, console_size};
use crate::client::Client;
use crate::commands::service::parse_env;
use crate::error::SilentExit;
use crate::input::env_file::EnvFileFlags;
use crate::output;

#[derive(Args, Debug)]
pub struct ExecFlags {
    /// Detached mode: run the command in the background
    #[arg(short, long, conflicts_with = "interactive")]
    detach: bool,
    /// Custom key sequence to detach (e.g., ctrl-p,ctrl-q)
    #[arg(long, value_name = "KEYS", default_value = "", hide_default_value = true)]
    detach_keys: String,
    /// Set environment variables (KEY alone uses the local value)
    #[arg(short, long, value_name = "KEY[=VALUE]")]
    env: Vec<String>,
    #[command(flatten)]
    env_file: EnvFileFlags,
    /// Forward STDIN to the command
    #[arg(short, long)]
    interactive: bool,
    /// Grant all capabilities to the command
    #[arg(long)]
    privileged: bool,
    /// Allocate a pseudo-TTY
    #[arg(short, long)]
    tty: bool,
    /// User to run as (format: NAME|UID[:GROUP|GID])
    #[arg(short, long, value_name = "USER", default_value = "", hide_default_value = true)]
    user: String,
    /// Working directory of the process
    #[arg(short, long, value_name = "DIR", default_value = "", hide_default_value = true)]
    workdir: String,
    #[command(flatten)]
    node: NodeFlag,
    /// Container, task (e.g., web.1) or single-task service
    #[arg(value_name = "CONTAINER")]
    container: String,
    /// Command to execute, with its arguments
    #[arg(value_name = "COMMAND", required = true, trailing_var_arg = true)]
    command: Vec<String>,
}

impl ExecFlags {
    /// Runs the command and propagates its exit code.
    pub async fn run(self, client: &Client) -> Result<()> {
        let streams = StreamOptions {
            attach_stdin: self.interactive,
            tty: self.tty,
            detach_keys: DetachKeys::parse(&self.detach_keys)?,
            proxy_signals: false,
        };
        streams.validate()?;

        let container = self.node.find_container(client, &self.container).await?;
        if !container.is_running() {
            bail!("container {} is not running", container.name());
        }

        let id = &container.engine.create_exec(&container.id, &self.to_request()?).await?;
        if self.detach {
            return Ok(container.engine.start_exec_detached(id).await?);
        }

        let connection =
            container.engine.start_exec(id, self.tty).await.map_err(report_start_failure)?;
        let terminal = RemoteTty::for_exec(&container.engine, id);
        match streams.relay(connection, terminal).await? {
            StreamEnd::Detached => Ok(()),
            StreamEnd::Closed => propagate_exit_code(&container, id).await,
        }
    }

    fn to_request(&self) -> Result<CreateRequest> {
        let mut env = self.env_file.read()?;
        env.extend(parse_env(&self.env, |name| std::env::var(name).ok())?);

        Ok(CreateRequest {
            cmd: self.command.clone(),
            env,
            working_dir: self.workdir.clone(),
            user: self.user.clone(),
            privileged: self.privileged,
            tty: self.tty,
            console_size: Some(console_size()),
            attach_stdin: self.interactive,
            attach_stdout: !self.detach,
            attach_stderr: !self.detach,
            detach_keys: self.detach_keys.clone(),
        })
    }
}

/// Reports a failure to start the command and converts it to a shell-style exit code.
fn report_start_failure(error: EngineError) -> anyhow::Error {
    let Some(code) = error.exit_code() else { return error.into() };
    output::diagnostic(format_args!("error: {error}"));
    SilentExit(code).into()
}

/// Propagates the exit code of the exec instance.
async fn propagate_exit_code(container: &ResolvedContainer, id: &str) -> Result<()> {
    match container.engine.inspect_exec(id).await?.exit_code {
        Some(0) => Ok(()),
        Some(code) => Err(SilentExit(u8::try_from(code).unwrap_or(u8::MAX)).into()),
        None => bail!("lost connection to the command, which is still running"),
    }
}

#[cfg(test)]
mod tests {
    use crate::Cli;

    #[test]
    fn passes_trailing_flags_to_command() {
        let parse = |line: &str| Cli::parse_args(line.split(' ')).map(|cli| format!("{cli:?}"));
        let flags = parse("swarmctl exec -it -u web -w /srv -e A=b web.2 ls -t --all").unwrap();
        for part in [r#"command: ["ls", "-t", "--all"]"#, "tty: true", "detach: false"] {
            assert!(flags.contains(part), "{flags}");
        }
        assert_eq!(
            parse("swarmctl exec web.2 -i sh").unwrap(),
            parse("swarmctl exec -i web.2 sh").unwrap()
        );
        for invalid in ["exec", "exec web.1", "exec -di web.1 sh"] {
            assert!(parse(&format!("swarmctl {invalid}")).is_err(), "{invalid}");
        }
    }
}
