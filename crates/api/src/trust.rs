//! The image trust policy: which rule applies to an image, and whether the evidence about the image satisfies it.
//!
//! Managers and nodes share this decision. It depends only on the policy and on an [`ImageEvidence`], so a change of the
//! policy takes effect without access to a registry.

mod prefix;
mod severity;
#[cfg(test)]
mod tests;
mod violation;

use std::time::Duration;

use swarm_reference::ImageRef;

pub use prefix::{ANY_IMAGE, PrefixError, normalize_prefix};
pub use severity::SeverityError;
pub use violation::{Violation, ViolationReason};

use crate::generated::image_signer::Signer;
use crate::generated::{
    Cluster, ImageEvidence, ImageSigner, KeylessIdentity, NodeTrustPolicy, Service, TrustMode,
    TrustPolicy, TrustRule, VulnerabilitySeverity,
};

/// Maximum time to verify and scan the images of one request.
pub const MAX_ADMISSION_TIME: Duration = Duration::from_secs(15 * 60);

/// A policy, with the cluster state that its rules depend on.
#[derive(Clone, Copy, Debug)]
pub struct Evaluator<'a> {
    pub policy: &'a TrustPolicy,
    /// Names of the cluster registry. A rule for one of them applies to all of them.
    pub registry_hosts: &'a [String],
}

impl<'a> Evaluator<'a> {
    /// Returns the rule with the longest prefix that matches `image`. An image ID matches only the rule for all images.
    pub fn rule_for(&self, image: &str) -> Option<&'a TrustRule> {
        let name = prefix::repository_name(image, self.registry_hosts);
        let rank = |rule: &'a TrustRule| {
            let length = prefix::match_length(&rule.prefix, name.as_deref(), self.registry_hosts)?;
            Some((length, rule))
        };
        // Two rules have the same length if they use different names of one registry. The stricter one applies.
        let strictness =
            |r: &TrustRule| (r.is_enforced(), r.deny, r.requires_signature(), r.require_repository);
        let matches = self.policy.rules.iter().filter_map(rank);
        matches.max_by_key(|(length, rule)| (*length, strictness(rule))).map(|(_, rule)| rule)
    }

    /// Returns whether two normalized prefixes match the same images.
    pub fn is_same_prefix(&self, a: &str, b: &str) -> bool {
        prefix::resolve_prefix(a, self.registry_hosts)
            == prefix::resolve_prefix(b, self.registry_hosts)
    }

    /// Returns how `image` violates its rule, in either mode. The caller must ensure that only the evidence's digest runs.
    pub fn violation(&self, image: &str, evidence: Option<&ImageEvidence>) -> Option<Violation> {
        self.rule_violation(self.rule_for(image)?, image, evidence)
    }

    /// Like [`Self::violation`], for a given rule.
    pub fn rule_violation(
        &self,
        rule: &TrustRule,
        image: &str,
        evidence: Option<&ImageEvidence>,
    ) -> Option<Violation> {
        let digest = image.split_once('@').map(|(_, digest)| digest);
        let describes_image =
            |e: &&ImageEvidence| e.digest.is_empty() || digest.is_none_or(|d| d == e.digest);
        let evidence = evidence.filter(describes_image);
        Some(Violation {
            reason: self.reason(rule, evidence)?,
            image: image.to_owned(),
            prefix: rule.prefix.clone(),
            mode: rule.mode(),
            problems: evidence.map(|evidence| evidence.problems.clone()).unwrap_or_default(),
        })
    }

    /// Returns the violations of the service's current images, according to the evidence stored with it.
    pub fn service_violations(&self, service: &Service) -> Vec<Violation> {
        let images = service.spec.iter().filter_map(|spec| spec.container());
        let images = images.flat_map(|container| container.images());
        images.filter_map(|image| self.service_violation(service, image)).collect()
    }

    /// Returns how an image of the service violates its rule. Evidence about a tag proves nothing, because the tag can move.
    pub fn service_violation(&self, service: &Service, image: &str) -> Option<Violation> {
        let violation = self.violation(image, service.image_evidence.get(image));
        violation.or_else(|| self.violation(image, None).filter(|_| !image.contains('@')))
    }

    /// Returns whether one of the rule's keys or identities signed the image. A key that was removed from the policy, or
    /// replaced under the same name, no longer matches. Neither does an identity that an earlier trusted root certified.
    pub fn is_signed(&self, rule: &TrustRule, evidence: &ImageEvidence) -> bool {
        let is_bound = |signer: &&ImageSigner| signer.names_repository || !rule.require_repository;
        evidence.signers.iter().filter(is_bound).any(|signer| self.is_listed(rule, signer))
    }

    fn is_listed(&self, rule: &TrustRule, signer: &ImageSigner) -> bool {
        let keys = || self.policy.keys.iter().filter(|key| rule.keys.contains(&key.name));
        let has_current_root = signer.trusted_root_id == self.policy.trusted_root_id;
        signer.signer.as_ref().is_some_and(|signer| match signer {
            Signer::KeyFingerprint(fingerprint) => keys().any(|k| k.fingerprint == *fingerprint),
            Signer::Identity(identity) => {
                has_current_root && rule.identities.iter().any(|i| i.matches(identity))
            }
        })
    }

    fn reason(
        &self,
        rule: &TrustRule,
        evidence: Option<&ImageEvidence>,
    ) -> Option<ViolationReason> {
        if !rule.requires_evidence() {
            return rule.deny.then_some(ViolationReason::Denied);
        }
        let Some(evidence) = evidence else { return Some(ViolationReason::NotVerified) };
        if evidence.digest.is_empty() {
            return Some(ViolationReason::Unresolved);
        }
        if rule.requires_signature() && !self.is_signed(rule, evidence) {
            if evidence.signers.iter().any(|signer| self.is_listed(rule, signer)) {
                return Some(ViolationReason::RepositoryNotSigned);
            }
            return Some(ViolationReason::NotSigned { signers: rule.signer_names() });
        }
        // A severity that this release does not know allows no vulnerability of a known severity.
        let limit = rule.max_severity.map(|_| rule.max_severity())?;
        let Some(scan) = &evidence.scan else { return Some(ViolationReason::NotScanned) };
        let severity = VulnerabilitySeverity::try_from(scan.highest_severity?);
        let severity = severity.unwrap_or(VulnerabilitySeverity::Critical);
        let id = scan.vulnerability_id.clone();
        (severity > limit).then_some(ViolationReason::Vulnerable { id, severity, limit })
    }
}

