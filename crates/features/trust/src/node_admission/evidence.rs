//! Collects evidence about a local image from the cache, its registry and the managers.
//!
//! A signature counts only for a digest that covers the local content: its manifest, or an index
//! that lists it.

use std::time::{Duration, SystemTime};

use futures::future::BoxFuture;
use swarm_api::image::trust::Evaluator;
use swarm_api::text::sanitize::{error_message, truncate_middle};
use swarm_api::{ImageEvidence, TrustRule, time};
use swarm_image::{AdmissionOptions, Candidate, ImageError, ImageStore, RegistryAuth};
use swarm_reference::ImageRef;
use swarm_rpc::node_trust_client::NodeTrustClient;
use swarm_rpc::vulnerabilities_client::VulnerabilitiesClient;
use swarm_rpc::{GetImageEvidenceRequest, GetScanVerdictRequest};
use swarm_signature::SignatureError;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Status};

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
#[derive(Debug, thiserror::Error)]
enum LookupError {
    #[error("the image was not pulled from a registry")]
    NotPulled,
    #[error("the registry does not have the image of this node")]
    NotInRegistry,
    #[error("the image of this node differs from that in {repository}: pull it")]
    Differs { repository: String },
    /// The managers returned evidence for other content, with these problems.
    #[error("{}", .0.join("; "))]
    NotConfirmed(Vec<String>),

    #[error("timed out waiting for the registry")]
    Timeout,
    #[error("registry {registry} requires credentials: log in and pull the image again")]
    CredentialsRequired { registry: String },
    /// Credentials are required, but the evidence of an earlier pull is available.
    #[error("as of the last pull: pull the image again to check for newer signatures")]
    NotRefreshed,
    #[error("{NO_MANAGER}")]
    NoManager,
    #[error("{}", .0.message())]
    Manager(Status),
    #[error("{}", error_message(.0))]
    Image(ImageError),
    #[error("{}", error_message(.0))]
    Signature(SignatureError),
}

impl LookupError {
    /// Returns whether the repository merely lacks the content under this reference. After any
    /// other error, further references would fail too.
    fn is_absent(&self) -> bool {
        matches!(
            self,
            Self::NotPulled | Self::NotInRegistry | Self::Differs { .. } | Self::NotConfirmed(_)
        )
    }
}

