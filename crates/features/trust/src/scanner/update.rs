//! Updates of the vulnerability database, daily and on request.

use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_api::image::scanner::NOT_SET_UP;
use swarm_api::time::UnixTime;
use swarm_api::{Cluster, ScanDatabase, ScannerConfig};
use swarm_controller::changes::affects;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_raft_store::{Change, View};
use swarm_rpc::UpdateScanDatabaseResponse;

use super::{ClusterScanner, ScannerError, stored_config};

const UPDATE_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// Delay after a failed update.
const RETRY_DELAY: Duration = Duration::from_secs(3600);

/// The outcome of an update: the new database, or `None` if there is no newer one.
type Download = Result<Option<ScanDatabase>, ScannerError>;

impl ClusterScanner {
    /// Downloads and activates a newer database, and records the outcome in the configuration.
    pub async fn update_database(&self) -> Result<UpdateScanDatabaseResponse, ApiError> {
        let _updating = self.update_lock.lock().await;
        let store = self.replica.store();
        let config = stored_config(&store.view()).cloned();
        let config = config.ok_or_else(|| ApiError::Conflict(NOT_SET_UP.into()))?;
        if config.database_url.is_empty() {
            return Err(ApiError::Conflict(
                "database updates are disabled: run 'swarmctl scan db import FILE', or enable \
                 them with 'swarmctl scan setup --db-url URL'"
                    .into(),
            ));
        }

        let download = self.download(&config).await;
        let now = self.clock.now();

        let database = store
            .transact(now, |tx| {
                let mut cluster = tx.view().cluster().ok_or_else(ApiError::initializing)?.clone();
                let stored = cluster
                    .scanner
                    .as_mut()
                    .filter(|stored| stored.database_url == config.database_url);
                let Some(stored) = stored else {
                    return Err(ApiError::Conflict(
                        "the scanner setup changed during the update".into(),
                    ));
                };

                record(stored, &download, now);
                let database = stored.database.clone();
                tx.update(cluster)?;
                Ok(database)
            })
            .await?;

        let is_updated = download.map_err(|error| ApiError::Conflict(error.to_string()))?.is_some();
        Ok(UpdateScanDatabaseResponse { database, is_updated })
    }

    async fn download(&self, config: &ScannerConfig) -> Download {
        // The archive is missing after a restore, or if the previous leader failed before it was
        // copied.
        let stored = self.host.list_files().await?;
        let current = config
            .database
            .as_ref()
            .filter(|database| stored.iter().any(|digest| digest == database.digest()));

        let Some(file) = self.host.download_database(&config.database_url, current).await? else {
            return Ok(None);
        };
        let grype = config.grype.as_ref().ok_or(NOT_SET_UP)?;
        Ok(Some(self.host.install_database(grype, &file).await?))
    }
}

/// Stores the outcome of an update. A download never replaces a newer database, which may have been
/// imported concurrently.
fn record(config: &mut ScannerConfig, download: &Download, now: UnixTime) {
    config.update_checked_at = Some(now.into());
    config.update_error = match download {
        Ok(_) => String::new(),
        Err(error) => error.to_string(),
    };

    if let Ok(Some(database)) = download
        && built_at(database) > config.database.as_ref().and_then(built_at)
    {
        config.database = Some(database.clone());
    }
}

fn built_at(database: &ScanDatabase) -> Option<UnixTime> {
    database.built_at.as_ref().map(UnixTime::from)
}

/// Returns the time until the next update.
fn time_until_due(config: &ScannerConfig, now: UnixTime) -> Duration {
    let Some(checked_at) = &config.update_checked_at else { return Duration::ZERO };
    let checked_at = UnixTime::from(checked_at);
    let elapsed = now.max(checked_at).saturating_duration_since(now.min(checked_at));
    let interval = if config.update_error.is_empty() { UPDATE_INTERVAL } else { RETRY_DELAY };
    interval.saturating_sub(elapsed)
}

impl Controller for ClusterScanner {
    /// The URL of the database.
    type Input = String;
    const NAME: &'static str = "scan-database";
    const TIMEOUT: Duration = Duration::from_secs(6 * 3600);
    const MIN_RETRY_DELAY: Duration = Duration::from_secs(60);
    const MAX_RETRY_DELAY: Duration = RETRY_DELAY;

    fn is_relevant(change: &Change) -> bool {
        affects::<Cluster>(change)
    }

    fn inputs(&self, view: &View) -> Jobs<String> {
        let url = stored_config(view).map(|config| config.database_url.clone());
        Jobs::with_input(url.filter(|url| !url.is_empty()))
    }

    async fn run(&self, _: &str, _: String) -> Result<Next, JobError> {
        let config = stored_config(&self.replica.store().view()).cloned().unwrap_or_default();
        let remaining = time_until_due(&config, self.clock.now());
        if !remaining.is_zero() {
            // An update on request may fail in the meantime, and is then retried earlier.
            return Ok(Next::after(remaining.min(RETRY_DELAY)));
        }

        match self.update_database().await {
            Ok(response) if response.is_updated => {
                tracing::info!("updated the vulnerability database")
            }
            Ok(_) => {}
            // The configuration records a failed download.
            Err(error @ ApiError::Conflict(_)) => {
                tracing::warn!(%error, "failed to update the vulnerability database")
            }
            Err(error) => return Err(error.into()),
        }
        Ok(Next::after(RETRY_DELAY))
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::time::UnixTime;

    use super::*;

    fn built(nanos: i64) -> ScanDatabase {
        ScanDatabase { built_at: Some(UnixTime::from_nanos(nanos).into()), ..Default::default() }
    }

    #[test]
    fn updates_daily_and_retries_hourly() {
        let mut config = ScannerConfig::default();
        let hour = |hours: u32| UnixTime::EPOCH + hours * RETRY_DELAY;
        assert_eq!(time_until_due(&config, UnixTime::EPOCH), Duration::ZERO);
        record(&mut config, &Ok(Some(built(2))), UnixTime::EPOCH);
        assert_eq!(time_until_due(&config, hour(1)), UPDATE_INTERVAL - RETRY_DELAY);
        assert_eq!(time_until_due(&config, hour(25)), Duration::ZERO);
        record(&mut config, &Err("no route to host".into()), hour(25));
        assert_eq!(time_until_due(&config, hour(25)), RETRY_DELAY);
        assert_eq!(config.database, Some(built(2)));
        record(&mut config, &Ok(None), hour(26));
        assert_eq!(config.update_error, "");
    }

    #[test]
    fn download_does_not_replace_newer_database() {
        let mut config = ScannerConfig { database: Some(built(2)), ..Default::default() };
        record(&mut config, &Ok(Some(built(1))), UnixTime::EPOCH);
        assert_eq!(config.database, Some(built(2)));
        record(&mut config, &Ok(Some(built(3))), UnixTime::EPOCH);
        assert_eq!(config.database, Some(built(3)));
    }
}
