//! The image trust policy: which rule applies to an image, and whether the evidence about the image
//! satisfies it.
//!
//! Managers and nodes share this decision. It depends only on the policy and on an
//! [`ImageEvidence`], so a change of the policy takes effect without access to a registry.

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
    /// Returns the rule with the longest prefix that matches `image`. An image ID matches only the
    /// rule for all images.
    pub fn rule_for(&self, image: &str) -> Option<&'a TrustRule> {
        let name = prefix::repository_name(image, self.registry_hosts);
        let matches = self.policy.rules.iter().filter_map(|rule| {
            let length = prefix::match_length(&rule.prefix, name.as_deref(), self.registry_hosts)?;
            Some((length, rule))
        });

        // Two rules have the same length if they use different names of one registry. The stricter
        // one applies.
        let (_, rule) = matches.max_by_key(|(length, rule)| (*length, rule.strictness()))?;
        Some(rule)
    }

    /// Returns whether two normalized prefixes match the same images.
    pub fn is_same_prefix(&self, a: &str, b: &str) -> bool {
        prefix::resolve_prefix(a, self.registry_hosts)
            == prefix::resolve_prefix(b, self.registry_hosts)
    }

    /// Returns how `image` violates its rule, in either mode. The caller must ensure that only the
    /// evidence's digest runs.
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
        // Evidence about another digest says nothing about this image.
        let digest = image.split_once('@').map(|(_, digest)| digest);
        let evidence = evidence.filter(|evidence| {
            evidence.digest.is_empty() || digest.is_none_or(|digest| digest == evidence.digest)
        });

        Some(Violation {
            reason: self.reason(rule, evidence)?,
            image: image.to_owned(),
            prefix: rule.prefix.clone(),
            mode: rule.mode(),
            problems: evidence.map(|evidence| evidence.problems.clone()).unwrap_or_default(),
        })
    }

    /// Returns the violations of the service's current images, according to the evidence stored
    /// with it.
    pub fn service_violations(&self, service: &Service) -> Vec<Violation> {
        let images = service.spec.iter().filter_map(|spec| spec.container());
        let images = images.flat_map(|container| container.images());
        images.filter_map(|image| self.service_violation(service, image)).collect()
    }

    /// Returns how an image of the service violates its rule. Evidence about a tag proves nothing,
    /// because the tag can move.
    pub fn service_violation(&self, service: &Service, image: &str) -> Option<Violation> {
        if let Some(violation) = self.violation(image, service.image_evidence.get(image)) {
            return Some(violation);
        }
        let is_pinned = image.contains('@');
        if is_pinned { None } else { self.violation(image, None) }
    }

    /// Returns whether one of the rule's keys or identities signed the image. A key that was
    /// removed from the policy, or replaced under the same name, no longer matches. Neither does an
    /// identity that an earlier trusted root certified.
    pub fn is_signed(&self, rule: &TrustRule, evidence: &ImageEvidence) -> bool {
        evidence
            .signers
            .iter()
            .filter(|signer| signer.names_repository || !rule.require_repository)
            .any(|signer| self.is_listed(rule, signer))
    }

    fn is_listed(&self, rule: &TrustRule, signer: &ImageSigner) -> bool {
        match &signer.signer {
            Some(Signer::KeyFingerprint(fingerprint)) => self
                .policy
                .keys
                .iter()
                .any(|key| key.fingerprint == *fingerprint && rule.keys.contains(&key.name)),
            Some(Signer::Identity(identity)) => {
                signer.trusted_root_id == self.policy.trusted_root_id
                    && rule.identities.iter().any(|listed| listed.matches(identity))
            }
            None => false,
        }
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

        // A limit that this release does not know becomes `Unknown`, which every known severity
        // exceeds.
        let limit = rule.max_severity.is_some().then(|| rule.max_severity())?;
        let Some(scan) = &evidence.scan else { return Some(ViolationReason::NotScanned) };
        let highest = scan.highest_severity.map(|severity| {
            VulnerabilitySeverity::try_from(severity).unwrap_or(VulnerabilitySeverity::Critical)
        });
        if let Some(severity) = highest.filter(|severity| *severity > limit) {
            let id = scan.vulnerability_id.clone();
            return Some(ViolationReason::Vulnerable { id, severity, limit });
        }

        let may_exceed = scan.is_incomplete && limit < VulnerabilitySeverity::Critical;
        (may_exceed && !rule.allow_incomplete).then_some(ViolationReason::IncompleteScan)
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
        let policy = self.trust_policy.as_ref()?;
        let evaluator = self.trust_evaluator();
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
    /// Replaces the trusted root at the time `now`, in nanoseconds. Identities must then be
    /// verified again.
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

    /// Returns whether the registry of the image's name must have its content. That is the default,
    /// because any local image can be tagged with an allowed name.
    pub fn requires_origin(&self) -> bool {
        !self.deny && (!self.allow_local || self.requires_signature())
    }

    /// Returns whether the decision depends on more than the image's name.
    pub fn requires_evidence(&self) -> bool {
        self.requires_origin() || (!self.deny && self.max_severity.is_some())
    }

    /// Returns a key that orders rules from the most lenient to the strictest.
    fn strictness(&self) -> impl Ord + use<> {
        let signature = (self.requires_signature(), self.require_repository);
        (self.is_enforced(), self.deny, signature, self.requires_origin())
    }

    /// Describes each accepted signer, such as `key release`.
    pub fn signer_names(&self) -> Vec<String> {
        let keys = self.keys.iter().map(|name| format!("key {name}"));
        let identities = self
            .identities
            .iter()
            .map(|identity| format!("identity {} of {}", identity.subject, identity.issuer));
        keys.chain(identities).collect()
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

/// Returns whether all of `text` matches `pattern`, in which `*` stands for any sequence of
/// characters.
fn matches_pattern(pattern: &str, text: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else { return pattern == text };
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    let Some(mut remaining) = text.strip_prefix(first).and_then(|text| text.strip_suffix(last))
    else {
        return false;
    };

    // The parts between the wildcards must occur in order.
    for part in middle.split('*') {
        let Some((_, after)) = remaining.split_once(part) else { return false };
        remaining = after;
    }
    true
}

/// Returns `image` with the digest of `evidence`, or `None` if it already has a digest or was not
/// resolved.
pub fn pin(image: &str, evidence: &ImageEvidence) -> Option<String> {
    let reference = ImageRef::parse(image).ok().filter(|reference| reference.digest.is_none())?;
    (!evidence.digest.is_empty()).then(|| reference.pinned(&evidence.digest).familiar())
}
