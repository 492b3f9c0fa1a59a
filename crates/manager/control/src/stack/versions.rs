//! Version names for configs and secrets. An object declared as `NAME` is stored as `NAME`,
//! `NAME-2`, `NAME-3` and so on.

use std::collections::BTreeSet;

/// Maximum length of a secret or config name in bytes.
const MAX_NAME_LEN: usize = 64;

/// Returns the name of version `number` of `base`. If the name would be too long, `base` is
/// truncated and a checksum is appended to distinguish names with the same prefix.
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

/// Returns the first unused name for data that an update of `base` replaces: `NAME.old`,
/// `NAME.old-2` and so on.
pub fn replaced_name(base: &str, is_used: impl Fn(&str) -> bool) -> String {
    let base = format!("{base}.old");
    let mut names = (1_usize..).map(|number| version_name(&base, number));
    names.find(|name| name.len() <= MAX_NAME_LEN && !is_used(name)).unwrap_or_default()
}

/// Returns the 32-bit FNV-1a hash. The result is persisted in names, so the standard library's
/// hasher, which may change between Rust releases, cannot be used.
fn checksum(text: &str) -> u32 {
    const OFFSET_BASIS: u32 = 0x811c_9dc5;
    const PRIME: u32 = 0x0100_0193;

    text.bytes().fold(OFFSET_BASIS, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(PRIME))
}

/// Names declared in the Compose files. These are never treated as versions of another name.
#[derive(Debug)]
pub struct DeclaredNames<'a> {
    names: BTreeSet<&'a str>,
}

impl<'a> DeclaredNames<'a> {
    /// Collects the declared names of one object kind.
    pub fn new(names: impl Iterator<Item = &'a str>) -> Self {
        Self { names: names.collect() }
    }

    /// Returns whether `candidate` is the name of a version of `base`.
    pub fn is_version(&self, base: &str, candidate: &str) -> bool {
        if candidate == base {
            return true;
        }

        let number = candidate.rsplit_once('-').and_then(|(_, number)| number.parse().ok());
        let has_version_name = number.is_some_and(|number| version_name(base, number) == candidate);
        has_version_name && !self.names.contains(candidate)
    }

    /// Returns the lowest available version number for `base`. There may be gaps because unused
    /// versions are removed.
    pub fn next_unused(&self, base: &str, is_used: impl Fn(&str) -> bool) -> usize {
        let mut number = 1;
        loop {
            let name = version_name(base, number);
            // `is_version` is false if the name is itself declared, such as `key-2` next to `key`.
            if !is_used(&name) && self.is_version(base, &name) {
                return number;
            }
            number += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maximum_length_names_have_distinct_versions() {
        let (one, other) = ("a".repeat(64), "a".repeat(63) + "b");
        let declared = DeclaredNames::new([one.as_str()].into_iter());
        for number in [2, 10, 12345] {
            let names = [version_name(&one, number), version_name(&other, number)];
            assert!(
                names.iter().all(|name| swarm_api::name::validate_secret_or_config(name).is_ok()),
                "{names:?}"
            );
            assert_eq!(names.map(|name| declared.is_version(&one, &name)), [true, false]);
        }
        assert_eq!(version_name("s_conf", 2), "s_conf-2");
    }

    #[test]
    fn declared_names_are_not_treated_as_versions() {
        let declared = DeclaredNames::new(["conf", "conf-2"].into_iter());
        let stored = ["conf", "conf-2", "conf-03", "conf-4", "conf-x"];
        let is_version = stored.map(|name| declared.is_version("conf", name));
        assert_eq!(is_version, [true, false, false, true, false]);
        assert_eq!(declared.next_unused("conf", |name| name == "conf"), 3);
        assert_eq!(declared.next_unused("conf", |_| false), 1);
    }
}
