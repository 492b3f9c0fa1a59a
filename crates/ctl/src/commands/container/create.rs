//! `swarmctl create`, also used by `run`: builds the create request from the flags and pulls the
//! image if it is missing.

use anyhow::{Context, Result, bail};
use clap::{ArgAction, Args, ValueEnum};
use swarm_client::engine::Engine;
use swarm_docker_types::container::{CreateRequest, RestartPolicy};
use swarm_docker_types::non_empty;
use swarm_spec::detach_keys::DetachKeys;

use super::flags::limits::LimitFlags;
use super::flags::network::NetworkFlags;
use super::flags::process::ProcessFlags;
use super::flags::security::SecurityFlags;
use super::flags::storage::StorageFlags;
use super::resolve::NodeFlag;
use super::signals::interruptible;
use super::streams::StreamOptions;
use crate::client::Client;
use crate::commands::image;
use crate::output;
use crate::output::json_progress::ProgressOutput;

/// Image pull policy.
#[derive(ValueEnum, Clone, Copy, Debug, Default, PartialEq)]
enum PullPolicy {
    Always,
    #[default]
    Missing,
    Never,
}

// Options shared by `create` and `run`, named as in Docker.
#[derive(Args, Debug)]
pub struct CreateFlags {
    #[command(flatten)]
    pub node: NodeFlag,
    /// Container name (default: randomly generated)
    #[arg(long, default_value = "", hide_default_value = true)]
    name: String,
    /// When to pull the image
    #[arg(long, value_enum, default_value = "missing", value_name = "POLICY")]
    pull: PullPolicy,
    /// Suppress the pull output
    #[arg(short, long)]
    quiet: bool,
    /// Platform of the image (e.g., linux/arm64)
    #[arg(long, default_value = "", value_name = "PLATFORM", hide_default_value = true)]
    platform: String,
    /// Remove the container on exit, including its anonymous volumes
    #[arg(long)]
    rm: bool,
    /// Restart policy ("no", "on-failure[:N]", "always", "unless-stopped")
    #[arg(long, default_value = "no", value_name = "POLICY")]
    restart: String,
    #[command(flatten)]
    process: ProcessFlags,
    #[command(flatten)]
    network: NetworkFlags,
    #[command(flatten)]
    storage: StorageFlags,
    #[command(flatten)]
    limits: LimitFlags,
    #[command(flatten)]
    security: SecurityFlags,
    /// Print usage
    #[arg(long, action = ArgAction::Help)]
    help: Option<bool>,
    /// Image to run, optionally followed by a command and its arguments
    #[arg(
        value_name = "IMAGE [COMMAND] [ARG]",
        required = true,
        trailing_var_arg = true,
        allow_hyphen_values = true
    )]
    command: Vec<String>,
}

#[derive(Args, Debug)]
#[command(disable_help_flag = true)]
pub struct CreateCommandFlags {
    #[command(flatten)]
    create: CreateFlags,
}

impl CreateCommandFlags {
    /// Creates the container and prints its ID.
    pub async fn run(self, client: &Client) -> Result<()> {
        Ok(output::line(self.create.create(client, true).await?)?)
    }
}

impl CreateFlags {
    pub fn auto_remove(&self) -> bool {
        self.rm
    }

    pub fn is_interactive(&self) -> bool {
        self.process.interactive
    }

    /// Returns the options for attaching to the container's streams.
    pub fn stream_options(&self, detach_keys: &str) -> Result<StreamOptions> {
        Ok(StreamOptions {
            attach_stdin: self.process.interactive,
            tty: self.process.tty,
            detach_keys: DetachKeys::parse(detach_keys)?,
            proxy_signals: false,
        })
    }

    /// Creates the container and returns its ID. `will_attach` indicates that a client will attach
    /// before the container starts.
    pub async fn create(&self, client: &Client, will_attach: bool) -> Result<String> {
        let engine = self.node.engine(client);
        let (image_name, _) = self.command.split_first().context("an image is required")?;
        if image_name.starts_with('-') {
            bail!("unknown flag: {image_name} (see 'swarmctl run --help')");
        }

        let request = self.to_request(will_attach)?;
        let query = [("name", self.name.as_str()), ("platform", self.platform.as_str())];
        let query: Vec<_> = query.into_iter().filter(|(_, value)| !value.is_empty()).collect();

        if self.pull == PullPolicy::Always {
            self.pull(&engine, image_name).await?;
        }
        let response = match engine.create_container(&query, &request).await {
            Err(error) if self.pull == PullPolicy::Missing && error.is_not_found() => {
                if !self.copy_from_other_node(client, &engine, image_name).await? {
                    output::diagnostic(format_args!("{error}; pulling from registry"));
                    self.pull(&engine, image_name).await?;
                }
                engine.create_container(&query, &request).await?
            }
            response => response?,
        };

        for warning in response.warnings {
            output::warning(warning);
        }
        Ok(response.id)
    }

