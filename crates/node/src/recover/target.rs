//! Download of a cluster snapshot from a backup target.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail};
use swarm_api::{BackupCredentials, BackupRepository};
use swarm_backup::{ProcessClient, RepositoryError, password_with_mark};
use swarm_manager::snapshot::recovery::RecoveredState;
use swarm_manager::snapshot::schedule;
use swarm_spec::backup_location::{CLUSTER_REPOSITORY, Location};
use swarm_volume::job::ErrorKind;

use super::prompt;
use crate::args::{Args, RecoverArgs};

/// Returns whether `--from` names a backup target. A directory is one only if a password is given.
pub fn is_selected(options: &RecoverArgs) -> bool {
    options.password_file.is_some() || options.from.to_string_lossy().starts_with("s3:")
}

/// Downloads the selected snapshot into the empty directory `dir`, and reads it.
pub fn read(args: &Args, options: &RecoverArgs, dir: &Path) -> Result<RecoveredState> {
    let file = options
        .password_file
        .as_deref()
        .context("--password-file is required to recover from a backup target")?;
    let password = prompt::read_key("password", Some(file))?;
    let mut repository = repository_with(options, &password)?;
    let client = ProcessClient::new(args.volume_program()?, args.node_name());

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let download = |repository: &BackupRepository| {
        runtime.block_on(client.restore(repository, options.snapshot.clone(), dir))
    };
    let mut result = download(&repository);
    if matches!(&result, Err(RepositoryError::Job(error)) if error.kind == ErrorKind::WrongPassword)
    {
        repository = repository_with(options, &password_with_mark(&password))?;
        result = download(&repository);
    }
    result.with_context(|| format!("failed to download a snapshot from {}", repository.url))?;

    let file = schedule::list(dir)?.pop().context("the backup contains no cluster snapshot")?;
    let key = swarm_ca::uploaded_snapshot_key(&repository.credentials.unwrap_or_default().password);
    Ok(RecoveredState::from_snapshot(Path::new(&file.path), &key)?)
}

fn repository_with(options: &RecoverArgs, password: &str) -> Result<BackupRepository> {
    let url = options.from.to_string_lossy().into_owned();
    let is_s3 = matches!(Location::parse(&url)?, Location::S3 { .. });

    let mut credentials = BackupCredentials {
        password: swarm_ca::repository_password(password, CLUSTER_REPOSITORY),
        ..BackupCredentials::default()
    };
    if is_s3 {
        credentials.access_key_id = required_env("AWS_ACCESS_KEY_ID")?;
        credentials.secret_access_key = required_env("AWS_SECRET_ACCESS_KEY")?;
    } else if options.region.is_some() || options.ca_file.is_some() {
        bail!("--region and --ca-file apply only to S3 targets");
    }

    let ca_pem = match &options.ca_file {
        Some(path) => fs::read(path)
            .and_then(|data| Ok(swarm_text::decode(&data)?))
            .with_context(|| format!("failed to read {}", path.display()))?,
        None => String::new(),
    };

    Ok(BackupRepository {
        url,
        path: CLUSTER_REPOSITORY.to_owned(),
        region: options.region.clone().unwrap_or_default(),
        ca_pem,
        credentials: Some(credentials),
        ..BackupRepository::default()
    })
}

fn required_env(name: &str) -> Result<String> {
    let value = std::env::var(name).ok().filter(|value| !value.is_empty());
    value.with_context(|| format!("{name} must be set to recover from an S3 target"))
}
