//! Stack membership and name ownership. Docker's label assigns an object to a stack, and a stack
//! owns the names that start with `STACK_`.

pub mod gitops;
pub mod policy;
pub mod quota;
pub mod snapshots;
pub mod stack_clone;
pub mod stack_inputs;

use std::collections::BTreeMap;

use prost::Message;

use crate::generated::{Annotations, ObjectChange, Service, StackSpec};
use crate::limits::MAX_STACK_BYTES;

/// Label that holds the stack name.
pub const NAMESPACE_LABEL: &str = "com.docker.stack.namespace";
/// Service label that records the image as specified in the Compose file.
pub const IMAGE_LABEL: &str = "com.docker.stack.image";
/// Service label with the digest of a build's input and the image that it produced, separated by a
/// space.
pub const BUILD_LABEL: &str = "swarm.build";
/// Marks the service and secrets of the cluster registry, which are system objects.
pub const REGISTRY_LABEL: &str = "swarm.registry";
/// Name of the cluster registry's service and default volume. Its secrets are `registry.*`.
pub const REGISTRY_NAME: &str = "registry";
/// Prefix of the names of the services, default volumes and secrets of pull-through caches.
pub const REGISTRY_CACHE_PREFIX: &str = "registry-cache-";

/// Returns the name of the object's stack, or an empty string if the object is not in a stack.
pub fn namespace(annotations: Option<&Annotations>) -> &str {
    let stack = annotations.and_then(|annotations| annotations.labels.get(NAMESPACE_LABEL));
    stack.map_or("", String::as_str)
}

/// Returns the [`namespace`] of a service.
pub fn stack_of(service: &Service) -> &str {
    namespace(service.spec.as_ref().and_then(|spec| spec.annotations.as_ref()))
}

/// Returns whether the labels mark a system object, which only admins may modify or use.
pub fn is_system(labels: Option<&BTreeMap<String, String>>) -> bool {
    labels.is_some_and(|labels| labels.contains_key(REGISTRY_LABEL))
}

/// Returns the part of `name` after `STACK_`, ignoring ASCII case as DNS does. Returns `None` if
/// the prefix is missing or `stack` is empty.
pub fn strip_prefix<'a>(name: &'a str, stack: &str) -> Option<&'a str> {
    let (head, tail) = name.split_at_checked(stack.len())?;
    if stack.is_empty() || !head.eq_ignore_ascii_case(stack) {
        return None;
    }
    tail.strip_prefix('_')
}

/// Error for a stack that exceeds [`MAX_STACK_BYTES`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "stack {name}: its specs and Compose files total {bytes} bytes, which exceeds the limit of \
     {MAX_STACK_BYTES}: split it into several stacks"
)]
pub struct StackTooLarge {
    name: String,
    bytes: usize,
}

impl StackSpec {
    /// Rejects a stack that does not fit in one transaction.
    pub fn check_size(&self) -> Result<(), StackTooLarge> {
        let bytes = self.encoded_len();
        if bytes > MAX_STACK_BYTES {
            return Err(StackTooLarge { name: self.name.clone(), bytes });
        }
        Ok(())
    }

    /// If the spec is too large, replaces the data of its secrets and configs with `sha256(data)`,
    /// and returns the specs of the `UploadStackFiles` requests that transfer the data.
    pub fn split_uploads(&mut self, sha256: impl Fn(&[u8]) -> Vec<u8>) -> Vec<Self> {
        if self.check_size().is_ok() {
            return Vec::new();
        }

        let mut payloads = Vec::new();
        for (index, (data, digest)) in self.files_mut().enumerate() {
            if !data.is_empty() {
                *digest = sha256(data);
                payloads.push((index, std::mem::take(data)));
            }
        }

        // Each upload is a copy of the stripped spec, with as many files put back as fit.
        let mut uploads: Vec<Self> = Vec::new();
        for (index, payload) in payloads {
            let fits_in_last = uploads
                .last()
                .is_some_and(|upload| upload.encoded_len() + payload.len() <= MAX_STACK_BYTES);
            if !fits_in_last {
                uploads.push(self.clone());
            }
            if let Some(upload) = uploads.last_mut()
                && let Some((data, digest)) = upload.files_mut().nth(index)
            {
                *data = payload;
                digest.clear();
            }
        }
        uploads
    }

    /// Returns the data and the digest of each secret and config that is not encrypted.
    fn files_mut(&mut self) -> impl Iterator<Item = (&mut Vec<u8>, &mut Vec<u8>)> {
        let secrets = self.secrets.iter_mut().filter_map(|secret| {
            // A version is found by the digest of its plaintext, which the client does not have.
            let spec = secret.spec.as_mut().filter(|spec| spec.sops.is_none())?;
            Some((&mut spec.data, &mut secret.sha256))
        });
        let configs = self
            .configs
            .iter_mut()
            .filter_map(|config| Some((&mut config.spec.as_mut()?.data, &mut config.sha256)));
        secrets.chain(configs)
    }
}

impl ObjectChange {
    /// Returns the human-readable name of the object's kind, such as `service`.
    pub fn noun(&self) -> String {
        self.kind().as_str_name().trim_start_matches("KIND_").to_lowercase()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strip_prefix_requires_underscore_and_ignores_case() {
        assert_eq!(strip_prefix("Shop_db_1", "shop"), Some("db_1"));
        for (name, stack) in [("shop", "shop"), ("shops_db", "shop"), ("_db", ""), ("ä_", "a")] {
            assert_eq!(strip_prefix(name, stack), None, "{name}");
        }
    }
}
