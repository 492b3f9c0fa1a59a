//! `swarmctl backup-target create`.

use anyhow::Result;
use clap::Args;
use swarm_api::BackupTarget;
use swarm_api::id::random_id;
use swarm_rpc::SetBackupTargetRequest;
use swarm_spec::backup::Location;

use super::flags::TargetFlags;
use crate::client::{Client, call};
use crate::output;

/// Text below the options in the help.
pub const AFTER_HELP: &str = "\
    Without --password-file, a password is generated and printed once. S3 credentials default to \
    AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.";

#[derive(Args, Debug)]
pub struct CreateFlags {
    #[command(flatten)]
    settings: TargetFlags,
    /// Name of the target
    #[arg(value_name = "NAME")]
    name: String,
    /// Location: s3:HOST/BUCKET[/PREFIX], s3:http://HOST:PORT/BUCKET[/PREFIX] or an absolute
    /// directory path on the nodes
    #[arg(value_name = "URL")]
    url: String,
}

impl CreateFlags {
    /// Creates the target and prints its name, followed by its password if that was generated.
    pub async fn run(self, client: &Client) -> Result<()> {
        let is_s3 = matches!(Location::parse(&self.url)?, Location::S3 { .. });
        let mut target =
            BackupTarget { name: self.name.clone(), url: self.url, ..Default::default() };
        let mut credentials = self.settings.apply_to(&mut target).await?;

        if is_s3 && credentials.access_key_id.is_empty() {
            credentials.access_key_id = std::env::var("AWS_ACCESS_KEY_ID").unwrap_or_default();
        }
        if is_s3 && credentials.secret_access_key.is_empty() {
            credentials.secret_access_key =
                std::env::var("AWS_SECRET_ACCESS_KEY").unwrap_or_default();
        }

        let mut generated_password = None;
        if credentials.password.is_empty() {
            // Each ID has 128 bits from a cryptographically secure generator.
            credentials.password = random_id() + &random_id();
            generated_password = Some(credentials.password.clone());
        }

        let request = SetBackupTargetRequest {
            target: Some(target),
            credentials: Some(credentials),
            update: false,
        };
        call!(client, set_backup_target, request)?;

        output::line(self.name)?;
        if let Some(password) = generated_password {
            output::line(format_args!("Password: {password}"))?;
            output::diagnostic(
                "Store this password outside the cluster. It is not shown again, and if the \
                 cluster is lost, the backups cannot be restored without it.",
            );
        }
        Ok(())
    }
}
