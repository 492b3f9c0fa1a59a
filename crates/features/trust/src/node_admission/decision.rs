//! Selects the rules that apply to a local image.
//!
//! Anyone who can run a container can also name an image. The requested name must satisfy its rule,
//! but that is final only if the image was pulled from that repository, is signed for it, or exists
//! in it. Otherwise the image is also subject to the rules of the repositories that it came from.
//! An image without any name is subject to the rule for all images.

#[cfg(test)]
mod tests;

use futures::future::BoxFuture;
use swarm_api::image::trust::{ANY_IMAGE, Evaluator, Violation};
use swarm_api::{ImageEvidence, TrustRule};
use swarm_image::{AdmissionOptions, Candidate};
use swarm_reference::ImageRef;

/// Maximum number of repositories that are considered for an image. Each one may require requests
/// to its registry.
const MAX_REPOSITORIES: usize = 8;
const UNKNOWN_ORIGIN: &str = "the image has no name that another rule allows";

/// Source of facts about the content of the candidate.
pub(super) trait Facts: Sync {
    /// Returns the evidence that `rule` requires for the content in the repository of `name`.
    fn evidence<'a>(
        &'a self,
        name: &'a ImageRef,
        rule: &'a TrustRule,
    ) -> BoxFuture<'a, ImageEvidence>;

    /// Returns whether the repository of `name` has the content.
    fn is_in_registry<'a>(&'a self, name: &'a ImageRef) -> BoxFuture<'a, bool>;
}

/// A repository whose rule allows the image, but that is not known to be its source.
struct Claim<'a> {
    name: &'a ImageRef,
    rule: Option<&'a TrustRule>,
    warning: Option<Violation>,
}

/// Returns the violation by `candidate`, if any. An enforced violation takes precedence over a
/// warning.
pub(super) async fn decide(
    evaluator: Evaluator<'_>,
    candidate: &Candidate,
    options: &AdmissionOptions,
    facts: &impl Facts,
) -> Option<Violation> {
    // Rejections by the rules of repositories other than the requested one.
    let mut rejections = Vec::new();
    let mut claims: Vec<Claim<'_>> = Vec::new();

    for name in repositories(candidate) {
        let rule = evaluator.rule_for(&name.tagged_name());
        let violation = match rule {
            Some(rule) if rule.is_enforced() || !options.skip_warnings => {
                evaluate(evaluator, rule, candidate, name, facts).await
            }
            _ => None,
        };

        let is_requested = candidate.reference.as_ref() == Some(name);
        let is_rejected = violation.as_ref().is_some_and(Violation::is_enforced);
        if is_rejected && is_requested {
            return violation;
        }

        // An image that the node already had does not depend on the repositories that also have it.
        let is_relevant = is_requested || candidate.reference.is_none() || !candidate.predates_pull;
        let violation = if is_relevant { violation } else { None };

        if is_rejected {
            rejections.extend(violation);
        } else if is_source(candidate, name, rule) {
            return first_warning(claims).or(violation);
        } else {
            claims.push(Claim { name, rule, warning: violation });
        }
    }

    // No repository that allows the image is known to be its source.
    if !claims.iter().any(|claim| claim.rule.is_some())
        && let Some(violation) = unnamed_violation(evaluator, candidate)
        && (violation.is_enforced() || !options.skip_warnings)
    {
        rejections.push(violation);
    }
    let Some(rejection) = rejections.into_iter().next() else { return first_warning(claims) };

    // A user can tag a rejected image with an allowed name. That name therefore overrides the
    // rejection only if its repository really has the image.
    for claim in claims {
        if claim.rule.is_some() && facts.is_in_registry(claim.name).await {
            return claim.warning;
        }
    }
    Some(rejection)
}

/// Returns one name in each repository to consider, starting with the requested one.
fn repositories(candidate: &Candidate) -> Vec<&ImageRef> {
    // The other local names matter only if no name was requested.
    let other_names = if candidate.reference.is_none() { &candidate.names[..] } else { &[] };

    let mut names: Vec<&ImageRef> = Vec::new();
    for name in candidate.reference.iter().chain(&candidate.pulled_from).chain(other_names) {
        if names.len() < MAX_REPOSITORIES && !names.iter().any(|n| is_same_repository(n, name)) {
            names.push(name);
        }
    }
    names
}

pub(super) fn is_same_repository(a: &ImageRef, b: &ImageRef) -> bool {
    a.registry == b.registry && a.repository == b.repository
}

/// Returns whether the image, which `rule` does not reject, is known to come from the repository of
/// `name`.
fn is_source(candidate: &Candidate, name: &ImageRef, rule: Option<&TrustRule>) -> bool {
    rule.is_some_and(|rule| rule.is_enforced() && rule.requires_signature())
        || candidate.pulled_from.iter().any(|source| is_same_repository(source, name))
}

async fn evaluate(
    evaluator: Evaluator<'_>,
    rule: &TrustRule,
    candidate: &Candidate,
    name: &ImageRef,
    facts: &impl Facts,
) -> Option<Violation> {
    let evidence =
        if rule.requires_evidence() { Some(facts.evidence(name, rule).await) } else { None };

    // The evidence may describe an index that lists the requested digest.
    let violation = evaluator.rule_violation(rule, &name.tagged_name(), evidence.as_ref())?;
    let image = if candidate.reference.as_ref() == Some(name) {
        candidate.name.clone()
    } else {
        format!("{} ({})", candidate.name, name.familiar_name())
    };
    Some(Violation { image, ..violation })
}

/// Applies the rule for all images to content that belongs to no repository.
fn unnamed_violation(evaluator: Evaluator<'_>, candidate: &Candidate) -> Option<Violation> {
    let rule = evaluator.policy.rules.iter().find(|rule| rule.prefix == ANY_IMAGE)?;
    let evidence = ImageEvidence { problems: vec![UNKNOWN_ORIGIN.into()], ..Default::default() };
    evaluator.rule_violation(rule, &candidate.name, Some(&evidence))
}

fn first_warning(claims: Vec<Claim<'_>>) -> Option<Violation> {
    claims.into_iter().find_map(|claim| claim.warning)
}
