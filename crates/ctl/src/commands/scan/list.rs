//! `swarmctl scan`: the vulnerabilities of the cluster's services.

use std::time::SystemTime;

use anyhow::{Result, ensure};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use swarm_api::{ServiceImageScan, VulnerabilityFinding, VulnerabilitySeverity};
use swarm_docker_types::display::format_ago;
use swarm_docker_types::time::rfc3339;
use swarm_rpc::ListVulnerabilitiesRequest;

use crate::client::Client;
use crate::output;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

const SUMMARY_COLUMNS: &[Column] = &[
    ("SERVICE", "Service"),
    ("IMAGE", "Image"),
    ("TASKS", "Tasks"),
    ("CRITICAL", "Critical"),
    ("HIGH", "High"),
    ("MEDIUM", "Medium"),
    ("LOW", "Low"),
    ("OTHER", "Other"),
    ("STATE", "State"),
    ("SCANNED", "_ScannedAt"),
];
const FINDING_COLUMNS: &[Column] = &[
    ("SERVICE", "Service"),
    ("IMAGE", "Image"),
    ("TASKS", "Tasks"),
    ("VULNERABILITY", "ID"),
    ("SEVERITY", "Severity"),
    ("PACKAGE", "Package"),
    ("INSTALLED", "InstalledVersion"),
    ("FIXED IN", "FixedVersion"),
];

// Options for `scan` without a subcommand.
#[derive(Args, Debug)]
pub struct ScanListFlags {
    /// List the services that have this vulnerability (e.g., CVE-2024-3094 or GHSA-jfh8-c2jp-5v3q)
    #[arg(long, value_name = "ID", value_parser = parse_id)]
    cve: Option<String>,
    /// List the vulnerabilities of this service
    #[arg(long, value_name = "SERVICE", value_parser = NonEmptyStringValueParser::new())]
    service: Option<String>,
    #[command(flatten)]
    list: ListFlags,
}

impl ScanListFlags {
    /// Prints one row per image of a service, or one per finding if a vulnerability or a service is
    /// selected.
    pub async fn run(self, client: &Client) -> Result<()> {
        let lists_findings = self.cve.is_some() || self.service.is_some();
        let request = ListVulnerabilitiesRequest {
            vulnerability_id: self.cve.unwrap_or_default(),
            service: self.service.unwrap_or_default(),
        };
        let response = client.list_vulnerabilities(&request).await;
        let mut response = response.map_err(|error| client.convert_error(error))?;

        if self.list.quiet {
            response.scans.retain(|scan| !lists_findings || !scan.findings.is_empty());
            response.scans.dedup_by(|a, b| a.service == b.service);
        }

        let now = SystemTime::now();
        let (columns, rows) = if lists_findings && !self.list.quiet {
            (FINDING_COLUMNS, response.scans.iter().flat_map(finding_rows).collect())
        } else {
            (SUMMARY_COLUMNS, response.scans.iter().map(|scan| summary_row(scan, now)).collect())
        };
        Listing { columns, rows, quiet_field: "Service" }.print(&self.list)?;

        for warning in &response.warnings {
            output::warning(warning);
        }
        Ok(())
    }
}

/// Rejects text that cannot be an ID, because its empty result would look like a clean one.
fn parse_id(text: &str) -> Result<String> {
    let id = text.trim();
    let is_valid = id.starts_with(|c: char| c.is_ascii_alphabetic())
        && id.trim_end_matches('-').contains('-')
        && id.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:".contains(c));
    ensure!(is_valid, "expected one complete ID, such as CVE-2024-3094 or GHSA-jfh8-c2jp-5v3q");
    Ok(id.to_owned())
}

fn image_row(scan: &ServiceImageScan) -> Record {
    Record::new()
        .set("Service", &scan.service)
        .set("Image", scan.image.split('@').next().unwrap_or_default())
        .set("Reference", &scan.image)
        .set("Tasks", scan.running_tasks)
        .set("State", scan.state())
}

fn finding_rows(scan: &ServiceImageScan) -> impl Iterator<Item = Record> {
    scan.findings.iter().map(move |finding| with_finding(image_row(scan), finding))
}

/// Returns the number of findings with these severities. An image that was not scanned has no
/// count, so that it does not look clean.
fn count(scan: &ServiceImageScan, severities: &[VulnerabilitySeverity]) -> Option<u32> {
    scan.is_scanned().then(|| severities.iter().map(|severity| scan.count(*severity)).sum())
}

fn summary_row(scan: &ServiceImageScan, now: SystemTime) -> Record {
    use VulnerabilitySeverity::{Critical, High, Low, Medium, Negligible, Unknown};

    image_row(scan)
        .set("Critical", count(scan, &[Critical]))
        .set("High", count(scan, &[High]))
        .set("Medium", count(scan, &[Medium]))
        .set("Low", count(scan, &[Low]))
        .set("Other", count(scan, &[Negligible, Unknown]))
        .set("ScannedAt", scan.matched_at.as_ref().map(|time| rfc3339(Some(time))))
        .set("_ScannedAt", format_ago(scan.matched_at.as_ref(), now))
        .set("Error", &scan.error)
}

/// Adds the fields of a finding to a row.
pub fn with_finding(row: Record, finding: &VulnerabilityFinding) -> Record {
    row.set("ID", &finding.id)
        .set("Aliases", &finding.aliases)
        .set("Severity", finding.severity().as_str())
        .set("Package", &finding.package)
        .set("PackageType", &finding.package_type)
        .set("InstalledVersion", &finding.installed_version)
        .set("FixedVersion", finding.fixed_versions.join(", "))
        .set("URL", &finding.url)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_vulnerability_ids() {
        for id in ["cve-2024-3094", "GHSA-jfh8-c2jp-5v3q", "RHSA-2024:1234", " CVE-2024-3094 "] {
            assert_eq!(parse_id(id).unwrap(), id.trim());
        }
        for text in ["", "2024-3094", "openssl", "CVE-", "CVE-2024-*", "CVE-1,CVE-2"] {
            assert!(parse_id(text).is_err(), "{text}");
        }
    }
}
