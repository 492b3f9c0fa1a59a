//! `swarmctl stack follow`.

use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use swarm_api::{FollowSpec, time};
use swarm_rpc::FollowStackRequest;

use super::rehearse::RehearseFlags;
use super::sync::WaitFlags;
use super::{validate_name, variables};
use crate::client::{Client, call};
use crate::input;

#[derive(Args, Debug)]
#[command(mut_arg("rehearse", |arg| {
    arg.help("Deploy a commit only after it has worked on a temporary clone of the stack")
}))]
pub struct FollowFlags {
    /// Branch, tag or commit ID (default: the repository's default branch)
    #[arg(long = "ref", value_name = "REF")]
    git_ref: Option<String>,
    /// Compose file in the repository (repeatable; default: compose.yaml)
    #[arg(long, value_name = "PATH")]
    path: Vec<String>,
    /// Time between polls (default: 5m)
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::text::duration::parse)]
    interval: Option<Duration>,
    /// Compose profile to enable (repeatable)
    #[arg(long, value_name = "PROFILE")]
    profile: Vec<String>,
    /// Set a variable of the stack (repeatable; without a value, it is read from the environment)
    #[arg(short, long, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Secret with an access token, USER:PASSWORD or an SSH private key
    #[arg(long, value_name = "SECRET")]
    credentials: Option<String>,
    /// Secret with the credentials of private registries, in the format of Docker's config.json
    #[arg(long, value_name = "SECRET")]
    registry_auth: Option<String>,
    /// File with the host keys of the SSH server, as printed by ssh-keyscan
    #[arg(long, value_name = "FILE")]
    known_hosts: Option<String>,
    /// File with the CA certificates of the HTTPS server (default: the leader's system
    /// certificates)
    #[arg(long, value_name = "FILE")]
    ca: Option<String>,
    /// Accept an http:// URL, over which the network can read the credentials and forge commits
    #[arg(long)]
    insecure: bool,
    /// Enable the webhook, and authenticate its requests with this secret
    #[arg(long, value_name = "SECRET")]
    webhook_secret: Option<String>,
    /// Deploy the commit again if a poll finds that the stack was changed
    #[arg(long)]
    repair_drift: bool,
    /// Remove the stack's services that a commit does not define
    #[arg(long)]
    prune: bool,
    /// Add a permission to the stack's policy, like 'stack policy set --allow' (repeatable; admins
    /// only)
    #[arg(long, value_name = "PERMISSION", value_delimiter = ',')]
    allow: Vec<String>,
    #[command(flatten)]
    rehearse: RehearseFlags,
    #[command(flatten)]
    wait: WaitFlags,
    /// Stack name
    #[arg(value_name = "STACK")]
    stack: String,
    /// Repository: https://HOST/PATH, ssh://USER@HOST/PATH or USER@HOST:PATH
    #[arg(value_name = "URL")]
    #[allow(rustdoc::bare_urls, reason = "the comment is help text")]
    url: String,
}

impl FollowFlags {
    /// Stores the spec and waits for the first sync.
    pub async fn run(self, client: &Client) -> Result<()> {
        validate_name(&self.stack)?;
        let spec = FollowSpec {
            url: self.url,
            git_ref: self.git_ref.unwrap_or_default(),
            paths: self.path,
            interval: self.interval.map(time::to_proto),
            profiles: self.profile,
            credentials_secret: self.credentials.unwrap_or_default(),
            known_hosts: read_text(self.known_hosts).await?,
            ca_pem: read_text(self.ca).await?,
            webhook_secret: self.webhook_secret.unwrap_or_default(),
            registry_auth_secret: self.registry_auth.unwrap_or_default(),
            repair_drift: self.repair_drift,
            prune: self.prune,
            rehearsal: self.rehearse.to_spec(),
        };

        // A URL with a password is not sent to the daemon.
        spec.validate()?;
        let request = FollowStackRequest {
            stack: self.stack.clone(),
            spec: Some(spec),
            allow: self.allow,
            insecure: self.insecure,
            variables: variables::changes(&self.env, Vec::new())?,
        };
        self.wait.run(client, &self.stack, async { call!(client, follow_stack, request) }).await
    }
}

async fn read_text(file: Option<String>) -> Result<String> {
    let Some(file) = file else { return Ok(String::new()) };
    let text = input::read_text(&file).await?;
    ensure!(!text.is_empty(), "{file} is empty");
    Ok(text)
}
