//! Unpacks database archives. Grype does it in its container, because it also builds the indexes.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use serde::Deserialize;
use swarm_api::image::scanner::GRYPE;
use swarm_api::{ScanDatabase, ScannerConfig, ScannerFile, ScannerTool, time};
use tokio::fs;
use tokio::io::AsyncReadExt;
use tokio::task::spawn_blocking;

use crate::Scanners;
use crate::container::{Command, WORK_DIR};
use crate::error::{Result, ScanError, ToolError};
use crate::files::{hash_of, list_dir};
use crate::report::clean_text;

/// Major version of Grype's database schema.
pub const SCHEMA: u32 = 6;

const CACHE_DIR_VARIABLE: &str = "GRYPE_DB_CACHE_DIR";
const MOUNT_POINT: &str = "/database";
const SQLITE_HEADER: &[u8] = b"SQLite format 3\0";
/// Maximum time by which the build time of a database may be ahead of this node's clock.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(24 * 3600);

/// Output of `grype db status -o json`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Status {
    schema_version: String,
    built: String,
}

impl Scanners {
    /// Unpacks an archive or an SQLite file, and returns its description. Fails if Grype does not
    /// accept it.
    pub async fn install_database(
        &self,
        grype: &ScannerTool,
        file: &ScannerFile,
    ) -> Result<ScanDatabase> {
        let _in_use = self.0.database_users.read().await;

        let command = Command::new(&["db", "status", "-o", "json"]);
        let command = self.with_database(command, grype, file).await?;
        let output = self.run(GRYPE, grype, command, &self.temp_dir().await?).await?;

        let invalid = || ScanError::Tool { tool: GRYPE, reason: ToolError::InvalidDatabaseStatus };
        let status: Status = serde_json::from_slice(&output.stdout).map_err(|_| invalid())?;
        let built_at = parse_time(&status.built).ok_or_else(invalid)?;
        check_build_time(built_at, SystemTime::now())?;

        Ok(ScanDatabase {
            file: Some(file.clone()),
            built_at: Some(time::from_nanos(built_at)),
            schema_version: clean_text(&status.schema_version),
        })
    }

    /// Gives `command` read access to a database, which is unpacked on first use. The caller must
    /// hold `database_users`.
    pub(crate) async fn with_database(
        &self,
        command: Command,
        grype: &ScannerTool,
        file: &ScannerFile,
    ) -> Result<Command> {
        let archive = self.0.files.path(file).await?;
        let dir = self.databases_dir().join(dir_name(grype, file).ok_or(ScanError::NotSetUp)?);
        if !fs::try_exists(&dir).await? {
            // Unpacking takes minutes, so it continues if the caller times out.
            let scanners = self.clone();
            let grype = grype.clone();
            let dir = dir.clone();
            tokio::spawn(async move { scanners.unpack(&grype, archive, dir).await }).await??;
        }
        Ok(command.with_input(dir, MOUNT_POINT).with_env(CACHE_DIR_VARIABLE, MOUNT_POINT))
    }

    async fn unpack(&self, grype: &ScannerTool, archive: PathBuf, target: PathBuf) -> Result<()> {
        let _installing = self.0.install_lock.lock().await;
        if fs::try_exists(&target).await? {
            return Ok(());
        }

        let mut header = Vec::new();
        let mut start = fs::File::open(&archive).await?.take(SQLITE_HEADER.len() as u64);
        start.read_to_end(&mut header).await?;
        // Grype recognizes an SQLite file by its extension, and an archive by its content.
        let input = if header == SQLITE_HEADER { "/input.db" } else { "/input" };

        let command = Command::new(&["db", "import", input]).with_input(archive, input);
        let dir = self.temp_dir().await?;
        self.run(GRYPE, grype, command.with_env(CACHE_DIR_VARIABLE, WORK_DIR), &dir).await?;

        fs::DirBuilder::new().recursive(true).mode(0o700).create(self.databases_dir()).await?;
        // The work directory itself is kept, because Grype could have replaced any path inside it
        // with a link.
        spawn_blocking(move || {
            nix::unistd::syncfs(std::fs::File::open(dir.work_dir())?)?;
            swarm_disk::rename(&dir.work_dir(), &target)
        })
        .await??;
        Ok(())
    }

    /// Deletes the unpacked database if Grype rejects it, so that the next scan unpacks it again.
    pub(crate) async fn remove_database_if_damaged(
        &self,
        grype: &ScannerTool,
        file: &ScannerFile,
    ) -> Result<()> {
        let status = self.install_database(grype, file).await;
        if status.as_ref().is_err_and(ScanError::is_tool_exit) {
            self.remove_unused_databases(&ScannerConfig::default()).await?;
        }
        Ok(())
    }

    /// Deletes all unpacked databases but that of `config`. Does nothing while a database is in
    /// use.
    pub(crate) async fn remove_unused_databases(&self, config: &ScannerConfig) -> Result<()> {
        let file = config.database.as_ref().and_then(|database| database.file.as_ref());
        let current = config.grype.as_ref().zip(file).and_then(|(g, file)| dir_name(g, file));
        let Ok(_unused) = self.0.database_users.try_write() else { return Ok(()) };

        for name in list_dir(&self.databases_dir()).await? {
            if current.as_ref() != Some(&name) {
                // The move is atomic, so a crash cannot leave a partial database.
                let trash = self.temp_dir().await?;
                fs::rename(self.databases_dir().join(name), trash.input()).await?;
            }
        }
        Ok(())
    }

    fn databases_dir(&self) -> PathBuf {
        self.0.dir.join("databases")
    }
}

/// Returns the name of an unpacked database. Its indexes depend on the version of Grype.
fn dir_name(grype: &ScannerTool, file: &ScannerFile) -> Option<String> {
    Some(format!("{}-{}", hash_of(file)?, hash_of(grype.file.as_ref()?)?))
}

/// Parses an RFC 3339 time as nanoseconds since the Unix epoch.
pub fn parse_time(text: &str) -> Option<i64> {
    text.parse::<jiff::Timestamp>().ok()?.as_nanosecond().try_into().ok()
}

/// Rejects a build time in the future. Such a database would not become outdated, and no update
/// would replace it.
pub fn check_build_time(built_at: i64, now: SystemTime) -> Result<()> {
    if built_at > time::unix_nanos(now + MAX_CLOCK_SKEW) {
        return Err(ScanError::FutureDatabase);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_build_times_beyond_the_clock_skew() {
        let now = SystemTime::now();
        let limit = time::unix_nanos(now + MAX_CLOCK_SKEW);
        assert!(check_build_time(0, now).is_ok());
        assert!(check_build_time(limit, now).is_ok());
        assert!(matches!(check_build_time(limit + 1, now), Err(ScanError::FutureDatabase)));
    }
}
