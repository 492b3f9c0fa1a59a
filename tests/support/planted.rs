//! A planted vulnerable package: an image that has it, and databases in which the real Grype finds
//! it.

use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::{Cluster, Outcome, find_tool};

const SCHEMA: &str = include_str!("vulnerability_db.sql");
const RUN_SQL: &str =
    "import sqlite3, sys; sqlite3.connect(sys.argv[1]).executescript(sys.argv[2])";
const CREATE_CONTEXT: &str = include_str!("planted.sh");

impl Cluster {
    /// Builds an image that has version 1.0-1 of the Debian package `planted`. The node must have
    /// the busybox image.
    pub fn build_planted_image(&self, node: &str, name: &str) {
        let dir = TempDir::new().expect("failed to create temp directory");
        Outcome::run(Command::new("sh").args(["-c", CREATE_CONTEXT]).current_dir(&dir)).ok();
        self.ctl(node, &["build", "-t", name, &dir.path().display().to_string()]).ok();
    }

    /// Sets up the real Syft and Grype without a database.
    pub fn set_up_local_scanners(&self, node: &str) {
        let [syft, grype] = ["syft", "grype"].map(|tool| find_tool(tool).display().to_string());
        self.ctl(node, &["scan", "setup", "--offline", "--syft", &syft, "--grype", &grype]).ok();
    }

    /// Imports a database with vulnerabilities of `planted`, given by ID and severity. Version
    /// 1.0-2 fixes them.
    pub fn import_planted_database(&self, node: &str, vulnerabilities: &[(&str, &str)]) {
        let dir = TempDir::new().expect("failed to create temp directory");
        let file = dir.path().join("vulnerability.db");
        write_vulnerability_database(&file, "planted", "1.0-2", vulnerabilities);
        self.ctl(node, &["scan", "db", "import", &file.display().to_string()]).ok();
    }
}

/// Writes a Grype database with vulnerabilities, given by ID and severity, of a Debian 12 package.
pub fn write_vulnerability_database(
    file: &Path,
    package: &str,
    fixed_version: &str,
    vulnerabilities: &[(&str, &str)],
) {
    let mut sql = format!("{SCHEMA}INSERT INTO db_metadata VALUES (datetime('now'), 6, 1, 4);");
    for (n, (id, severity)) in (1..).zip(vulnerabilities) {
        let row = format!("{n}, '{id}', '{severity}', '{package}', '{fixed_version}'");
        sql += &format!("INSERT INTO advisories VALUES ({row});");
    }

    Outcome::run(Command::new("python3").args(["-c", RUN_SQL]).arg(file).arg(sql)).ok();
}