    /// Copies the image from a node that has it, and returns whether it did. As for services, this
    /// precedes a pull, because a locally built image exists only on the node that built it.
    async fn copy_from_other_node(
        &self,
        client: &Client,
        engine: &Engine,
        image: &str,
    ) -> Result<bool> {
        if !self.platform.is_empty() {
            return Ok(false);
        }
        let Some(source) = image::find_image_source(client, image).await else { return Ok(false) };

        Ok(image::copy_image(&source, engine, image, true).await?)
    }

    async fn pull(&self, engine: &Engine, image: &str) -> Result<()> {
        // Stdout is reserved for the container's output.
        let progress = if self.quiet { ProgressOutput::Quiet } else { ProgressOutput::Stderr };
        interruptible(image::pull(engine, image, &self.platform, progress)).await
    }

    /// Builds the body of the container create request.
    fn to_request(&self, will_attach: bool) -> Result<CreateRequest> {
        let (image, command) = self.command.split_first().context("an image is required")?;
        let mut request = CreateRequest::default();
        request.config.image.clone_from(image);
        request.config.cmd = non_empty(command.to_vec());
        request.host_config.auto_remove = self.rm;
        request.host_config.restart_policy = parse_restart_policy(&self.restart)?;

        self.process.apply(will_attach, &mut request)?;
        self.network.apply(&mut request)?;
        self.storage.apply(&mut request.host_config)?;
        self.limits.apply(&mut request.host_config)?;
        self.security.apply(&mut request.host_config)?;
        Ok(request)
    }
}

/// Parses a restart policy such as `on-failure:3` into its Docker API form. Fails if the retry
/// count is not an integer.
pub fn parse_restart_policy(text: &str) -> Result<RestartPolicy> {
    let (name, max_retries) = text.split_once(':').unwrap_or((text, "0"));
    let Ok(max_retries) = max_retries.parse::<u32>() else {
        bail!("invalid restart policy \"{text}\": maximum retry count must be an integer");
    };
    Ok(RestartPolicy { name: name.to_owned(), maximum_retry_count: max_retries.into() })
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::{Value, json};

    use super::*;

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        flags: CreateCommandFlags,
    }

    fn parse_config(line: &str) -> Value {
        let args = std::iter::once("create").chain(line.split(' '));
        json!(TestCli::try_parse_from(args).unwrap().flags.create.to_request(true).unwrap())
    }

    #[test]
    fn converts_flags_to_create_request() {
        let request = parse_config(
            "-it --rm -e A=1 -p 127.0.0.1:8080:80 -v data:/data --network lab --network-alias db \
             -m 64m --cpus 1.5 --cap-add NET_ADMIN -h box alpine sh -c ls",
        );
        let host = &request["HostConfig"];
        assert_eq!(request["Cmd"], json!(["sh", "-c", "ls"]));
        assert_eq!(request["Env"], json!(["A=1"]));
        assert_eq!((&request["Tty"], &request["StdinOnce"]), (&json!(true), &json!(true)));
        assert_eq!(request["Hostname"], "box");
        let bindings = json!({"80/tcp": [{"HostIp": "127.0.0.1", "HostPort": "8080"}]});
        assert_eq!(host["PortBindings"], bindings);
        assert_eq!(request["ExposedPorts"], json!({"80/tcp": {}}));
        assert_eq!((&host["Binds"], &host["NetworkMode"]), (&json!(["data:/data"]), &json!("lab")));
        let endpoints = &request["NetworkingConfig"]["EndpointsConfig"];
        assert_eq!(endpoints["lab"]["Aliases"], json!(["db"]));
        assert_eq!((&host["Memory"], &host["NanoCpus"]), (&json!(64 << 20), &json!(1_500_000_000)));
        assert_eq!((&host["CapAdd"], &host["AutoRemove"]), (&json!(["NET_ADMIN"]), &json!(true)));
    }

    #[test]
    fn leaves_unspecified_fields_at_zero_values() {
        let request = parse_config("alpine");
        assert!(request["Cmd"].is_null() && request["Entrypoint"].is_null());
        let mut expected = json!(CreateRequest::default().host_config);
        expected["RestartPolicy"]["Name"] = json!("no");
        assert_eq!(request["HostConfig"], expected);
        assert_eq!(request["NetworkingConfig"]["EndpointsConfig"], json!({}));
    }

    #[test]
    fn parses_restart_policy_retry_count() {
        assert_eq!(parse_restart_policy("on-failure:3").unwrap().maximum_retry_count, 3);
        assert!(parse_restart_policy("on-failure:x").is_err());
    }
}
