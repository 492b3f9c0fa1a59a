//! All keys of the Compose specification, and whether they are supported.
//!
//! The checker uses this list, `docs/compose.md` is generated from it, and a test compares the conversion with it: each
//! supported key must change the specs. `*` stands for a name that the user chose, `[]` for the items of a list.

mod document;
mod service;

use std::collections::BTreeMap;
use std::sync::LazyLock;

pub use document::support_matrix;

/// What becomes of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// It does what the specification says.
    Supported,
    /// It has no effect on a cluster. A warning says so, unless the value equals the default.
    Ignored,
    /// It can only state the default, so there is no warning.
    Silent,
    /// The file is refused.
    Unsupported,
}

/// One key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Key {
    /// `services.*.ports.[].target`
    pub path: &'static str,
    /// What becomes of it.
    pub status: Status,
    /// Why it is ignored or refused and what to do instead, or a remark.
    pub note: &'static str,
}

const fn supported(path: &'static str) -> Key {
    Key { path, status: Status::Supported, note: "" }
}

const fn with_note(path: &'static str, note: &'static str) -> Key {
    Key { path, status: Status::Supported, note }
}

const fn ignored(path: &'static str, note: &'static str) -> Key {
    Key { path, status: Status::Ignored, note }
}

const fn silent(path: &'static str, note: &'static str) -> Key {
    Key { path, status: Status::Silent, note }
}

const fn unsupported(path: &'static str, note: &'static str) -> Key {
    Key { path, status: Status::Unsupported, note }
}

const NOT_IMPLEMENTED: &str = "not built yet; remove the key";

/// The document's own keys, networks, volumes, secrets and configs.
const TOP_LEVEL: &[Key] = &[
    silent("version", "every file is read by the current specification"),
    ignored("name", "a stack is named on the command line"),
    unsupported("include", "not built yet; pass each file with -c"),
    unsupported("models", NOT_IMPLEMENTED),
    supported("services"),
    supported("services.*"),
    supported("networks"),
    supported("networks.*"),
    supported("networks.*.name"),
    with_note("networks.*.driver", "overlay; `bridge` is taken for it, with a warning"),
    with_note(
        "networks.*.driver_opts",
        "`mtu`, and `encrypted`: `false` trusts the nodes' wire; others are ignored with a warning",
    ),
    supported("networks.*.ipam"),
    with_note("networks.*.ipam.driver", "default only"),
    supported("networks.*.ipam.config"),
    supported("networks.*.ipam.config.[].subnet"),
    supported("networks.*.ipam.config.[].ip_range"),
    supported("networks.*.ipam.config.[].gateway"),
    supported("networks.*.ipam.config.[].aux_addresses"),
    ignored("networks.*.ipam.options", "the cluster's address allocator has no options"),
    with_note("networks.*.external", "other keys beside it are ignored, but for name"),
    supported("networks.*.internal"),
    supported("networks.*.attachable"),
    with_note("networks.*.enable_ipv4", "true only"),
    supported("networks.*.enable_ipv6"),
    supported("networks.*.labels"),
    supported("volumes"),
    supported("volumes.*"),
    with_note("volumes.*.name", "`data-{{.Task.Slot}}`: a volume for each task"),
    with_note("volumes.*.driver", "local only"),
    with_note(
        "volumes.*.driver_opts",
        "`type`, `o` and `device`: mounted by the node that has a task of it",
    ),
    supported("volumes.*.external"),
    with_note("volumes.*.labels", "`swarm.sharing: onewriter`: one task at a time writes to it"),
    unsupported("volumes.*.x-cluster-spec", "cluster volumes are not built yet"),
    supported("secrets"),
    supported("secrets.*"),
    supported("secrets.*.name"),
    supported("secrets.*.file"),
    supported("secrets.*.environment"),
    supported("secrets.*.external"),
    supported("secrets.*.labels"),
    unsupported(
        "secrets.*.driver",
        "secret drivers are not built; use file, environment or external",
    ),
    unsupported(
        "secrets.*.driver_opts",
        "secret drivers are not built; use file, environment or external",
    ),
    with_note(
        "secrets.*.template_driver",
        "golang: `{{env \"NAME\"}}` and the like are filled in for each task",
    ),
    supported("configs"),
    supported("configs.*"),
    supported("configs.*.name"),
    supported("configs.*.file"),
    supported("configs.*.content"),
    supported("configs.*.environment"),
    supported("configs.*.external"),
    supported("configs.*.labels"),
    with_note(
        "configs.*.template_driver",
        "golang: `{{env \"NAME\"}}` and the like are filled in for each task",
    ),
];

static BY_PATH: LazyLock<BTreeMap<&'static str, &'static Key>> =
    LazyLock::new(|| keys().map(|key| (key.path, key)).collect());

/// All of them, in the order of the documentation.
pub fn keys() -> impl Iterator<Item = &'static Key> {
    TOP_LEVEL.iter().chain(service::KEYS).chain(service::DEPLOY)
}

/// The key at exactly this pattern.
pub(crate) fn find(pattern: &str) -> Option<&'static Key> {
    BY_PATH.get(pattern).copied()
}

/// Whether the table has keys below this pattern. If not, the user chooses them.
pub(crate) fn has_children(pattern: &str) -> bool {
    if pattern.is_empty() {
        return true;
    }
    let prefix = format!("{pattern}.");
    BY_PATH.range(prefix.as_str()..).next().is_some_and(|(path, _)| path.starts_with(&prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_paths_are_unique() {
        assert_eq!(keys().count(), BY_PATH.len());
    }

    #[test]
    fn ignored_and_unsupported_keys_have_notes() {
        for key in keys().filter(|key| key.status != Status::Supported) {
            assert!(!key.note.is_empty(), "{}", key.path);
        }
    }

    #[test]
    fn free_form_maps_have_no_children() {
        assert!(has_children("services.*.deploy"));
        assert!(!has_children("services.*.labels"));
        assert!(!has_children("services.*.network"));
    }
}
