//! Labels that a container inherits from its image.

use std::collections::BTreeMap;

type Labels = BTreeMap<String, String>;

/// Prefix of the labels that identify tasks and control their access to the daemon. Images are
/// untrusted and must not set them.
const RESERVED_PREFIX: &str = "com.docker.swarm.";
/// Maximum total size of inherited labels in bytes. Every event of a container holds a copy of its
/// labels.
const MAX_INHERITED_SIZE: usize = 512 << 10;

/// Adds the image's labels that `labels` does not override. If they exceed the size limit, the
/// largest ones are omitted.
pub fn inherit(labels: &mut Labels, image_labels: &Labels) {
    let mut inherited: Vec<_> = image_labels
        .iter()
        .filter(|(key, _)| !key.starts_with(RESERVED_PREFIX) && !labels.contains_key(*key))
        .collect();
    inherited.sort_by_key(|(key, value)| key.len() + value.len());

    let mut total_size = 0;
    for (key, value) in inherited {
        total_size += key.len() + value.len();
        if total_size > MAX_INHERITED_SIZE {
            tracing::warn!(limit = MAX_INHERITED_SIZE, "omitting image labels over the size limit");
            return;
        }
        labels.insert(key.clone(), value.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(pairs: &[(&str, &str)]) -> Labels {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn skips_overridden_reserved_and_oversized_labels() {
        let large = "x".repeat(MAX_INHERITED_SIZE);
        let reserved = ("com.docker.swarm.singleton", "true");
        let image = labels(&[("a", &large), ("b", "image"), ("c", "image"), reserved]);
        let mut merged = labels(&[("b", "")]);
        inherit(&mut merged, &image);
        assert_eq!(merged, labels(&[("b", ""), ("c", "image")]));
    }
}