impl Facts for Collector<'_> {
    fn evidence<'a>(
        &'a self,
        name: &'a ImageRef,
        rule: &'a TrustRule,
    ) -> BoxFuture<'a, ImageEvidence> {
        Box::pin(async move {
            let cached = self.cached(name).await;
            let mut evidence = if self.needs_registry(name, rule) {
                match cached {
                    Some(cached) if self.can_reuse(&cached, rule) => cached,
                    cached => self.look_up(name, Some(rule), cached.as_ref()).await,
                }
            } else {
                cached.unwrap_or_else(|| self.unverified())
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
    fn can_reuse(&self, cached: &ImageEvidence, rule: &TrustRule) -> bool {
        !self.options.refresh
            && cached.verified_at.is_some()
            && self.is_sufficient(Some(rule), cached)
    }

    /// Returns the cached evidence with the most signers among the candidate's manifests.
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
        let was_pulled = self.candidate.pulled_from.iter().any(|s| is_same_repository(s, name));
        rule.requires_signature() || (rule.requires_origin() && !was_pulled)
    }

    /// Looks up the content in the registry. If that fails, returns `cached` with the reason.
    async fn look_up(
        &self,
        name: &ImageRef,
        rule: Option<&TrustRule>,
        cached: Option<&ImageEvidence>,
    ) -> ImageEvidence {
        let result = timeout(LOOKUP_TIMEOUT, self.search(name, rule))
            .await
            .unwrap_or(Err(LookupError::Timeout));

        let mut evidence = match result {
            Ok(evidence) => {
                let scan = cached.and_then(|cached| cached.scan.clone());
                let verified_at = Some(time::timestamp(SystemTime::now()));
                ImageEvidence { scan, verified_at, ..evidence }
            }
            Err(error) => {
                let verified = cached.filter(|cached| cached.verified_at.is_some());
                ImageEvidence {
                    problems: vec![error.to_string()],
                    ..verified.cloned().unwrap_or_default()
                }
            }
        };

        evidence.problems.truncate(MAX_PROBLEMS);
        for problem in &mut evidence.problems {
            truncate_middle(problem, MAX_PROBLEM_LEN);
        }
        evidence
    }

    /// Returns the first evidence that satisfies `rule`, or else the first that exists.
    async fn search(
        &self,
        name: &ImageRef,
        rule: Option<&TrustRule>,
    ) -> Result<ImageEvidence, LookupError> {
        let mut first_found = None;
        let mut last_absence = LookupError::NotPulled;

        for reference in self.references(name) {
            match self.verify(&reference).await {
                Ok(evidence) if self.is_sufficient(rule, &evidence) => return Ok(evidence),
                Ok(evidence) => first_found = first_found.or(Some(evidence)),
                Err(error) if error.is_absent() => last_absence = error,
                Err(error) => return Err(error),
            }
        }
        first_found.ok_or(last_absence)
    }

    /// Returns the references that may cover the content, most likely first. The name finds an
    /// index that is not stored.
    fn references(&self, name: &ImageRef) -> Vec<ImageRef> {
        let Candidate { manifests, indexes, names, .. } = self.candidate;
        let named_digests: Vec<&String> = names
            .iter()
            .filter(|other| is_same_repository(other, name))
            .filter_map(|other| other.digest.as_ref())
            .collect();

        // The requested digest comes first, then those that the image has in this repository.
        let mut digests: Vec<&String> = indexes.iter().chain(manifests).collect();
        digests.sort_by_key(|digest| {
            (name.digest.as_ref() != Some(*digest), !named_digests.contains(digest))
        });
        digests.truncate(MAX_DIGESTS);

        let mut references: Vec<ImageRef> =
            digests.iter().map(|digest| ImageRef { tag: None, ..name.pinned(digest) }).collect();
        let is_covered = name.digest.as_ref().is_some_and(|digest| digests.contains(&digest));
        if !is_covered && !manifests.is_empty() {
            references.push(name.clone());
        }
        references
    }

    async fn verify(&self, reference: &ImageRef) -> Result<ImageEvidence, LookupError> {
        let Self { images, options, .. } = *self;
        let confirmed = images.confirm_in_registry(reference, &self.candidate.manifests, options);
        let digest = match confirmed.await {
            Ok(Some(digest)) => digest,
            Ok(None) => return Err(differs(reference)),
            Err(ImageError::ManagersOnly { .. }) => return self.ask_managers(reference).await,
            Err(ImageError::Unauthorized { registry, .. }) => {
                return Err(self.unauthorized(reference, registry).await);
            }
            Err(ImageError::NotInRegistry { .. }) => return Err(LookupError::NotInRegistry),
            Err(error) => return Err(LookupError::Image(error)),
        };

        let pinned = reference.pinned(&digest);
        let restriction = options.restriction.as_ref();
        let policy = self.evaluator.policy;
        swarm_signature::try_verify(images, &pinned, options.auth.clone(), restriction, policy)
            .await
            .map_err(LookupError::Signature)
    }

    /// Describes a denied lookup. If a pull has verified the image, its result is the cause of the
    /// violation.
    async fn unauthorized(&self, name: &ImageRef, registry: String) -> LookupError {
        let is_verified = self.cached(name).await.is_some_and(|e| e.verified_at.is_some());
        if is_verified && self.options.auth.is_none() {
            LookupError::NotRefreshed
        } else {
            LookupError::CredentialsRequired { registry }
        }
    }

    /// Obtains the evidence for an image of the cluster registry, which only managers can read.
    async fn ask_managers(&self, reference: &ImageRef) -> Result<ImageEvidence, LookupError> {
        let Candidate { manifests, indexes, .. } = self.candidate;
        let is_local = |digest: &String| manifests.contains(digest) || indexes.contains(digest);
        if !reference.digest.as_ref().is_some_and(is_local) {
            return Err(differs(reference));
        }

        let channel = self.managers.clone().ok_or(LookupError::NoManager)?;
        let request = GetImageEvidenceRequest { reference: reference.to_string() };
        let response = NodeTrustClient::new(channel)
            .get_image_evidence(request)
            .await
            .map_err(LookupError::Manager)?;

        let evidence = response.into_inner().evidence.unwrap_or_default();
        if !is_local(&evidence.digest) {
            return Err(LookupError::NotConfirmed(evidence.problems));
        }
        Ok(evidence)
    }

    /// Replaces the scan result with the managers' current one. The previous result applies while
    /// they are unreachable.
    async fn update_scan(&self, name: &ImageRef, evidence: &mut ImageEvidence) {
        evidence.problems.clear();
        let Some(channel) = self.managers.clone() else {
            evidence.problems.push(NO_MANAGER.into());
            return;
        };

        let auth = self.options.auth.as_ref().map(|auth| to_api_auth(auth, name));
        let request =
            GetScanVerdictRequest { image: name.pinned(&evidence.digest).familiar(), auth };
        let mut client = VulnerabilitiesClient::new(channel);
        match timeout(SCAN_TIMEOUT, client.get_scan_verdict(request)).await {
            Ok(Ok(verdict)) => evidence.scan = Some(verdict.into_inner()),
            Ok(Err(status)) => {
                if status.code() != Code::Unavailable {
                    evidence.scan = None;
                }
                evidence.problems.push(status.message().to_owned());
            }
            Err(_) => evidence.problems.push("timed out waiting for the scan".into()),
        }
    }
}

fn differs(reference: &ImageRef) -> LookupError {
    LookupError::Differs { repository: reference.familiar_name() }
}

fn cache_key(name: &ImageRef, manifest: &str) -> String {
    format!("{}@{manifest}", name.familiar_name())
}

fn to_api_auth(auth: &RegistryAuth, name: &ImageRef) -> swarm_api::RegistryAuth {
    let mut converted =
        swarm_api::RegistryAuth { registry: name.registry.clone(), ..Default::default() };
    match auth {
        RegistryAuth::Basic { user, password } => {
            converted.username.clone_from(user);
            converted.password.clone_from(password);
        }
        RegistryAuth::Identity(token) => converted.identity_token.clone_from(token),
    }
    converted
}
