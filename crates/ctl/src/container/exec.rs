//! `swarmctl exec`: runs a command in a container, wherever it is, with the user's own streams or terminal.

use anyhow::{Result, bail};
use clap::Args;
use serde_json::{Value, json};
use swarm_api::detach_keys::DetachKeys;

use super::resolve::{NodeFlag, ResolvedContainer};
use super::streams::{RemoteTty, StreamEnd, StreamOptions, size};
use crate::client::Client;
use crate::engine::{ApiError, path};
use crate::error::SilentExit;
use crate::output;
use crate::service::{parse_env, read_env_file};

/// Flags of `exec`.
#[derive(Args, Debug)]
pub struct ExecFlags {
    /// Run it without waiting for it or showing its output
    #[arg(short, long, conflicts_with = "interactive")]
    detach: bool,
    /// Keys that leave the command running, such as ctrl-p,ctrl-q
    #[arg(long, value_name = "KEYS", default_value = "")]
    detach_keys: String,
    /// Variable KEY=VALUE; KEY alone takes the value it has here
    #[arg(short, long, value_name = "KEY[=VALUE]")]
    env: Vec<String>,
    /// File with variables
    #[arg(long, value_name = "FILE")]
    env_file: Vec<String>,
    /// Pass standard input on
    #[arg(short, long)]
    interactive: bool,
    /// Give it all capabilities, whatever the container has
    #[arg(long)]
    privileged: bool,
    /// Give it a terminal
    #[arg(short, long)]
    tty: bool,
    /// User it runs as: NAME|UID[:GROUP|GID]
    #[arg(short, long, value_name = "USER", default_value = "")]
    user: String,
    /// Folder it runs in
    #[arg(short, long, value_name = "DIR", default_value = "")]
    workdir: String,
    #[command(flatten)]
    node: NodeFlag,
    /// Container, task (web.1) or service with one task
    #[arg(value_name = "CONTAINER")]
    container: String,
    /// Command and its arguments
    #[arg(value_name = "COMMAND", required = true, trailing_var_arg = true)]
    command: Vec<String>,
}

impl ExecFlags {
    /// Runs the command and ends with its exit code.
    pub async fn run(self, client: &Client) -> Result<()> {
        let streams = StreamOptions {
            attach_stdin: self.interactive,
            tty: self.tty,
            keys: DetachKeys::parse(&self.detach_keys)?,
            proxy_signals: false,
        };
        streams.validate()?;
        let container = self.node.find(client, &self.container).await?;
        if !container.is_running() {
            bail!("container {} is not running", container.name());
        }
        let response =
            container.engine.post(container.path("exec", &[]), &self.to_config()?).await?;
        let id = response["Id"].as_str().unwrap_or_default();
        let start = path(&["exec", id, "start"], &[]);
        let options = json!({ "Detach": self.detach, "Tty": self.tty, "StartFirst": true });
        if self.detach {
            return container.engine.post(start, &options).await.map(drop);
        }
        let connection = container.engine.upgrade(start, &options).await.map_err(start_failure)?;
        let terminal = RemoteTty::for_exec(&container.engine, id);
        match streams.run(connection, terminal).await? {
            StreamEnd::Detached => Ok(()),
            StreamEnd::Closed => exit_status(&container, id).await,
        }
    }

    fn to_config(&self) -> Result<Value> {
        let mut env = Vec::new();
        for file in &self.env_file {
            env.extend(read_env_file(file)?);
        }
        env.extend(parse_env(&self.env, |name| std::env::var(name).ok())?);
        Ok(json!({
            "Cmd": self.command,
            "Env": env,
            "WorkingDir": self.workdir,
            "User": self.user,
            "Privileged": self.privileged,
            "Tty": self.tty,
            "ConsoleSize": size(),
            "AttachStdin": self.interactive,
            "AttachStdout": !self.detach,
            "AttachStderr": !self.detach,
            "DetachKeys": self.detach_keys,
        }))
    }
}

/// A command that cannot be run ends this one as a shell would end.
fn start_failure(error: anyhow::Error) -> anyhow::Error {
    let api_error = error.downcast_ref::<ApiError>();
    let Some((api_error, code)) =
        api_error.and_then(|error| error.exit_code.map(|code| (error, code)))
    else {
        return error;
    };
    output::diagnostic(format_args!("error: {api_error}"));
    SilentExit(code).into()
}

/// Ends as the command has.
async fn exit_status(container: &ResolvedContainer, id: &str) -> Result<()> {
    let inspect = container.engine.get(path(&["exec", id, "json"], &[])).await?;
    match inspect["ExitCode"].as_i64() {
        Some(0) => Ok(()),
        Some(code) => Err(SilentExit(u8::try_from(code).unwrap_or(u8::MAX)).into()),
        None => bail!("the connection to the command was lost: it has not ended"),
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
