//! `swarmctl backup-target env`.

use anyhow::{Context, Result};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use swarm_api::BackupRepository;
use swarm_rpc::GetBackupRepositoryRequest;
use swarm_spec::backup_location::repository_url;

use crate::client::{Client, call};
use crate::output;

#[derive(Args, Debug)]
pub struct EnvFlags {
    /// Name of the target
    #[arg(value_name = "BACKUP_TARGET")]
    target: String,
    /// Volume whose repository to select (default: the repository of cluster snapshots)
    #[arg(value_name = "VOLUME", value_parser = NonEmptyStringValueParser::new())]
    volume: Option<String>,
}

impl EnvFlags {
    /// Prints the environment variables of restic as `export` commands.
    pub async fn run(self, client: &Client) -> Result<()> {
        let volume = self.volume.unwrap_or_default();
        let request = GetBackupRepositoryRequest { target: self.target, volume };
        let repository = call!(client, get_backup_repository, request)?.repository;
        let repository = repository.context("manager response contains no repository")?;

        if !repository.ca_pem.is_empty() {
            output::diagnostic("The target has a custom CA: set RESTIC_CACERT to its PEM file.");
        }
        Ok(output::write_bytes(exports(&repository)?.as_bytes())?)
    }
}

fn exports(repository: &BackupRepository) -> Result<String> {
    let credentials = repository.credentials.clone().unwrap_or_default();
    let variables = [
        ("RESTIC_REPOSITORY", repository_url(&repository.url, &repository.path)),
        ("RESTIC_PASSWORD", credentials.password),
        ("AWS_ACCESS_KEY_ID", credentials.access_key_id),
        ("AWS_SECRET_ACCESS_KEY", credentials.secret_access_key),
        ("AWS_DEFAULT_REGION", repository.region.clone()),
    ];

    let mut script = String::new();
    for (name, value) in variables {
        if !value.is_empty() {
            script += &format!("export {name}={}\n", shlex::try_quote(&value)?);
        }
    }
    Ok(script)
}

#[cfg(test)]
mod tests {
    use swarm_api::BackupCredentials;

    use super::*;

    #[test]
    fn quotes_values_and_omits_empty_ones() {
        let credentials = Some(BackupCredentials { password: "p".into(), ..Default::default() });
        let (url, path) = ("/mnt/$(a b)/".into(), "volumes/db".into());
        let text = exports(&BackupRepository { url, path, credentials, ..Default::default() });
        let expected =
            "export RESTIC_REPOSITORY='/mnt/$(a b)/volumes/db'\nexport RESTIC_PASSWORD=p\n";
        assert_eq!(text.unwrap(), expected);
    }
}
