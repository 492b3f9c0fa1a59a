//! A PostgreSQL client on the workstation, where its record of acknowledged commits survives every
//! outage.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use super::cluster::Cluster;
use super::network::Background;
use super::report::eventually;
use crate::process;

const QUERY_TIMEOUT_SECONDS: u64 = 60;
/// Commits that a writer completes before an outage starts.
const MIN_COMMITS: usize = 10;
/// Input of `psql` that prints the ID of each committed row. Unlike a sequence, random IDs are not
/// reused after a loss.
const WRITE_LOOP: &str =
    "INSERT INTO durable VALUES (gen_random_uuid()) RETURNING id \\watch 0.5\n";

/// Waits for the database and creates its tables.
pub fn create_tables(cluster: &Cluster) -> Result<()> {
    let tables = "CREATE TABLE IF NOT EXISTS durable (id uuid); \
        CREATE UNLOGGED TABLE IF NOT EXISTS volatile (id int)";
    query(cluster, tables)?;
    ensure!(query(cluster, "SHOW fsync")?.trim() == "on", "the database does not use fsync");
    Ok(())
}

/// Returns whether the server has crashed since [`Writer::start`]. Crash recovery empties unlogged
/// tables.
pub fn has_crashed(cluster: &Cluster) -> Result<bool> {
    Ok(query(cluster, "SELECT id FROM volatile")?.trim().is_empty())
}

/// A session that commits rows until its connection fails.
pub struct Writer {
    _session: Background,
    log: PathBuf,
    /// Number of IDs that earlier writers logged.
    earlier: usize,
}

impl Writer {
    /// Starts the session and waits for its first commits.
    pub fn start(cluster: &Cluster) -> Result<Self> {
        query(cluster, "INSERT INTO volatile VALUES (1)")?;

        let input = cluster.network.directory.join("writer.sql");
        fs::write(&input, WRITE_LOOP)?;
        let log = cluster.network.directory.join("commits.log");
        let output = File::options().create(true).append(true).open(&log)?;
        let earlier = fs::read_to_string(&log)?.split_whitespace().count();

        let mut command = connect(cluster, cluster.network.command("psql"));
        command.arg("--file").arg(input).stdout(output).stderr(Stdio::null());
        let session = Background(command.spawn().context("failed to start psql")?);
        let writer = Self { _session: session, log, earlier };

        eventually(|| {
            let commits = writer.acknowledged()?.len() - writer.earlier;
            ensure!(commits >= MIN_COMMITS, "only {commits} commits were acknowledged");
            Ok(())
        })?;
        Ok(writer)
    }

    /// Checks that the database has every row that this writer or an earlier one committed.
    pub fn verify(&self, cluster: &Cluster) -> Result<()> {
        let acknowledged = self.acknowledged()?;
        let rows = query(cluster, "SELECT id FROM durable")?;
        let stored: BTreeSet<&str> = rows.lines().collect();
        let lost = acknowledged.iter().filter(|id| !stored.contains(id.as_str())).count();
        ensure!(lost == 0, "{lost} of {} acknowledged rows are lost", acknowledged.len());
        Ok(())
    }

    fn acknowledged(&self) -> Result<Vec<String>> {
        Ok(fs::read_to_string(&self.log)?.split_whitespace().map(str::to_owned).collect())
    }
}

/// Runs a statement, retrying until the server is available.
fn query(cluster: &Cluster, statement: &str) -> Result<String> {
    eventually(|| {
        let psql = cluster.network.command_with_timeout(QUERY_TIMEOUT_SECONDS, "psql");
        process::capture(connect(cluster, psql).args(["--command", statement]))
    })
}

/// Adds the arguments that connect `psql` to the published port.
fn connect(cluster: &Cluster, mut psql: Command) -> Command {
    let url = format!("postgresql://postgres:secret@{}/postgres", cluster.worker().address);
    psql.args(["--no-align", "--tuples-only", "--quiet", &url]).env("PGCONNECT_TIMEOUT", "30");
    psql
}
