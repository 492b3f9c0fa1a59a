//! Collects evidence about a local image from the cache, its registry and the managers.
//!
//! A signature counts only for a digest that covers the local content: its manifest, or an index that lists it.

use std::time::{Duration, SystemTime};

use futures::future::BoxFuture;
use swarm_api::sanitize::{error_message, truncate_middle};
use swarm_api::trust::Evaluator;
use swarm_api::{ImageEvidence, TrustRule, time};
use swarm_image::{AdmissionOptions, Candidate, ImageError, ImageStore, RegistryAuth};
use swarm_reference::ImageRef;
use swarm_rpc::node_trust_client::NodeTrustClient;
use swarm_rpc::vulnerabilities_client::VulnerabilitiesClient;
use swarm_rpc::{GetImageEvidenceRequest, GetScanVerdictRequest};
use tokio::time::timeout;
use tonic::Code;
use tonic::transport::Channel;

use super::cache::Cache;
use super::decision::{Facts, is_same_repository};

/// Maximum time for all requests to one repository.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum time to wait for a scan.
const SCAN_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum number of digests that are looked up in one repository.
const MAX_DIGESTS: usize = 4;
/// Maximum number and length of the problems that are kept.
const MAX_PROBLEMS: usize = 3;
const MAX_PROBLEM_LEN: usize = 300;
const NO_MANAGER: &str = "no manager is reachable from this node";

/// Collects the facts about one candidate.
pub(super) struct Collector<'a> {
    pub images: &'a ImageStore,
    pub cache: &'a Cache,
    pub evaluator: Evaluator<'a>,
    pub candidate: &'a Candidate,
    pub options: &'a AdmissionOptions,
    pub managers: Option<Channel>,
}

/// The reason why a reference yields no evidence.
enum LookupError {
    /// The repository does not have the content under this reference.
    Absent(String),
    /// Other references would fail too.
    Failed(String),
}

impl Facts for Collector<'_> {
    fn evidence<'a>(
        &'a self,
        name: &'a ImageRef,
        rule: &'a TrustRule,
    ) -> BoxFuture<'a, ImageEvidence> {
        Box::pin(async move {
            let cached = self.cached(name).await;
            let mut evidence = match &cached {
                _ if !self.needs_registry(name, rule) => {
                    cached.clone().unwrap_or_else(|| self.unverified())
                }
                Some(cached)
                    if !self.options.refresh
                        && cached.verified_at.is_some()
                        && self.is_sufficient(Some(rule), cached) =>
                {
                    cached.clone()
                }
                _ => self.look_up(name, Some(rule), cached.as_ref()).await,
            };
            let is_signed = self.is_sufficient(Some(rule), &evidence);
            if is_signed && rule.max_severity.is_some() && !evidence.digest.is_empty() {
                self.update_scan(name, &mut evidence).await;
            }
            self.store(name, &evidence).await;
            evidence
        })
    }

    fn is_in_registry<'a>(&'a self, name: &'a ImageRef) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            if self.cached(name).await.is_some_and(|evidence| evidence.verified_at.is_some()) {
                return true;
            }
            let evidence = self.look_up(name, None, None).await;
            self.store(name, &evidence).await;
            !evidence.digest.is_empty()
        })
    }
}

