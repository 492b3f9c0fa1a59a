//! Collects the evidence about the signers of an image from its registry.

use std::time::{Duration, SystemTime};

use swarm_api::{ImageEvidence, ImageSigner, TrustPolicy};
use swarm_image::{
    ImageError, ImageStore, RegistryAuth, Repository, RepositoryAccess, Restriction,
};
use swarm_reference::ImageRef;
use tokio::time::timeout;

use crate::download::Download;
use crate::error::{Result, SignatureError};
use crate::subject::Subject;
use crate::verifier::Verifier;

/// Time limit for downloading the signatures from one registry or mirror.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of problems in the evidence, which is stored with services.
const MAX_PROBLEMS: usize = 4;

/// Like [`try_verify`], but reports an error as evidence without a digest.
pub async fn verify(
    images: &ImageStore,
    reference: &ImageRef,
    auth: Option<RegistryAuth>,
    restriction: Option<&Restriction>,
    policy: &TrustPolicy,
) -> ImageEvidence {
    let result = try_verify(images, reference, auth, restriction, policy).await;
    result.unwrap_or_else(|error| ImageEvidence {
        problems: vec![error.to_string()],
        ..empty_evidence(String::new())
    })
}

/// Resolves `reference` in its registry, and returns the keys of `policy` and the identities that
/// signed that digest for that repository. Never consults local images. Fails if the tag does not
/// exist or the registry is unavailable.
pub async fn try_verify(
    images: &ImageStore,
    reference: &ImageRef,
    auth: Option<RegistryAuth>,
    restriction: Option<&Restriction>,
    policy: &TrustPolicy,
) -> Result<ImageEvidence> {
    let slot = swarm_budget::acquire_slot().await;
    let (subject, download) = download(images, reference, auth, restriction).await?;

    let verifier = Verifier::new(policy, images.registries().as_ref().clone());
    let evidence = swarm_budget::spawn_blocking(move || {
        // The evaluation continues if the request is canceled.
        let _slot = slot;
        evaluate(&verifier, &subject, download)
    });
    Ok(evidence.await.map_err(ImageError::from)?)
}

/// Downloads the signatures from the registry. Mirrors are only a fallback, because they may lack
/// recent signatures.
async fn download(
    images: &ImageStore,
    reference: &ImageRef,
    auth: Option<RegistryAuth>,
    restriction: Option<&Restriction>,
) -> Result<(Subject, Download)> {
    let upstream = images.repository(reference, auth, restriction, RepositoryAccess::Pull).await?;
    let result = download_from(&upstream, reference).await;
    if result.is_err() {
        for mirror in images.mirror_repositories(reference, restriction).await? {
            if let Ok(found) = download_from(&mirror, reference).await {
                return Ok(found);
            }
        }
    }
    result
}

async fn download_from(
    repository: &Repository,
    reference: &ImageRef,
) -> Result<(Subject, Download)> {
    let download = async {
        let digest = repository.digest().await?;
        let download = Download::all(repository, &digest).await?;
        // A digest in the evidence means that the repository has the image, and no response has
        // shown that yet.
        if download.layers.is_empty() && reference.digest.is_some() {
            repository.image_manifest().await?;
        }
        Ok((Subject::new(reference, &digest), download))
    };
    let result = timeout(DOWNLOAD_TIMEOUT, download).await;
    result.unwrap_or_else(|_| Err(SignatureError::Timeout(reference.familiar())))
}

fn evaluate(verifier: &Verifier, subject: &Subject, download: Download) -> ImageEvidence {
    let mut evidence = empty_evidence(subject.digest.clone());
    let mut problems = download.problems;

    for layer in &download.layers {
        match verifier.verify(layer, subject) {
            Ok(signer) => add_signer(&mut evidence.signers, signer),
            Err(rejection) => problems.push(rejection.to_string()),
        }
    }

    for problem in problems {
        push_unique(&mut evidence.problems, problem);
    }
    evidence.problems.truncate(MAX_PROBLEMS);
    evidence
}

/// Lists each signer once. One signature that names the repository suffices.
fn add_signer(signers: &mut Vec<ImageSigner>, new: ImageSigner) {
    match signers.iter_mut().find(|known| known.signer == new.signer) {
        Some(known) => known.names_repository |= new.names_repository,
        None => signers.push(new),
    }
}

fn push_unique<T: PartialEq>(items: &mut Vec<T>, item: T) {
    if !items.contains(&item) {
        items.push(item);
    }
}

fn empty_evidence(digest: String) -> ImageEvidence {
    let verified_at = Some(swarm_api::time::timestamp(SystemTime::now()));
    ImageEvidence { digest, verified_at, ..ImageEvidence::default() }
}