impl Cluster {
    /// Returns the evaluator of the cluster's trust policy, or `None` if it has no rules.
    pub fn trust_evaluator(&self) -> Option<Evaluator<'_>> {
        let policy = self.trust_policy.as_ref().filter(|policy| !policy.rules.is_empty())?;
        let registry_hosts = self.registry.as_ref().map_or(&[][..], |registry| &registry.hosts);
        Some(Evaluator { policy, registry_hosts })
    }

    /// Returns a number that increases with every change of the trust policy.
    pub fn trust_policy_version(&self) -> u64 {
        self.meta.as_ref().and_then(|meta| meta.version).map_or(0, |version| version.index)
    }

    /// Returns the policy for the nodes, or `None` if the cluster has never had a key or a rule.
    pub fn node_trust_policy(&self) -> Option<NodeTrustPolicy> {
        let (policy, evaluator) = (self.trust_policy.as_ref()?, self.trust_evaluator());
        Some(NodeTrustPolicy {
            policy: (evaluator.is_some() || !policy.keys.is_empty()).then(|| policy.clone()),
            registry_hosts: evaluator.map(|e| e.registry_hosts.to_vec()).unwrap_or_default(),
            version: self.trust_policy_version(),
        })
    }
}

impl NodeTrustPolicy {
    /// Returns the evaluator of the policy, or `None` if it has no rules.
    pub fn evaluator(&self) -> Option<Evaluator<'_>> {
        let policy = self.policy.as_ref().filter(|policy| !policy.rules.is_empty())?;
        Some(Evaluator { policy, registry_hosts: &self.registry_hosts })
    }
}

impl TrustPolicy {
    /// Replaces the trusted root at the time `now`, in nanoseconds. Identities must then be verified again.
    pub fn set_trusted_root(&mut self, root: &[u8], now: i64) {
        if self.trusted_root != root {
            self.trusted_root_id = if root.is_empty() { 0 } else { now };
            self.trusted_root = root.to_vec();
        }
    }
}

impl TrustRule {
    /// Returns whether a violation is an error.
    pub fn is_enforced(&self) -> bool {
        self.mode() == TrustMode::Enforce
    }

    /// Returns whether the rule lists keys or identities.
    pub fn requires_signature(&self) -> bool {
        !self.keys.is_empty() || !self.identities.is_empty()
    }

    /// Returns whether the decision depends on more than the image's name. A rule for a registry requires that the image is
    /// there, because any local image can be tagged with its name. Docker Hub is exempt: local images share its names.
    pub fn requires_evidence(&self) -> bool {
        let names_registry = prefix::names_registry(&self.prefix);
        !self.deny && (names_registry || self.requires_signature() || self.max_severity.is_some())
    }

    /// Describes each accepted signer, such as `key release`.
    pub fn signer_names(&self) -> Vec<String> {
        let identity = |i: &KeylessIdentity| format!("identity {} of {}", i.subject, i.issuer);
        let keys = self.keys.iter().map(|name| format!("key {name}"));
        keys.chain(self.identities.iter().map(identity)).collect()
    }
}

impl TrustMode {
    /// Returns the name that the CLI uses.
    pub fn name(self) -> &'static str {
        match self {
            Self::Enforce => "enforce",
            Self::Warn => "warn",
        }
    }
}

impl KeylessIdentity {
    /// Returns whether `signer` has this issuer, and a subject that matches this one as a pattern.
    pub fn matches(&self, signer: &KeylessIdentity) -> bool {
        self.issuer == signer.issuer && matches_pattern(&self.subject, &signer.subject)
    }
}

/// Returns whether all of `text` matches `pattern`, in which `*` stands for any sequence of characters.
fn matches_pattern(pattern: &str, text: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else { return pattern == text };
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = text.strip_prefix(first).and_then(|text| text.strip_suffix(last));
    let skip_past = |text, part: &str| str::split_once(text, part).map(|(_, after)| after);
    inner.and_then(|inner| middle.split('*').try_fold(inner, skip_past)).is_some()
}

/// Returns `image` with the digest of `evidence`, or `None` if it already has a digest or was not resolved.
pub fn pin(image: &str, evidence: &ImageEvidence) -> Option<String> {
    let reference = ImageRef::parse(image).ok().filter(|reference| reference.digest.is_none())?;
    (!evidence.digest.is_empty()).then(|| reference.pinned(&evidence.digest).familiar())
}
