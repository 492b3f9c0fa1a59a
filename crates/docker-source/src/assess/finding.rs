//! Collects the findings of an assessment.

use std::fmt::Display;

use swarm_rpc::MigrationFinding;
use swarm_rpc::migration_finding::Kind;

/// Findings without duplicates. See [`MigrationFinding`] for the arguments of the methods.
#[derive(Default)]
pub struct Findings(Vec<MigrationFinding>);

impl Findings {
    pub fn blocker(&mut self, object: &str, message: impl Display, remedy: &str) {
        self.add(Kind::Blocker, object, message.to_string(), remedy);
    }

    pub fn difference(&mut self, object: &str, message: impl Display, remedy: &str) {
        self.add(Kind::Difference, object, message.to_string(), remedy);
    }

    fn add(&mut self, kind: Kind, object: &str, message: String, remedy: &str) {
        let finding = MigrationFinding {
            kind: kind.into(),
            object: object.to_owned(),
            message,
            remedy: remedy.to_owned(),
        };
        if !self.0.contains(&finding) {
            self.0.push(finding);
        }
    }

    pub fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    pub fn has_blocker(&self) -> bool {
        has_blocker(&self.0)
    }

    /// Returns the findings, with the blockers first.
    pub fn into_vec(mut self) -> Vec<MigrationFinding> {
        self.0.sort_by_key(|finding| finding.kind() != Kind::Blocker);
        self.0
    }
}

pub fn has_blocker(findings: &[MigrationFinding]) -> bool {
    findings.iter().any(|finding| finding.kind() == Kind::Blocker)
}