impl Collector<'_> {
    async fn cached(&self, name: &ImageRef) -> Option<ImageEvidence> {
        let mut found: Option<ImageEvidence> = None;
        for manifest in &self.candidate.manifests {
            let Some(evidence) = self.cache.get(&cache_key(name, manifest)).await else { continue };
            if found.as_ref().is_none_or(|found| found.signers.len() < evidence.signers.len()) {
                found = Some(evidence);
            }
        }
        found
    }

    /// Stores the evidence without its problems, which would be outdated when it is read.
    async fn store(&self, name: &ImageRef, evidence: &ImageEvidence) {
        let manifests = &self.candidate.manifests;
        let own = manifests.iter().find(|manifest| **manifest == evidence.digest);
        let Some(manifest) = own.or(manifests.first()) else { return };
        if !evidence.digest.is_empty() {
            let evidence = ImageEvidence { problems: Vec::new(), ..evidence.clone() };
            self.cache.insert(cache_key(name, manifest), evidence).await;
        }
    }

    /// Returns evidence that identifies the content, without a request to the registry.
    fn unverified(&self) -> ImageEvidence {
        let Candidate { manifests, indexes, .. } = self.candidate;
        let digest = indexes.first().or(manifests.first()).cloned().unwrap_or_default();
        ImageEvidence { digest, ..ImageEvidence::default() }
    }

    fn is_sufficient(&self, rule: Option<&TrustRule>, evidence: &ImageEvidence) -> bool {
        rule.is_none_or(|r| !r.requires_signature() || self.evaluator.is_signed(r, evidence))
    }

    /// Returns whether `rule` requires a signature, or a proof of origin that no pull has provided.
    fn needs_registry(&self, name: &ImageRef, rule: &TrustRule) -> bool {
        let requires_origin = TrustRule { max_severity: None, ..rule.clone() }.requires_evidence();
        let was_pulled = self.candidate.pulled_from.iter().any(|s| is_same_repository(s, name));
        rule.requires_signature() || (requires_origin && !was_pulled)
    }

    /// Looks up the content in the registry. If that fails, returns `cached` with the reason.
    async fn look_up(
        &self,
        name: &ImageRef,
        rule: Option<&TrustRule>,
        cached: Option<&ImageEvidence>,
    ) -> ImageEvidence {
        let result = timeout(LOOKUP_TIMEOUT, self.search(name, rule)).await;
        let result = result.unwrap_or_else(|_| Err("timed out waiting for the registry".into()));
        let mut evidence = match result {
            Ok(evidence) => {
                let scan = cached.and_then(|cached| cached.scan.clone());
                let verified_at = Some(time::timestamp(SystemTime::now()));
                ImageEvidence { scan, verified_at, ..evidence }
            }
            Err(problem) => {
                let verified = cached.filter(|cached| cached.verified_at.is_some());
                ImageEvidence { problems: vec![problem], ..verified.cloned().unwrap_or_default() }
            }
        };
        evidence.problems.truncate(MAX_PROBLEMS);
        evidence.problems.iter_mut().for_each(|p| truncate_middle(p, MAX_PROBLEM_LEN));
        evidence
    }

    /// Returns the first evidence that satisfies `rule`, or else the first that exists.
    async fn search(
        &self,
        name: &ImageRef,
        rule: Option<&TrustRule>,
    ) -> Result<ImageEvidence, String> {
        let mut best = Err("the image was not pulled from a registry".to_owned());
        for reference in self.references(name) {
            match self.verify(&reference).await {
                Ok(evidence) if self.is_sufficient(rule, &evidence) => return Ok(evidence),
                Ok(evidence) => best = best.or(Ok(evidence)),
                Err(LookupError::Absent(problem)) => best = best.or(Err(problem)),
                Err(LookupError::Failed(problem)) => return Err(problem),
            }
        }
        best
    }

    /// Returns the references that may cover the content, most likely first. The name finds an index that is not stored.
    fn references(&self, name: &ImageRef) -> Vec<ImageRef> {
        let Candidate { manifests, indexes, names, .. } = self.candidate;
        let known = names.iter().filter(|other| is_same_repository(other, name));
        let known: Vec<_> = known.filter_map(|other| other.digest.as_ref()).collect();
        let mut digests: Vec<&String> = indexes.iter().chain(manifests).collect();
        digests.sort_by_key(|d| (name.digest.as_ref() != Some(*d), !known.contains(d)));
        digests.truncate(MAX_DIGESTS);
        let is_new = name.digest.as_ref().is_none_or(|digest| !digests.contains(&digest));
        let by_digest = digests.iter().map(|digest| ImageRef { tag: None, ..name.pinned(digest) });
        by_digest.chain((is_new && !manifests.is_empty()).then(|| name.clone())).collect()
    }

    async fn verify(&self, reference: &ImageRef) -> Result<ImageEvidence, LookupError> {
        let (images, options) = (self.images, self.options);
        let confirmed = images.confirm_in_registry(reference, &self.candidate.manifests, options);
        let digest = match confirmed.await {
            Ok(Some(digest)) => digest,
            Ok(None) => return Err(differs(reference)),
            Err(ImageError::ManagersOnly { .. }) => return self.ask_managers(reference).await,
            Err(ImageError::Unauthorized { registry, .. }) => {
                return Err(self.unauthorized(reference, registry).await);
            }
            Err(error) => return Err(error.into()),
        };
        let (pinned, restriction) = (reference.pinned(&digest), options.restriction.as_ref());
        let policy = self.evaluator.policy;
        swarm_signature::try_verify(images, &pinned, options.auth.clone(), restriction, policy)
            .await
            .map_err(|error| LookupError::Failed(error_message(&error)))
    }

    /// Describes a denied lookup. If a pull has verified the image, its result is the cause of the violation.
    async fn unauthorized(&self, name: &ImageRef, registry: String) -> LookupError {
        let is_verified = self.cached(name).await.is_some_and(|e| e.verified_at.is_some());
        LookupError::Failed(if is_verified && self.options.auth.is_none() {
            "as of the last pull: pull the image again to check for newer signatures".to_owned()
        } else {
            format!("registry {registry} requires credentials: log in and pull the image again")
        })
    }

    /// Obtains the evidence for an image of the cluster registry, which only managers can read.
    async fn ask_managers(&self, reference: &ImageRef) -> Result<ImageEvidence, LookupError> {
        let Candidate { manifests, indexes, .. } = self.candidate;
        let is_local = |digest: &String| manifests.contains(digest) || indexes.contains(digest);
        if !reference.digest.as_ref().is_some_and(is_local) {
            return Err(differs(reference));
        }
        let channel =
            self.managers.clone().ok_or_else(|| LookupError::Failed(NO_MANAGER.into()))?;
        let request = GetImageEvidenceRequest { reference: reference.to_string() };
        let response = NodeTrustClient::new(channel).get_image_evidence(request).await;
        let response = response.map_err(|status| LookupError::Failed(status.message().into()))?;
        match response.into_inner().evidence.unwrap_or_default() {
            evidence if is_local(&evidence.digest) => Ok(evidence),
            evidence => Err(LookupError::Absent(evidence.problems.join("; "))),
        }
    }

    /// Replaces the scan result with the managers' current one. The previous result applies while they are unreachable.
    async fn update_scan(&self, name: &ImageRef, evidence: &mut ImageEvidence) {
        evidence.problems.clear();
        let Some(channel) = self.managers.clone() else {
            return evidence.problems.push(NO_MANAGER.into());
        };
        let auth = self.options.auth.as_ref().map(|auth| to_api_auth(auth, name));
        let request =
            GetScanVerdictRequest { image: name.pinned(&evidence.digest).familiar(), auth };
        let mut client = VulnerabilitiesClient::new(channel);
        match timeout(SCAN_TIMEOUT, client.get_scan_verdict(request)).await {
            Ok(Ok(verdict)) => evidence.scan = Some(verdict.into_inner()),
            Ok(Err(status)) => {
                evidence.scan.take_if(|_| status.code() != Code::Unavailable);
                evidence.problems.push(status.message().to_owned());
            }
            Err(_) => evidence.problems.push("timed out waiting for the scan".into()),
        }
    }
}

impl From<ImageError> for LookupError {
    fn from(error: ImageError) -> Self {
        match error {
            ImageError::NotInRegistry { .. } => {
                Self::Absent("the registry does not have the image of this node".into())
            }
            error => Self::Failed(error_message(&error)),
        }
    }
}

fn differs(reference: &ImageRef) -> LookupError {
    let name = reference.familiar_name();
    LookupError::Absent(format!("the image of this node differs from that in {name}: pull it"))
}

fn cache_key(name: &ImageRef, manifest: &str) -> String {
    format!("{}@{manifest}", name.familiar_name())
}

fn to_api_auth(auth: &RegistryAuth, name: &ImageRef) -> swarm_api::RegistryAuth {
    let mut converted =
        swarm_api::RegistryAuth { registry: name.registry.clone(), ..Default::default() };
    match auth {
        RegistryAuth::Basic { user, password } => {
            (converted.username, converted.password) = (user.clone(), password.clone());
        }
        RegistryAuth::Identity(token) => converted.identity_token.clone_from(token),
    }
    converted
}
