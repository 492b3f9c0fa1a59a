//! Violations of the trust policy, and their messages.

use std::fmt;

use crate::generated::{TrustMode, VulnerabilitySeverity};
use crate::text::sanitize::escape_single_line;

/// Maximum number of problems in a message.
const MAX_PROBLEMS: usize = 3;

/// An image that does not satisfy its rule. The message names the image, the rule and the remedy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    pub image: String,
    /// Prefix of the rule.
    pub prefix: String,
    pub mode: TrustMode,
    pub reason: ViolationReason,
    /// See `ImageEvidence::problems`.
    pub problems: Vec<String>,
}

/// The requirement that an image does not meet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ViolationReason {
    /// The rule allows no image.
    Denied,
    /// There is no evidence, for example because the image was deployed before the rule was added.
    NotVerified,
    /// The registry did not supply the image or its signatures.
    Unresolved,
    /// None of the rule's `signers` signed the image.
    NotSigned { signers: Vec<String> },
    /// The rule requires a signature that names the repository, and its signers signed only the
    /// digest.
    RepositoryNotSigned,
    /// The rule limits the severity, and there is no scan result.
    NotScanned,
    /// The scan cannot show that the image is within the rule's limit.
    IncompleteScan,
    /// The vulnerability `id` exceeds the rule's limit.
    Vulnerable { id: String, severity: VulnerabilitySeverity, limit: VulnerabilitySeverity },
}

impl ViolationReason {
    /// Returns the value for a metric label.
    pub fn label(&self) -> &'static str {
        match self {
            Self::Denied => "denied",
            Self::NotVerified => "not_verified",
            Self::Unresolved => "unresolved",
            Self::NotSigned { .. } | Self::RepositoryNotSigned => "not_signed",
            Self::NotScanned => "not_scanned",
            Self::IncompleteScan => "incomplete_scan",
            Self::Vulnerable { .. } => "vulnerable",
        }
    }
}

impl Violation {
    /// Returns whether the image must be rejected. Otherwise, the violation is a warning.
    pub fn is_enforced(&self) -> bool {
        self.mode == TrustMode::Enforce
    }

    /// Describes what is wrong, without the image and the rule.
    pub fn problem(&self) -> String {
        let summary = match &self.reason {
            ViolationReason::Denied => "the rule denies this repository".to_owned(),
            ViolationReason::NotVerified => "it has not been verified".to_owned(),
            ViolationReason::Unresolved => "it cannot be verified in its registry".to_owned(),
            ViolationReason::NotSigned { signers } => {
                format!("it has no valid signature by {}", signers.join(" or "))
            }
            ViolationReason::RepositoryNotSigned => {
                "its signature does not name the repository".to_owned()
            }
            ViolationReason::NotScanned => "it has no vulnerability scan".to_owned(),
            ViolationReason::IncompleteScan => {
                "its scan may have missed packages, or has found an unrated vulnerability"
                    .to_owned()
            }
            ViolationReason::Vulnerable { id, severity, limit } => format!(
                "it has the {} vulnerability {}, and the maximum severity is {}",
                severity.as_str(),
                escape_single_line(id),
                limit.as_str()
            ),
        };

        if self.problems.is_empty() || matches!(self.reason, ViolationReason::Vulnerable { .. }) {
            return summary;
        }
        let details = self.problems[..self.problems.len().min(MAX_PROBLEMS)].join("; ");
        format!("{summary} ({})", escape_single_line(&details))
    }

    /// Describes how to resolve the violation.
    pub fn remedy(&self) -> &'static str {
        match self.reason {
            ViolationReason::Denied => {
                "use an image from an allowed repository (see 'swarmctl trust policy ls'), or \
                 allow this one with 'swarmctl trust policy add'"
            }
            ViolationReason::NotVerified => {
                "check it with 'swarmctl trust policy test', and deploy it again"
            }
            ViolationReason::Unresolved => {
                "push the image, sign it if the rule requires that, and check that the registry \
                 is reachable; a service needs --with-registry-auth for a private registry, and \
                 an image that no registry has needs a rule with --allow-local"
            }
            ViolationReason::NotSigned { .. } => {
                "sign it with 'swarmctl image sign' or cosign, or use a signed image"
            }
            ViolationReason::RepositoryNotSigned => {
                "sign it with 'swarmctl image sign' or 'cosign sign -a docker-reference=REPOSITORY'"
            }
            ViolationReason::NotScanned => {
                "run 'swarmctl scan setup' if there is no scanner, and check that 'swarmctl image \
                 scan' succeeds"
            }
            ViolationReason::IncompleteScan => {
                "review it with 'swarmctl image scan', and accept that with a rule that has \
                 --allow-incomplete"
            }
            ViolationReason::Vulnerable { .. } => {
                "update the packages that 'swarmctl image scan' lists, or raise the rule's maximum \
                 severity"
            }
        }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let image = escape_single_line(&self.image);
        let prefix = &self.prefix;
        let problem = self.problem();
        let remedy = self.remedy();
        write!(f, "image {image} violates the trust policy rule for {prefix}: {problem}; {remedy}")
    }
}

impl std::error::Error for Violation {}
