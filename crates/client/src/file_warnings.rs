//! Keeps a deployment from repeating the warnings about its Compose files.
//!
//! Each revision stores the digests of its warnings together with its files. A digest is stored
//! instead of the text, which can quote the value of a variable.

use aws_lc_rs::digest::{SHA256, digest};
use swarm_api::StackSpec;
use swarm_rpc::GetStackRequest;

use crate::stack::list_services;
use crate::{CallError, Client, call};

/// Adds the digests of `warnings` to the files of `spec`.
pub fn record(spec: &mut StackSpec, warnings: &[String]) {
    if let Some(file) = spec.sources.first_mut() {
        file.warning_digests = warnings.iter().map(|warning| digest_of(warning)).collect();
    }
}

/// Returns the `warnings` that the latest revision of `stack` did not have.
pub async fn select_new(
    client: &Client,
    stack: &str,
    warnings: &[String],
) -> Result<Vec<String>, CallError> {
    // GetStack would fail for a new stack.
    if warnings.is_empty() || list_services(client, stack).await?.is_empty() {
        return Ok(warnings.to_vec());
    }

    let request = GetStackRequest { stack: stack.to_owned(), revision: 0 };
    let sources = call!(client, get_stack, request)?.sources;
    let known = sources.into_iter().next().unwrap_or_default().warning_digests;
    Ok(warnings.iter().filter(|warning| !known.contains(&digest_of(warning))).cloned().collect())
}

/// Returns the digest of a warning without its position, such as `shop.yaml:9:9`, which changes
/// whenever a line is added above it.
fn digest_of(warning: &str) -> u64 {
    let text = match warning.split_once(": ") {
        Some((position, text)) if position.contains(':') => text,
        _ => warning,
    };
    let hash = digest(&SHA256, text.as_bytes());
    hash.as_ref().first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_that_has_only_moved_is_the_same() {
        let known = digest_of("shop.yaml:9:9: services.db.links: ignored");
        assert_eq!(digest_of("shop.yaml:12:5: services.db.links: ignored"), known);
        assert_ne!(digest_of("shop.yaml:9:9: services.web.links: ignored"), known);
        assert_ne!(digest_of("variable A: not set"), digest_of("variable B: not set"));
    }
}
