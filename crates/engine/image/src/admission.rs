//! Hook for the trust policy of the node. The store describes an image and its provenance, and an [`Admission`] decides
//! whether the image may be used. See ADR 91.

use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::BoxFuture;
use swarm_reference::ImageRef;

use super::catalog::ImageRecord;
use super::error::{ImageError, Result};
use super::manifest::Document;
use super::{Image, ImageStore, Inner, RegistryAuth, Restriction, digest};

/// Decides whether images may run.
pub trait Admission: Debug + Send + Sync {
    /// Returns whether there is a policy. Called for every container, so it must be cheap.
    fn is_active(&self) -> bool;

    /// Returns the violation of the policy by `candidate`, if any.
    fn check<'a>(
        &'a self,
        images: &'a ImageStore,
        candidate: &'a Candidate,
        options: &'a AdmissionOptions,
    ) -> BoxFuture<'a, Option<PolicyViolation>>;
}

/// The reason why an image does not satisfy the policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyViolation {
    /// Prefix of the violated rule.
    pub rule: String,
    /// Description of the problem, without the image and the rule.
    pub problem: String,
    /// Names the image, the rule and the remedy.
    pub message: String,
    /// Whether the image is rejected. Otherwise the violation is a warning.
    pub is_enforced: bool,
}

/// An image that is about to be used. Its digests are derived from its content; its names are chosen by users.
#[derive(Clone, Debug, Default)]
pub struct Candidate {
    /// The name or ID that the user specified.
    pub name: String,
    /// `None` if the image was selected by ID.
    pub reference: Option<ImageRef>,
    /// Digests of the manifests of the content.
    pub manifests: Vec<String>,
    /// Digests of the stored indexes that list one of the manifests.
    pub indexes: Vec<String>,
    /// All local tags and `name@digest` references of the image.
    pub names: Vec<ImageRef>,
    /// Repositories from which this node pulled the image. The tags of these references are meaningless.
    pub pulled_from: Vec<ImageRef>,
    /// Whether the node had the image before it was first pulled, for example from a build.
    pub predates_pull: bool,
}

/// Options for the lookup of signatures.
#[derive(Clone, Debug, Default)]
pub struct AdmissionOptions {
    pub auth: Option<RegistryAuth>,
    pub restriction: Option<Restriction>,
    /// Whether to verify the signatures again, even if an earlier result satisfies the policy.
    pub refresh: bool,
    /// Whether the caller discards warnings, so that rules in warn mode need not be evaluated.
    pub skip_warnings: bool,
}

impl ImageStore {
    /// Installs the policy. Only the first call has an effect.
    pub fn set_admission(&self, admission: Arc<dyn Admission>) {
        self.inner.admission.get_or_init(|| admission);
    }

    /// Returns whether a policy applies to the images of this node.
    pub fn has_policy(&self) -> bool {
        self.active_admission().is_some()
    }

    /// Checks `image`, which `name` resolved to. Fails with [`ImageError::Rejected`], or returns an optional warning.
    pub async fn admit(
        &self,
        name: &str,
        image: &Image,
        options: &AdmissionOptions,
    ) -> Result<Option<String>> {
        let manifest = Some(image.digest.clone());
        self.enforce(self.find_violation(name, &image.id, manifest, options).await?)
    }

    /// Like [`Self::admit`], for content that is not in the store, such as a plugin.
    pub async fn admit_candidate(
        &self,
        candidate: &Candidate,
        options: &AdmissionOptions,
    ) -> Result<Option<String>> {
        let Some(admission) = self.active_admission() else { return Ok(None) };
        self.enforce(admission.check(self, candidate, options).await)
    }

    /// Fails with [`ImageError::Rejected`] and counts the rejection if `violation` is enforced. Otherwise returns its warning.
    pub fn enforce(&self, violation: Option<PolicyViolation>) -> Result<Option<String>> {
        match violation {
            Some(violation) if violation.is_enforced => {
                self.inner.rejections.fetch_add(1, Ordering::Relaxed);
                Err(ImageError::Rejected(violation.message))
            }
            violation => Ok(violation.map(|violation| violation.message)),
        }
    }

    /// Returns how often the policy has rejected an image since the store was opened.
    pub fn rejection_count(&self) -> u64 {
        self.inner.rejections.load(Ordering::Relaxed)
    }

    /// Returns the violation by the image with this ID, which `name` resolved to at some time. Without `manifest`, all
    /// manifests with the ID are considered: the ID determines the content of the layers.
    pub async fn find_violation(
        &self,
        name: &str,
        id: &str,
        manifest: Option<String>,
        options: &AdmissionOptions,
    ) -> Result<Option<PolicyViolation>> {
        let Some(admission) = self.active_admission() else { return Ok(None) };
        let (name, id) = (name.to_owned(), id.to_owned());
        let candidate = self.with_inner(move |inner| Ok(inner.describe(name, &id, manifest)));
        Ok(admission.check(self, &candidate.await?, options).await)
    }

