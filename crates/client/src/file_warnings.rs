//! Keeps a deployment from repeating the warnings about its Compose files.
//!
//! Each revision stores the digests of the causes of its warnings together with its files. A digest is stored
//! instead of the text, which can quote the value of a variable.

use aws_lc_rs::digest::{SHA256, digest};
use swarm_api::StackSpec;
use swarm_rpc::GetStackRequest;

use crate::stack::list_services;
use crate::{CallError, Client, call};

/// Adds the digests of `causes` to the files of `spec`.
pub fn record(spec: &mut StackSpec, causes: &[String]) {
    if let Some(file) = spec.sources.first_mut() {
        file.warning_digests = causes.iter().map(|cause| digest_of(cause)).collect();
    }
}

/// Returns the `warnings` that the latest revision of `stack` did not have. `causes` identifies
/// each of them.
pub async fn select_new(
    client: &Client,
    stack: &str,
    warnings: &[String],
    causes: &[String],
) -> Result<Vec<String>, CallError> {
    // GetStack would fail for a new stack.
    if warnings.is_empty() || list_services(client, stack).await?.is_empty() {
        return Ok(warnings.to_vec());
    }

    let request = GetStackRequest { stack: stack.to_owned(), revision: 0 };
    let sources = call!(client, get_stack, request)?.sources;
    let known = sources.into_iter().next().unwrap_or_default().warning_digests;
    let new = warnings.iter().zip(causes).filter(|(_, cause)| !known.contains(&digest_of(cause)));
    Ok(new.map(|(warning, _)| warning.clone()).collect())
}

fn digest_of(cause: &str) -> u64 {
    let hash = digest(&SHA256, cause.as_bytes());
    hash.as_ref().first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}
