//! The keys of the Compose specification and their support status.
//!
//! This table drives key validation and generates `docs/compose.md`. A test verifies that every
//! supported key affects the converted specs. In a path, `*` matches a user-defined name and `[]`
//! matches list items.

mod deploy;
mod document;
mod route;
mod service;

use std::collections::BTreeMap;
use std::sync::LazyLock;

pub use document::support_matrix;

/// Support status of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// Implemented as specified.
    Supported,
    /// Has no effect in a cluster. Produces a warning unless the value equals the default.
    Ignored,
    /// Can only express the default behavior, so it is accepted without a warning.
    SilentlyIgnored,
    /// Causes the file to be rejected.
    Unsupported,
}

/// A key in the Compose schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Key {
    /// Path pattern, such as `services.*.ports.[].target`.
    pub path: &'static str,
    /// Support status.
    pub status: Status,
    /// Usage note, or the reason the key is ignored or unsupported and a suggested alternative.
    pub note: &'static str,
}

const fn supported(path: &'static str) -> Key {
    Key { path, status: Status::Supported, note: "" }
}

const fn supported_with_note(path: &'static str, note: &'static str) -> Key {
    Key { path, status: Status::Supported, note }
}

const fn ignored(path: &'static str, note: &'static str) -> Key {
    Key { path, status: Status::Ignored, note }
}

const fn silently_ignored(path: &'static str, note: &'static str) -> Key {
    Key { path, status: Status::SilentlyIgnored, note }
}

const fn unsupported(path: &'static str, note: &'static str) -> Key {
    Key { path, status: Status::Unsupported, note }
}

