//! `swarmctl create`, and how `run` makes its container: the flags become the engine's request, and an image that is missing is
//! pulled.

use anyhow::{Context, Result, bail};
use clap::{ArgAction, Args, ValueEnum};
use hyper::StatusCode;
use serde_json::{Value, json};
use swarm_api::detach_keys::DetachKeys;

use super::flags::limits::LimitFlags;
use super::flags::network::NetworkFlags;
use super::flags::process::ProcessFlags;
use super::flags::security::SecurityFlags;
use super::flags::storage::StorageFlags;
use super::resolve::NodeFlag;
use super::signals::interruptible;
use super::streams::StreamOptions;
use crate::client::Client;
use crate::engine::json_progress::ProgressOutput;
use crate::engine::{Engine, has_status, path};
use crate::{image, output};

/// When an image is pulled.
#[derive(ValueEnum, Clone, Copy, Debug, Default, PartialEq)]
enum PullPolicy {
    Always,
    #[default]
    Missing,
    Never,
}

/// Flags of `create` and `run`. Their names are Docker's.
#[derive(Args, Debug)]
pub struct CreateFlags {
    #[command(flatten)]
    pub node: NodeFlag,
    /// Name; the engine finds one if none is given
    #[arg(long, default_value = "")]
    name: String,
    /// When to pull the image
    #[arg(long, value_enum, default_value = "missing")]
    pull: PullPolicy,
    /// Pull without showing how it goes
    #[arg(short, long)]
    quiet: bool,
    /// Platform of the image, as linux/arm64
    #[arg(long, default_value = "", value_name = "OS/ARCH")]
    platform: String,
    /// Remove the container at its end, with its volumes that have no name
    #[arg(long)]
    rm: bool,
    /// When to start it again: no, on-failure[:N], always, unless-stopped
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
    /// Show this help
    #[arg(long, action = ArgAction::Help)]
    help: Option<bool>,
    /// Image, and what it runs in place of its own command
    #[arg(
        value_name = "IMAGE [COMMAND] [ARG]",
        required = true,
        trailing_var_arg = true,
        allow_hyphen_values = true
    )]
    command: Vec<String>,
}

/// Flags of `create` alone.
#[derive(Args, Debug)]
#[command(disable_help_flag = true)]
pub struct CreateCommandFlags {
    #[command(flatten)]
    create: CreateFlags,
}

impl CreateCommandFlags {
    /// Makes the container and prints its id.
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

    /// How the user is to be connected with the container.
    pub fn streams(&self, detach_keys: &str) -> Result<StreamOptions> {
        Ok(StreamOptions {
            attach_stdin: self.process.interactive,
            tty: self.process.tty,
            keys: DetachKeys::parse(detach_keys)?,
            proxy_signals: false,
        })
    }

    /// Makes the container and returns its id. Somebody is to listen to it from the start if it `is_attached`.
    pub async fn create(&self, client: &Client, is_attached: bool) -> Result<String> {
        let engine = self.node.engine(client);
        let (name, _) = self.command.split_first().context("there is no image")?;
        if name.starts_with('-') {
            bail!("unknown flag: {name} (see 'swarmctl run --help')");
        }
        let config = self.to_config(is_attached)?;
        let query = [("name", self.name.as_str()), ("platform", self.platform.as_str())];
        let query: Vec<_> = query.into_iter().filter(|(_, value)| !value.is_empty()).collect();
        let create = path(&["containers", "create"], &query);
        if self.pull == PullPolicy::Always {
            self.pull(&engine, name).await?;
        }
        let response = match engine.post(create.clone(), &config).await {
            Err(error)
                if self.pull == PullPolicy::Missing
                    && has_status(&error, StatusCode::NOT_FOUND) =>
            {
                // As for a service: an image that was built on a node is nowhere else.
                let is_copied = self.platform.is_empty()
                    && match image::find_source(client, name).await {
                        Some(source) => image::copy(&source, &engine, name, true).await?,
                        None => false,
                    };
                if !is_copied {
                    output::diagnostic(format_args!("{error}: pulling it"));
                    self.pull(&engine, name).await?;
                }
                engine.post(create, &config).await?
            }
            response => response?,
        };
        for warning in response["Warnings"].as_array().into_iter().flatten() {
            output::diagnostic(format_args!("WARNING: {}", warning.as_str().unwrap_or_default()));
        }
        let id = response["Id"].as_str().context("the engine told no id")?;
        Ok(id.to_owned())
    }

    async fn pull(&self, engine: &Engine, image: &str) -> Result<()> {
        // The output belongs to the container.
        let progress = if self.quiet { ProgressOutput::Quiet } else { ProgressOutput::Stderr };
        interruptible(image::pull(engine, image, &self.platform, progress)).await
    }

    /// The request for the container.
    fn to_config(&self, is_attached: bool) -> Result<Value> {
        let (image, command) = self.command.split_first().context("there is no image")?;
        let (mut config, mut host) = (json!({}), json!({}));
        config["Image"] = json!(image);
        if !command.is_empty() {
            config["Cmd"] = json!(command);
        }
        host["AutoRemove"] = json!(self.rm);
        host["RestartPolicy"] = restart_policy(&self.restart)?;
        self.process.apply(is_attached, &mut config, &mut host)?;
        self.network.apply(&mut config, &mut host)?;
        self.storage.apply(&mut host)?;
        self.limits.apply(&mut host)?;
        self.security.apply(&mut host)?;
        config["HostConfig"] = host;
        Ok(config)
    }
}

pub fn restart_policy(text: &str) -> Result<Value> {
    let (name, max_retries) = text.split_once(':').unwrap_or((text, "0"));
    let max_retries: u32 = max_retries.parse().ok().with_context(|| {
        format!("invalid restart policy \"{text}\": want a number of times after the colon")
    })?;
    Ok(json!({ "Name": name, "MaximumRetryCount": max_retries }))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        flags: CreateCommandFlags,
    }

    fn parse_config(line: &str) -> Value {
        let args = std::iter::once("create").chain(line.split(' '));
        TestCli::try_parse_from(args).unwrap().flags.create.to_config(true).unwrap()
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
    fn omits_unspecified_fields() {
        let request = parse_config("alpine");
        assert_eq!(request.get("Cmd"), None);
        let host = request["HostConfig"].as_object().unwrap();
        assert_eq!(host.keys().collect::<Vec<_>>(), ["AutoRemove", "RestartPolicy"]);
    }

    #[test]
    fn parses_restart_policy_retry_count() {
        assert_eq!(restart_policy("on-failure:3").unwrap()["MaximumRetryCount"], 3);
        assert!(restart_policy("on-failure:x").is_err());
    }
}
