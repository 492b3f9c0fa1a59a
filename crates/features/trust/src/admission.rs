//! Admission of the images of services according to the trust policy.
//!
//! A transaction must not wait for a registry. It therefore names the evidence that it lacks and
//! aborts; the leader collects the evidence and runs the transaction again, against the policy at
//! that time (see [`Review`] and `docs/design/image-trust.md`).

mod collection;
mod pending;
mod review;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use swarm_api::image::trust::{Evaluator, Violation};
use swarm_api::text::sanitize;
use swarm_api::{ImageEvidence, ScanVerdict, Service, TrustMode, TrustPolicy, TrustRule};
use tokio::time::timeout;

pub(crate) use review::Review;

use crate::vulnerability::InventoryError;
use swarm_control::image_query::ImageQuery;

/// Maximum time to verify the signatures of one image.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of problems that are stored for one image.
const MAX_PROBLEMS: usize = 3;
/// Maximum length of a stored problem in bytes.
const MAX_PROBLEM_LEN: usize = 300;

/// Verification of image signatures in registries.
pub trait ImageVerifier: Send + Sync {
    /// Resolves the image in its registry and returns its valid signers. Failures are reported in
    /// the evidence.
    fn verify<'a>(
        &'a self,
        image: &'a ImageQuery,
        policy: &'a TrustPolicy,
    ) -> BoxFuture<'a, ImageEvidence>;
}

/// Source of vulnerability scan results.
pub(crate) trait ScanVerdicts: Send + Sync {
    /// Returns the current result for an image with a digest, and scans it if necessary.
    fn verdict<'a>(
        &'a self,
        image: &'a ImageQuery,
    ) -> BoxFuture<'a, Result<ScanVerdict, InventoryError>>;

    /// Returns the latest result for an image digest without scanning.
    fn cached_verdict(&self, _digest: &str) -> Option<ScanVerdict> {
        None
    }
}

/// Numbers of violations, keyed by the mode of the rule and the reason.
pub type ViolationCounts = BTreeMap<(TrustMode, &'static str), u64>;

/// Collects evidence about images. Without a source, the rules that depend on it reject every
/// image. Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct Admission {
    pub verifier: Option<Arc<dyn ImageVerifier>>,
    pub scans: Option<Arc<dyn ScanVerdicts>>,
    suspended: Arc<collection::Suspended>,
    pending: Arc<pending::PendingImages>,
    violations: Arc<Mutex<ViolationCounts>>,
}

impl Admission {
    pub fn new(
        verifier: Option<Arc<dyn ImageVerifier>>,
        scans: Option<Arc<dyn ScanVerdicts>>,
    ) -> Self {
        Self { verifier, scans, ..Self::default() }
    }

    /// Collects the evidence that the image's rule requires. The registry is not contacted if
    /// `known`, the earlier evidence for the same reference, has an accepted signature. A scan
    /// result is never reused, because the database changes.
    pub async fn collect(
        &self,
        evaluator: &Evaluator<'_>,
        image: &ImageQuery,
        known: Option<&ImageEvidence>,
    ) -> ImageEvidence {
        let name = image.reference.familiar();
        let Some(rule) = evaluator.rule_for(&name) else { return ImageEvidence::default() };

        let without_scan = TrustRule { max_severity: None, ..rule.clone() };
        let has_trusted_origin = |evidence: &ImageEvidence| {
            !evidence.digest.is_empty()
                && evaluator.rule_violation(&without_scan, &name, Some(evidence)).is_none()
        };

        // Earlier evidence counts only for a digest, because a tag may have moved.
        let known = known.filter(|known| known.verified_at.is_some() && has_trusted_origin(known));
        let mut evidence = match (&image.reference.digest, known) {
            (Some(_), Some(known)) => {
                ImageEvidence { scan: None, problems: Vec::new(), ..known.clone() }
            }
            // An image that is in no registry can still be scanned.
            (Some(digest), None) if !rule.requires_origin() => {
                ImageEvidence { digest: digest.clone(), ..ImageEvidence::default() }
            }
            _ => self.verify(image, evaluator.policy).await,
        };

        // A scan is expensive, and pointless for an image that is rejected anyway.
        if has_trusted_origin(&evidence) {
            evidence.problems.clear();
            if rule.max_severity.is_some() {
                self.add_scan(image, &mut evidence).await;
            }
        }

        evidence.problems.truncate(MAX_PROBLEMS);
        for problem in &mut evidence.problems {
            sanitize::truncate_middle(problem, MAX_PROBLEM_LEN);
        }
        evidence
    }

    /// Returns the violations of a service according to the latest scans, which may be newer than
    /// its stored evidence.
    pub fn current_violations(&self, policy: &Evaluator<'_>, service: &Service) -> Vec<Violation> {
        let Some(container) = service.container() else {
            return Vec::new();
        };
        container
            .images()
            .filter_map(|image| self.current_violation(policy, service, image))
            .collect()
    }

    fn current_violation(
        &self,
        policy: &Evaluator<'_>,
        service: &Service,
        image: &str,
    ) -> Option<Violation> {
        let rule = policy.rule_for(image)?;
        let Some((_, digest)) = image.split_once('@') else {
            return policy.service_violation(service, image);
        };

        // The service has no evidence if it was deployed before the rule was added. For a rule that
        // requires nothing but a scan, the latest scan is still sufficient.
        let mut evidence = service.image_evidence.get(image).cloned();
        if let Some(scan) = self.scans.as_ref().and_then(|scans| scans.cached_verdict(digest)) {
            if evidence.is_none() && !rule.requires_origin() {
                evidence = Some(ImageEvidence { digest: digest.into(), ..Default::default() });
            }
            if let Some(evidence) = &mut evidence {
                evidence.scan = Some(scan);
            }
        }

        policy.rule_violation(rule, image, evidence.as_ref())
    }

    /// Returns the violations in the requests that this manager has handled.
    pub fn violation_counts(&self) -> ViolationCounts {
        self.violations.lock().clone()
    }

    fn count(&self, violation: &Violation) {
        *self.violations.lock().entry((violation.mode, violation.reason.label())).or_default() += 1;
    }

    /// Returns the signers of an image, without a scan result.
    pub async fn verify(&self, image: &ImageQuery, policy: &TrustPolicy) -> ImageEvidence {
        let Some(verifier) = &self.verifier else {
            return unresolved("this manager has no registry client");
        };
        let verified = timeout(VERIFY_TIMEOUT, verifier.verify(image, policy)).await;
        verified.unwrap_or_else(|_| unresolved("timed out waiting for the registry"))
    }

    async fn add_scan(&self, image: &ImageQuery, evidence: &mut ImageEvidence) {
        let Some(scans) = &self.scans else {
            evidence.problems.push("this manager has no scanner".to_owned());
            return;
        };

        let reference = image.reference.pinned(&evidence.digest);
        match scans.verdict(&ImageQuery { reference, ..image.clone() }).await {
            Ok(verdict) => evidence.scan = Some(verdict),
            Err(error) => evidence.problems.push(error.to_string()),
        }
    }
}

fn unresolved(problem: &str) -> ImageEvidence {
    ImageEvidence { problems: vec![problem.to_owned()], ..ImageEvidence::default() }
}
