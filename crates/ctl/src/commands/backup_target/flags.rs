//! Options shared by `backup-target create` and `backup-target update`. Secrets are read from
//! files, because other users can see the arguments of a process.

use anyhow::Result;
use clap::Args;
use swarm_api::{BackupCredentials, BackupTarget};

use crate::input::{read_secret, read_text};

// Settings and credentials of a target.
#[derive(Args, Debug, Default, PartialEq)]
pub struct TargetFlags {
    /// Read the password that encrypts the backups from a file, or from stdin with "-". Existing
    /// backups can only be read with their original password
    #[arg(long, value_name = "FILE")]
    password_file: Option<String>,
    /// S3 access key ID
    #[arg(long, value_name = "ID")]
    access_key_id: Option<String>,
    /// Read the S3 secret access key from a file, or from stdin with "-"
    #[arg(long, value_name = "FILE")]
    secret_access_key_file: Option<String>,
    /// S3 region (default: us-east-1)
    #[arg(long, value_name = "REGION")]
    region: Option<String>,
    /// Trust the certificates in a PEM file for the S3 server
    #[arg(long, value_name = "FILE")]
    ca_file: Option<String>,
    /// Upload a snapshot of the stacks and secrets after each change (default: true for the first
    /// target)
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true",
          value_name = "BOOL")]
    pub cluster_snapshots: Option<bool>,
    /// Allow a directory that is not on a network filesystem. Backups are then written to the
    /// node's own disk if nothing is mounted there, and are lost with the node
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true",
          value_name = "BOOL")]
    local: Option<bool>,
}

// The options that relax the check of a target.
#[derive(Args, Debug)]
pub struct CheckFlags {
    /// Allow a bucket without versioning, in which one compromised node can delete all backups
    #[arg(long)]
    pub allow_unversioned: bool,
    /// Do not check that the leader can read the target, that its storage is safe, and that the
    /// password opens its backups
    #[arg(long)]
    pub skip_check: bool,
}

impl TargetFlags {
    /// Applies the specified settings to `target` and returns the specified credentials.
    pub async fn apply_to(self, target: &mut BackupTarget) -> Result<BackupCredentials> {
        if let Some(region) = self.region {
            target.region = region;
        }
        if let Some(file) = &self.ca_file {
            target.ca_pem = read_text(file).await?;
        }
        target.cluster_snapshots = self.cluster_snapshots.unwrap_or(target.cluster_snapshots);
        target.is_local = self.local.unwrap_or(target.is_local);

        Ok(BackupCredentials {
            password: read_secret(self.password_file.as_deref()).await?,
            access_key_id: self.access_key_id.unwrap_or_default(),
            secret_access_key: read_secret(self.secret_access_key_file.as_deref()).await?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn keeps_unspecified_settings_and_rejects_empty_password() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let password_file = Some(file.path().display().to_string());
        let flags = || TargetFlags { password_file: password_file.clone(), ..Default::default() };
        let original =
            BackupTarget { region: "r".into(), cluster_snapshots: true, ..Default::default() };
        let mut target = original.clone();
        assert!(flags().apply_to(&mut target).await.is_err());
        std::fs::write(file.path(), " a b\n").unwrap();
        assert_eq!(flags().apply_to(&mut target).await.unwrap().password, " a b");
        assert_eq!(target, original);
    }
}
