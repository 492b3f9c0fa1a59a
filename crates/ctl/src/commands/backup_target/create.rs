//! `swarmctl backup-target create`.

use anyhow::{Result, bail};
use clap::Args;
use swarm_api::BackupTarget;
use swarm_api::id::random_id;
use swarm_rpc::{BackupTargetContents, SetBackupTargetRequest};
use swarm_spec::backup_location::Location;

use super::flags::{CheckFlags, TargetFlags};
use crate::client::{Client, call};
use crate::output;

/// Text below the options in the help.
pub const AFTER_HELP: &str = "\
    Without --password-file, a password is generated and printed once. A target that already has \
    backups requires their password. S3 credentials default to AWS_ACCESS_KEY_ID and \
    AWS_SECRET_ACCESS_KEY.";

#[derive(Args, Debug)]
pub struct CreateFlags {
    #[command(flatten)]
    settings: TargetFlags,
    #[command(flatten)]
    check: CheckFlags,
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
        let without_cluster_snapshots = self.settings.cluster_snapshots == Some(false);
        let mut credentials = self.settings.apply_to(&mut target).await?;

        if is_s3 && credentials.access_key_id.is_empty() {
            if std::env::var_os("AWS_SESSION_TOKEN").is_some_and(|token| !token.is_empty()) {
                bail!(
                    "AWS_SESSION_TOKEN is set, so the access key would expire: create a permanent \
                     key for the target, and unset that variable"
                );
            }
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
            skip_check: self.check.skip_check,
            allow_unversioned: self.check.allow_unversioned,
            without_cluster_snapshots,
        };
        let reader = client.with_repository_timeout();
        let response = call!(reader, set_backup_target, request)?;
        let uploads_snapshots = response.target.is_some_and(|target| target.cluster_snapshots);
        let contents = response.contents.unwrap_or_default();

        let name = self.name;
        output::line(&name)?;
        if let Some(password) = generated_password {
            output::line(format_args!("Password: {password}"))?;
            output::diagnostic(
                "Store this password outside the cluster. It is not shown again. If the cluster is \
                 lost, nothing in the target can be restored without it.",
            );
        }

        describe_contents(&name, &contents);
        if !uploads_snapshots && contents.cluster_snapshots.is_empty() {
            output::diagnostic(format_args!(
                "The target receives only volumes. To back up services and secrets too, run \
                 'swarmctl backup-target update --cluster-snapshots {name}'."
            ));
        }
        Ok(())
    }
}

/// Tells the user about the backups that a new target already has.
fn describe_contents(name: &str, contents: &BackupTargetContents) {
    if !contents.volumes.is_empty() {
        output::diagnostic(format_args!(
            "The target already has backups of volumes: see 'swarmctl backup-target ls {name}'. \
             A volume starts empty until you run 'swarmctl volume restore VOLUME'."
        ));
    }
    if !contents.cluster_snapshots.is_empty() {
        output::diagnostic(
            "The target already has snapshots of a cluster. To get its services and secrets back, \
             see 'swarmctl cluster recover --help'.",
        );
    }
}
