//! Version names for configs and secrets. An object declared as `NAME` is stored as `NAME`, `NAME-2`, `NAME-3` and so on.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::object::Stored;

/// Maximum length of a secret or config name in bytes.
const MAX_NAME_LEN: usize = 64;

/// Returns the name of version `number` of `base`. If the name would be too long, `base` is truncated and a checksum is
/// appended to distinguish names with the same prefix.
pub fn version_name(base: &str, number: usize) -> String {
    if number == 1 {
        return base.to_owned();
    }
    let full = format!("{base}-{number}");
    if full.len() <= MAX_NAME_LEN {
        return full;
    }
    let suffix = format!("-{:08x}-{number}", checksum(base));
    let prefix: String = base.chars().take(MAX_NAME_LEN - suffix.len()).collect();
    prefix + &suffix
}

/// Returns the 32-bit FNV-1a hash. The result is persisted in names, so the standard library's hasher, which may change
/// between Rust releases, cannot be used.
fn checksum(text: &str) -> u32 {
    text.bytes().fold(0x811c_9dc5, |sum, byte| (sum ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}

/// Names declared in the Compose files. These are never treated as versions of another name.
#[derive(Debug)]
pub struct DeclaredNames(BTreeSet<String>);

impl DeclaredNames {
    /// Collects the declared names of one object kind, before rotation.
    pub fn new<'a>(names: impl Iterator<Item = &'a String>) -> Self {
        Self(names.cloned().collect())
    }

    /// Returns the versions of `base` in `objects`, by number. There may be gaps because unused versions are removed.
    pub fn versions<'a, T: Stored>(&self, objects: &'a [T], base: &str) -> BTreeMap<usize, &'a T> {
        let version_number = |candidate: &str| -> Option<usize> {
            if candidate == base {
                return Some(1);
            }
            let number = candidate.rsplit_once('-')?.1.parse().ok()?;
            (version_name(base, number) == candidate && !self.0.contains(candidate))
                .then_some(number)
        };
        objects.iter().filter_map(|object| Some((version_number(object.name())?, object))).collect()
    }

    /// Returns the lowest available version number for `base`.
    pub fn next_unused<T>(&self, versions: &BTreeMap<usize, T>, base: &str) -> usize {
        let is_free = |number: &usize| {
            !versions.contains_key(number)
                && (*number == 1 || !self.0.contains(&version_name(base, *number)))
        };
        (1_usize..).find(is_free).unwrap_or(1)
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::{Annotations, Config, ConfigSpec};

    use super::*;

    fn config(name: &str) -> Config {
        let annotations = Some(Annotations { name: name.into(), ..Annotations::default() });
        let spec = Some(ConfigSpec { annotations, ..ConfigSpec::default() });
        Config { spec, ..Config::default() }
    }

    #[test]
    fn maximum_length_names_have_distinct_versions() {
        let (one, other) = ("a".repeat(64), "a".repeat(63) + "b");
        for number in [2, 10, 12345] {
            let names = [version_name(&one, number), version_name(&other, number)];
            assert!(
                names.iter().all(|name| swarm_api::name::validate_secret_or_config(name).is_ok()),
                "{names:?}"
            );
            assert_ne!(names[0], names[1]);
            let stored = names.map(|name| config(&name));
            let versions = DeclaredNames::new([&one].into_iter()).versions(&stored, &one);
            assert_eq!(versions, BTreeMap::from([(number, &stored[0])]));
        }
        assert_eq!(version_name("s_conf", 2), "s_conf-2");
    }

    #[test]
    fn declared_names_are_not_treated_as_versions() {
        let names = ["conf".to_owned(), "conf-2".to_owned()];
        let declared = DeclaredNames::new(names.iter());
        let stored = ["conf", "conf-2", "conf-03", "conf-4", "conf-x"].map(config);
        let versions = declared.versions(&stored, "conf");
        assert_eq!(versions.keys().copied().collect::<Vec<_>>(), [1, 4]);
        assert_eq!(declared.next_unused(&versions, "conf"), 3);
        assert_eq!(declared.next_unused(&BTreeMap::<usize, ()>::new(), "conf"), 1);
    }
}
