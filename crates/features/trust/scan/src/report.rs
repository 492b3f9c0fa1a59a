//! Converts Grype's JSON report. Its text comes from the image and the database, so it is escaped
//! and truncated.

use std::cmp::Reverse;

use serde::Deserialize;
use serde::de::IgnoredAny;
use swarm_api::text::sanitize::{escape_single_line, truncate_middle};
use swarm_api::{ScanReport, VulnerabilityFinding, VulnerabilitySeverity};

/// Maximum number of findings in a report. The least severe ones are omitted.
const MAX_FINDINGS: usize = 20_000;
/// Maximum number of aliases and of fixed versions of a finding, and of Grype's warnings.
const MAX_ITEMS: usize = 8;
/// Maximum length of a name, version, URL or warning in bytes.
const MAX_TEXT_LEN: usize = 256;
/// Precedes a warning in Grype's log.
const WARNING_MARKER: &str = " WARN ";

#[derive(Deserialize)]
struct Sbom {
    artifacts: Vec<IgnoredAny>,
}

#[derive(Deserialize)]
struct Document {
    matches: Vec<Match>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Match {
    vulnerability: Vulnerability,
    related_vulnerabilities: Option<Vec<Related>>,
    artifact: Package,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Vulnerability {
    id: String,
    #[serde(default)]
    severity: String,
    #[serde(default)]
    data_source: String,
    #[serde(default)]
    fix: Fix,
}

#[derive(Default, Deserialize)]
struct Fix {
    versions: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct Related {
    id: String,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    version: String,
    #[serde(rename = "type")]
    kind: String,
}

/// Returns the number of packages in an SBOM in Syft's format.
pub fn count_packages(sbom: &[u8]) -> serde_json::Result<u32> {
    let count = serde_json::from_slice::<Sbom>(sbom)?.artifacts.len();
    Ok(count.try_into().unwrap_or(u32::MAX))
}

/// Converts Grype's report and log for an SBOM with `package_count` packages. The database is left
/// unset.
pub fn parse(json: &[u8], log: &[String], package_count: u32) -> serde_json::Result<ScanReport> {
    let matches = serde_json::from_slice::<Document>(json)?.matches;
    let mut findings: Vec<_> = matches.into_iter().map(to_finding).collect();
    findings.sort_by(|a, b| sort_key(a).cmp(&sort_key(b)));
    // A package that is installed in several directories matches once for each.
    findings.dedup();

    let logged = log.iter().filter_map(|line| line.split_once(WARNING_MARKER));
    let mut warnings: Vec<_> = logged.map(|(_, text)| clean_text(text)).take(MAX_ITEMS).collect();
    if package_count == 0 {
        warnings.push("no packages were found in the image, so nothing could be matched".into());
    }
    if findings.len() > MAX_FINDINGS {
        let count = findings.len();
        warnings
            .push(format!("only the {MAX_FINDINGS} most severe of {count} findings are listed"));
        findings.truncate(MAX_FINDINGS);
    }

    Ok(ScanReport { findings, database: None, package_count, warnings })
}

fn sort_key(finding: &VulnerabilityFinding) -> (Reverse<i32>, &str, &str, &str) {
    (Reverse(finding.severity), &finding.id, &finding.package, &finding.installed_version)
}

fn to_finding(found: Match) -> VulnerabilityFinding {
    let Match { vulnerability, related_vulnerabilities, artifact } = found;
    let Vulnerability { id, severity, data_source: url, fix } = vulnerability;
    let aliases = related_vulnerabilities.iter().flatten().filter(|related| related.id != id);
    let fixed_versions = fix.versions.unwrap_or_default();
    let severity = format!("VULNERABILITY_SEVERITY_{}", severity.to_ascii_uppercase());
    let is_web_url = url.starts_with("https://") || url.starts_with("http://");

    VulnerabilityFinding {
        aliases: aliases.take(MAX_ITEMS).map(|related| clean_text(&related.id)).collect(),
        id: clean_text(&id),
        severity: VulnerabilitySeverity::from_str_name(&severity).unwrap_or_default().into(),
        package: clean_text(&artifact.name),
        package_type: clean_text(&artifact.kind),
        installed_version: clean_text(&artifact.version),
        fixed_versions: fixed_versions
            .iter()
            .take(MAX_ITEMS)
            .map(|text| clean_text(text))
            .collect(),
        url: if is_web_url && clean_text(&url) == url { url } else { String::new() },
    }
}

/// Makes a scanner's text safe to store and to print.
pub fn clean_text(text: &str) -> String {
    let mut text = escape_single_line(text).into_owned();
    truncate_middle(&mut text, MAX_TEXT_LEN);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(matches: &[String], log: &[String], package_count: u32) -> ScanReport {
        let json = format!(r#"{{"matches":[{}]}}"#, matches.join(","));
        parse(json.as_bytes(), log, package_count).unwrap()
    }

    fn matched(id: &str, severity: &str, package: &str, url: &str) -> String {
        format!(
            r#"{{"vulnerability":{{"id":"{id}","severity":"{severity}","dataSource":"{url}",
                "fix":{{"versions":["2"]}}}},"relatedVulnerabilities":[{{"id":"CVE-1"}}],
                "artifact":{{"name":"{package}","version":"1","type":"npm"}}}}"#
        )
    }

    #[test]
    fn sorts_by_severity_and_merges_duplicates() {
        let low = matched("CVE-1", "Low", "a", "https://example.com/1");
        let (critical, other) = (matched("GHSA-x", "Critical", "b", ""), matched("X", "", "c", ""));
        let report = report(&[low.clone(), other, critical, low], &[], 3);
        let [critical, low, other] = &report.findings[..] else { panic!("{report:?}") };
        assert_eq!(critical.severity(), VulnerabilitySeverity::Critical);
        assert_eq!(
            (critical.aliases.concat(), critical.fixed_versions.concat()),
            ("CVE-1".into(), "2".into())
        );
        assert_eq!((low.url.as_str(), low.aliases.len()), ("https://example.com/1", 0));
        assert_eq!(other.severity(), VulnerabilitySeverity::Unknown);
        assert!(report.warnings.is_empty());
    }

    #[test]
    fn neutralizes_hostile_text() {
        let package = format!(r"\u001b[2J\n{}", "x".repeat(10_000));
        let report = report(&[matched("CVE-1", "High", &package, "javascript:alert(1)")], &[], 1);
        let VulnerabilityFinding { package, url, .. } = &report.findings[0];
        assert!(
            package.len() < 2 * MAX_TEXT_LEN && !package.contains(char::is_control),
            "{package}"
        );
        assert_eq!(url, "");
    }

    #[test]
    fn incomplete_results_are_not_clean() {
        assert!(parse(b"{}", &[], 1).is_err());
        assert!(report(&[], &[], 0).warnings[0].contains("no packages"));
        let log = ["[0000]  INFO starting".into(), "[0000]  WARN unknown distribution".into()];
        assert_eq!(report(&[], &log, 1).warnings, ["unknown distribution"]);
    }
}