    /// Returns the digest that `reference` has in its registry, if that is one of `manifests` or an index that lists one.
    pub async fn confirm_in_registry(
        &self,
        reference: &ImageRef,
        manifests: &[String],
        options: &AdmissionOptions,
    ) -> Result<Option<String>> {
        let (name, auth) = (reference.to_string(), options.auth.clone());
        let (_, bytes, digest) =
            self.fetch_document(&name, auth, options.restriction.as_ref()).await?;
        Ok((manifests.contains(&digest) || lists_any(&bytes, manifests)).then_some(digest))
    }

    fn active_admission(&self) -> Option<&Arc<dyn Admission>> {
        self.inner.admission.get().filter(|admission| admission.is_active())
    }
}

impl Inner {
    fn describe(&self, name: String, id: &str, manifest: Option<String>) -> Candidate {
        let records = self.catalog.records();
        let mut records: Vec<_> = records.images.iter().filter(|record| record.id == id).collect();
        let reference = requested_reference(&name, id, &records);
        let manifest = manifest.filter(|_| reference.is_some());
        records.retain(|record| manifest.as_ref().is_none_or(|digest| *digest == record.digest));
        // The images of an index for other platforms have no record.
        let manifests = match manifest {
            Some(manifest) => vec![manifest],
            None => records.iter().map(|record| record.digest.clone()).collect(),
        };
        let is_index = |digest: &&str| {
            self.blobs.read_json(digest).is_ok_and(|bytes| lists_any(&bytes, &manifests))
        };
        let pinned = records.iter().flat_map(|record| record.pinned_digests());
        let mut indexes: Vec<String> = pinned.filter(is_index).map(str::to_owned).collect();
        indexes.sort();
        indexes.dedup();
        let parse = |name: &String| ImageRef::parse(name).ok();
        let names = records.iter().flat_map(|record| record.digests.iter().chain(&record.tags));
        let pulled_from = records.iter().flat_map(|record| &record.pulled_from);
        Candidate {
            names: names.filter_map(parse).collect(),
            pulled_from: pulled_from.filter_map(parse).collect(),
            predates_pull: records.iter().any(|record| record.predates_pull),
            name,
            reference,
            manifests,
            indexes,
        }
    }
}

/// Parses `name`, unless it is a prefix of the image's ID or digest.
fn requested_reference(name: &str, id: &str, records: &[&ImageRecord]) -> Option<ImageRef> {
    let reference = ImageRef::parse(name).ok().filter(|_| !name.starts_with("sha256:"))?;
    let is_tag = records.iter().any(|record| record.tags.contains(&reference.tagged_name()));
    let mut digests = records.iter().map(|record| record.digest.as_str()).chain([id]);
    let is_prefix = digests.any(|text| digest::hex_part(text).is_ok_and(|h| h.starts_with(name)));
    (is_tag || !is_prefix).then_some(reference)
}

/// Returns whether `document` is an index that lists one of `manifests`.
fn lists_any(document: &[u8], manifests: &[String]) -> bool {
    let Ok(Document::Index(index)) = Document::parse(document) else { return false };
    index.manifests.iter().any(|entry| manifests.contains(&entry.digest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::Records;

    fn record(pulled_from: &[&str]) -> ImageRecord {
        ImageRecord {
            digest: format!("sha256:ef{}", "0".repeat(62)),
            id: format!("sha256:abcd{}", "0".repeat(60)),
            tags: ["abc:latest".to_owned()].into(),
            pulled_from: pulled_from.iter().map(|name| (*name).to_owned()).collect(),
            ..ImageRecord::default()
        }
    }

    #[test]
    fn distinguishes_ids_from_names() {
        let record = record(&[]);
        let is_name = |name| requested_reference(name, &record.id, &[&record]).is_some();
        assert!(is_name("abc") && is_name("web:1") && is_name("beef"));
        assert!(!is_name("abcd") && !is_name("ef0") && !is_name("sha256:ab"));
        assert!(!is_name(&record.id));
    }

    #[test]
    fn catalog_records_whether_a_pull_introduced_the_image() {
        let mut records = Records::default();
        records.add(record(&["a.example/web"]));
        let tagged = records.add(record(&[]));
        assert!(!tagged.predates_pull && tagged.pulled_from.contains("a.example/web"));

        let mut records = Records::default();
        records.add(record(&[]));
        assert!(records.add(record(&["a.example/web"])).predates_pull);
        assert!(records.add(record(&["b.example/web"])).predates_pull);
    }
}