/// Top-level keys and the keys of networks, volumes, secrets and configs.
const TOP_LEVEL_KEYS: &[Key] = &[
    silently_ignored("version", "all files are parsed according to the current specification"),
    supported_with_note("name", "the stack name, unless one is given on the command line"),
    supported_with_note("include", "local files only"),
    supported("include.[].path"),
    supported("include.[].project_directory"),
    supported("include.[].env_file"),
    unsupported(
        "models",
        "Docker Model Runner is not available; run the model server as a service",
    ),
    supported_with_note(
        "x-snapshots",
        "the number of snapshots to keep from before changes of images",
    ),
    supported_with_note("x-variables", "[generated passwords](how-to/generated-values.md)"),
    supported("services"),
    supported("services.*"),
    supported("networks"),
    supported("networks.*"),
    supported("networks.*.name"),
    supported_with_note(
        "networks.*.driver",
        "`overlay`, `macvlan` or `ipvlan`; `bridge` is treated as overlay, with a warning",
    ),
    supported_with_note(
        "networks.*.driver_opts",
        "overlay: `mtu` and `encrypted` (`false` disables encryption between nodes), and other \
         options are ignored with a warning; macvlan and ipvlan: `parent`, `macvlan_mode`, \
         `ipvlan_mode` and `ipvlan_flag`",
    ),
    supported("networks.*.ipam"),
    supported_with_note("networks.*.ipam.driver", "default only"),
    supported("networks.*.ipam.config"),
    supported("networks.*.ipam.config.[].subnet"),
    supported("networks.*.ipam.config.[].ip_range"),
    supported("networks.*.ipam.config.[].gateway"),
    supported("networks.*.ipam.config.[].aux_addresses"),
    ignored("networks.*.ipam.options", "the cluster's address allocator has no options"),
    supported_with_note("networks.*.external", "all other keys except name are ignored"),
    supported("networks.*.internal"),
    supported("networks.*.attachable"),
    supported_with_note("networks.*.enable_ipv4", "true only"),
    supported("networks.*.enable_ipv6"),
    supported("networks.*.labels"),
    supported("volumes"),
    supported("volumes.*"),
    supported_with_note(
        "volumes.*.name",
        "use a template such as `data{{.Task.SlotSuffix}}` for one volume per replica",
    ),
    supported_with_note(
        "volumes.*.driver",
        "`local`, or a [volume plugin](how-to/volume-plugins.md)",
    ),
    supported_with_note(
        "volumes.*.driver_opts",
        "a plugin's options, or `type`, `o` and `device`; mounted on each node that runs a task using the volume",
    ),
    supported("volumes.*.external"),
    supported_with_note(
        "volumes.*.labels",
        "`swarm.sharing` says how replicas use the volume: `all`, `per-node` or `onewriter`",
    ),
    supported_with_note(
        "volumes.*.x-on-node-loss",
        "`wait` (the default) keeps a stateful task pending while its volume is unavailable; \
         `recreate` starts it on another node with an empty volume; `rebuild` does so after five \
         minutes, if most replicas run",
    ),
    supported_with_note("volumes.*.x-backup", "see [volumes](how-to/backups.md#schedule-backups)"),
    supported_with_note("volumes.*.x-backup.target", "the name of a backup target"),
    supported_with_note("volumes.*.x-backup.to", "alias of target"),
    supported_with_note("volumes.*.x-backup.schedule", "a cron expression"),
    supported_with_note("volumes.*.x-backup.timezone", "an IANA time zone; the default is UTC"),
    supported_with_note(
        "volumes.*.x-backup.keep",
        "a number of backups, a string such as `daily=7 weekly=4`, or a map; the default keeps all",
    ),
    supported("volumes.*.x-backup.keep.last"),
    supported("volumes.*.x-backup.keep.hourly"),
    supported("volumes.*.x-backup.keep.daily"),
    supported("volumes.*.x-backup.keep.weekly"),
    supported("volumes.*.x-backup.keep.monthly"),
    supported("volumes.*.x-backup.keep.yearly"),
    supported_with_note(
        "volumes.*.x-backup.before",
        "a shell command that runs in the container and writes a dump into the volume",
    ),
    supported_with_note(
        "volumes.*.x-backup.restore",
        "a shell command that loads the dump into the restored volume, in a temporary container",
    ),
    supported_with_note(
        "volumes.*.x-backup.exclude",
        "files and directories that backups leave out, relative to the volume",
    ),
    supported_with_note(
        "volumes.*.x-backup.healthcheck",
        "whether verifications start the service on the restored data and run its health check",
    ),
    supported_with_note(
        "volumes.*.x-backup.verify",
        "a cron expression or `off`; by default, scheduled backups are verified weekly",
    ),
    supported_with_note("volumes.*.x-standby", "see [standby copies](how-to/standby.md)"),
    supported_with_note(
        "volumes.*.x-standby.every",
        "the time between refreshes; the default is 1m",
    ),
    supported_with_note("volumes.*.x-standby.failover", "`manual` (the default) or `auto`"),
    supported_with_note(
        "volumes.*.x-standby.max-loss",
        "the longest period of writes that an automatic failover may lose",
    ),
    unsupported("volumes.*.x-cluster-spec", "cluster volumes are not implemented yet"),
    supported("secrets"),
    supported("secrets.*"),
    supported("secrets.*.name"),
    supported("secrets.*.file"),
    supported("secrets.*.environment"),
    supported("secrets.*.external"),
    supported("secrets.*.labels"),
    supported_with_note(
        "secrets.*.x-command",
        "a shell command that prints the data; requires `stack deploy --allow-commands`",
    ),
    supported_with_note(
        "secrets.*.x-sops",
        "whether the managers decrypt the data; detected for files ([secrets](how-to/secrets.md))",
    ),
    supported_with_note(
        "secrets.*.x-sops-extract",
        "the value of a SOPS file to store: a top-level key, or a path as for `sops --extract`",
    ),
    unsupported(
        "secrets.*.driver",
        "secret drivers are not implemented; use file, environment or external",
    ),
    unsupported(
        "secrets.*.driver_opts",
        "secret drivers are not implemented; use file, environment or external",
    ),
    supported_with_note(
        "secrets.*.template_driver",
        "golang; placeholders such as `{{env \"NAME\"}}` are expanded for each task",
    ),
    supported("configs"),
    supported("configs.*"),
    supported("configs.*.name"),
    supported("configs.*.file"),
    supported("configs.*.content"),
    supported("configs.*.environment"),
    supported("configs.*.external"),
    supported("configs.*.labels"),
    supported_with_note(
        "configs.*.template_driver",
        "golang; placeholders such as `{{env \"NAME\"}}` are expanded for each task",
    ),
];

static KEYS_BY_PATH: LazyLock<BTreeMap<&'static str, &'static Key>> =
    LazyLock::new(|| keys().map(|key| (key.path, key)).collect());

/// Returns all keys in documentation order.
pub fn keys() -> impl Iterator<Item = &'static Key> {
    TOP_LEVEL_KEYS.iter().chain(service::SERVICE_KEYS).chain(deploy::DEPLOY_KEYS).chain(route::KEYS)
}

/// Looks up a key by its exact path pattern.
pub(crate) fn find(pattern: &str) -> Option<&'static Key> {
    KEYS_BY_PATH.get(pattern).copied()
}

/// Returns whether the schema defines keys below `pattern`. If not, any child keys are
/// user-defined.
pub(crate) fn has_children(pattern: &str) -> bool {
    if pattern.is_empty() {
        return true;
    }
    // The paths are sorted, so the first one at or after the prefix is a child if any is.
    let prefix = format!("{pattern}.");
    KEYS_BY_PATH.range(prefix.as_str()..).next().is_some_and(|(path, _)| path.starts_with(&prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_paths_are_unique() {
        assert_eq!(keys().count(), KEYS_BY_PATH.len());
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
