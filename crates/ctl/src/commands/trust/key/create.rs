//! `swarmctl trust key create` and `swarmctl trust key import`.

use anyhow::Result;
use clap::Args;
use swarm_rpc::{CreateTrustKeyRequest, KeyFile};

use crate::client::{Client, call};
use crate::input::key_file::PasswordFlag;
use crate::output;

#[derive(Args, Debug)]
pub struct CreateFlags {
    /// Sign the images that builds push (default: true if no other key does)
    #[arg(long, value_name = "BOOL")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    auto_sign: Option<bool>,
    /// Name of the key
    #[arg(value_name = "NAME")]
    name: String,
}

#[derive(Args, Debug)]
pub struct ImportFlags {
    #[command(flatten)]
    create: CreateFlags,
    #[command(flatten)]
    password: PasswordFlag,
    /// PEM file with the key, such as cosign.pub or cosign.key ('-' for STDIN)
    #[arg(value_name = "FILE")]
    file: String,
}

impl CreateFlags {
    /// Stores the key in `file`, or a new key, and prints its name.
    pub async fn run(self, client: &Client, file: Option<KeyFile>) -> Result<()> {
        let request = CreateTrustKeyRequest { name: self.name, file, auto_sign: self.auto_sign };
        let key = call!(client, create_trust_key, request)?.key.unwrap_or_default();

        if key.has_private_key && !key.auto_sign && self.auto_sign.is_none() {
            output::diagnostic(format_args!(
                "Builds are signed with another key. To sign them with this key as well, run \
                 'swarmctl trust key update --auto-sign {}'.",
                key.name
            ));
        }
        Ok(output::line(key.name)?)
    }
}

impl ImportFlags {
    /// Imports the key.
    pub async fn run(self, client: &Client) -> Result<()> {
        let file = self.password.read_key(&self.file).await?;
        self.create.run(client, Some(file)).await
    }
}
