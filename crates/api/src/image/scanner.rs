//! Accessors for the configuration of the image scanners and for their reports.

use std::time::{Duration, SystemTime};

use crate::generated::{
    ScanDatabase, ScanReport, ScanVerdict, ScannerConfig, ScannerFile, VulnerabilitySeverity,
};
use crate::time;

/// Name of the program that creates SBOMs.
pub const SYFT: &str = "syft";
/// Name of the program that matches SBOMs against the database.
pub const GRYPE: &str = "grype";
/// Age at which a vulnerability database is outdated. Grype uses the same limit.
pub const MAX_DATABASE_AGE: Duration = Duration::from_secs(5 * DAY_SECS);
/// Size of the chunks in which images, programs and databases are sent, in bytes.
pub const CHUNK_SIZE: usize = 256 << 10;
/// Maximum size of an SBOM in bytes.
pub const MAX_SBOM_SIZE: usize = 64 << 20;
/// Error for a cluster without scanners.
pub const NOT_SET_UP: &str = "the image scanners are not set up: run 'swarmctl scan setup'";
/// Error for a scan without a database.
pub const NO_DATABASE: &str = "there is no vulnerability database: run 'swarmctl scan db update', \
                               or 'swarmctl scan db import FILE' without internet access";

const DAY_SECS: u64 = 24 * 3600;

impl ScannerConfig {
    /// Returns the files that each manager stores.
    pub fn files(&self) -> impl Iterator<Item = &ScannerFile> {
        let tools = self.syft.iter().chain(&self.grype).flat_map(|tool| &tool.file);
        tools.chain(self.database.iter().flat_map(|database| &database.file))
    }
}

impl ScanDatabase {
    /// Returns the digest of the archive, which identifies the database.
    pub fn digest(&self) -> &str {
        self.file.as_ref().map_or("", |file| &file.digest)
    }

    /// Returns the time since the database was built.
    pub fn age(&self, now: SystemTime) -> Duration {
        let built_at = self.built_at.as_ref().map_or(0, time::to_nanos);
        let age = time::unix_nanos(now).saturating_sub(built_at);
        Duration::from_nanos(age.try_into().unwrap_or(0))
    }

    /// Returns a warning with a remedy if the database is older than [`MAX_DATABASE_AGE`].
    pub fn outdated_warning(&self, now: SystemTime) -> Option<String> {
        let age = self.age(now);
        (age > MAX_DATABASE_AGE).then(|| {
            format!(
                "the vulnerability database is outdated (built {} days ago), so newer \
                 vulnerabilities are not found: run 'swarmctl scan db update' or 'swarmctl scan \
                 db import FILE'",
                age.as_secs() / DAY_SECS
            )
        })
    }
}

impl ScanReport {
    /// Returns the part of the report that the trust policy depends on.
    pub fn verdict(&self) -> ScanVerdict {
        let worst = self.findings.iter().rev().max_by_key(|finding| finding.severity);
        ScanVerdict {
            highest_severity: worst.map(|finding| finding.severity),
            vulnerability_id: worst.map(|finding| finding.id.clone()).unwrap_or_default(),
            database_built_at: self.database.as_ref().and_then(|database| database.built_at),
            is_incomplete: !self.warnings.is_empty() || self.has_unrated_findings(),
        }
    }

    /// Returns whether a vulnerability has no severity yet. It can turn out to have any.
    pub fn has_unrated_findings(&self) -> bool {
        self.findings.iter().any(|finding| finding.severity() == VulnerabilitySeverity::Unknown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::VulnerabilityFinding;

    #[test]
    fn database_is_outdated_after_five_days() {
        let built_at = SystemTime::UNIX_EPOCH + Duration::from_secs(20_000 * DAY_SECS);
        let database =
            ScanDatabase { built_at: Some(time::timestamp(built_at)), ..Default::default() };
        assert_eq!(database.outdated_warning(built_at + MAX_DATABASE_AGE), None);
        assert_eq!(database.outdated_warning(built_at - MAX_DATABASE_AGE), None);
        let warning = database.outdated_warning(built_at + 2 * MAX_DATABASE_AGE).unwrap();
        assert!(warning.contains("built 10 days ago"), "{warning}");
        assert!(ScanDatabase::default().outdated_warning(built_at).is_some());
    }

    #[test]
    fn verdict_names_first_finding_of_highest_severity() {
        let finding = |id: &str, severity: VulnerabilitySeverity| VulnerabilityFinding {
            id: id.into(),
            severity: severity.into(),
            ..Default::default()
        };
        let (low, high) = (VulnerabilitySeverity::Low, VulnerabilitySeverity::High);
        let findings = vec![finding("a", low), finding("b", high), finding("c", high)];
        let verdict = ScanReport { findings, ..Default::default() }.verdict();
        assert_eq!((verdict.highest_severity(), verdict.vulnerability_id.as_str()), (high, "b"));
        assert_eq!(ScanReport::default().verdict().highest_severity, None);
    }

    #[test]
    fn warning_or_unrated_finding_makes_the_verdict_incomplete() {
        let complete = ScanReport::default;
        let unrated = ScanReport { findings: vec![VulnerabilityFinding::default()], ..complete() };
        let empty = ScanReport { warnings: vec!["no packages".into()], ..complete() };
        let verdicts = [complete(), unrated, empty].map(|report| report.verdict().is_incomplete);
        assert_eq!(verdicts, [false, true, true]);
    }
}
