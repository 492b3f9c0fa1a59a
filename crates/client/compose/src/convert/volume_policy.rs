//! Conversion of `x-on-node-loss`, `x-backup` and `x-standby` to the volume labels of
//! [`swarm_spec::volume`]. The managers validate the backup target, the cron expressions, the time
//! zone and the requirements of a standby copy.

use std::collections::BTreeMap;

use swarm_api::Mount;
use swarm_spec::volume::policy::{self, NODE_LOSS_LABEL};
use swarm_spec::volume::standby;

use super::Converter;
use crate::diagnostic::Diagnostic;
use crate::node::Value;
use crate::view::View;

const NODE_LOSS_KEY: &str = "x-on-node-loss";
const BACKUP_KEY: &str = "x-backup";
const STANDBY_KEY: &str = "x-standby";
const RECREATE: &str = "recreate";
/// Number of fields in a cron expression.
const CRON_FIELDS: usize = 5;

type Labels = BTreeMap<String, String>;

/// Policy of a top-level volume.
#[derive(Debug)]
pub struct VolumePolicy {
    node_loss: Option<&'static str>,
    /// Labels of the backup and standby policies, which apply to writable mounts.
    writer_labels: Labels,
    has_writable_mount: bool,
}

impl<'a> Converter<'a> {
    /// Parses the policies of the top-level volumes. Must run before the services are converted.
    pub fn parse_volume_policies(&mut self) {
        // `check_volumes` reports a section that is not a map.
        let volumes = self.root.get("volumes").and_then(|section| section.entries().ok());
        for (entry, view) in volumes.unwrap_or_default() {
            let node_loss = self.node_loss(&view);
            let mut writer_labels = self.report.field_or_default(&view, BACKUP_KEY, |backup| {
                if let Some(labels) = parse_off(backup, policy::BACKUP_SWITCH_LABEL) {
                    return Ok(labels);
                }
                check_is_managed(&view, node_loss).map_err(|error| backup.error(error))?;
                parse_backup(backup)
            });
            writer_labels.extend(self.report.field_or_default(&view, STANDBY_KEY, parse_standby));
            let policy = VolumePolicy { node_loss, writer_labels, has_writable_mount: false };
            self.volume_policies.insert(entry.key.clone(), policy);
        }
    }

    /// Parses `x-on-node-loss` of a service or volume.
    pub fn node_loss(&mut self, view: &View<'a>) -> Option<&'static str> {
        let choices = ["wait", RECREATE, swarm_api::volume::REBUILD].map(|name| (name, name));
        self.report.parse_field(view, NODE_LOSS_KEY, |value| value.choice(&choices))
    }

    /// Adds the policy labels of the volume `key` to a mount. `default_node_loss` is the setting of
    /// the service.
    pub fn apply_volume_policy(
        &mut self,
        key: &str,
        default_node_loss: Option<&'static str>,
        mount: &mut Mount,
    ) {
        let Some(policy) = self.volume_policies.get_mut(key) else { return };
        let labels = &mut mount.volume_labels;

        // The default must not disable backups or a standby copy, which require a managed volume.
        let has_own_policy = labels.contains_key(NODE_LOSS_LABEL)
            || policy.writer_labels.contains_key(policy::TARGET_LABEL)
            || standby::is_declared(&policy.writer_labels);
        let node_loss =
            if has_own_policy { policy.node_loss } else { policy.node_loss.or(default_node_loss) };
        if let Some(value) = node_loss {
            labels.insert(NODE_LOSS_LABEL.to_owned(), value.to_owned());
        }

        if !mount.read_only {
            labels.extend(policy.writer_labels.clone());
            policy.has_writable_mount = true;
        }
    }

    /// Warns about backup and standby policies that apply to no mount.
    pub fn warn_unused_backups(&mut self) {
        for (key, policy) in &self.volume_policies {
            let volume =
                self.top_level_object("volumes", key).filter(|_| !policy.has_writable_mount);
            let Some(volume) = volume else { continue };
            for view in [BACKUP_KEY, STANDBY_KEY].into_iter().filter_map(|name| volume.get(name)) {
                let message = "ignored: no service of the stack writes to the volume";
                self.report.warn(&view.node.position, &view.path, message);
            }
        }
    }
}

/// The reason why a volume cannot have a backup policy.
#[derive(Debug, thiserror::Error)]
enum UnmanagedVolume {
    #[error("a volume with x-on-node-loss: recreate cannot be backed up: remove one of the keys")]
    Recreated,
    #[error("only volumes with the local driver and without driver_opts can be backed up")]
    NotLocal,
}

/// Fails if the definition prevents the volume from being managed.
fn check_is_managed(volume: &View<'_>, node_loss: Option<&str>) -> Result<(), UnmanagedVolume> {
    if node_loss == Some(RECREATE) {
        return Err(UnmanagedVolume::Recreated);
    }

    // Invalid values are reported by `check_volumes`.
    let driver = volume.parse_or_default("driver", View::str).unwrap_or_default();
    let options = volume.parse_or_default("driver_opts", View::entries).unwrap_or_default();
    if !matches!(driver, "" | "local") || !options.is_empty() {
        return Err(UnmanagedVolume::NotLocal);
    }
    Ok(())
}

/// Returns the label `switch` if the value of a policy is `off`.
fn parse_off(view: &View<'_>, switch: &str) -> Option<Labels> {
    let is_off = view.boolean() == Ok(false);
    is_off.then(|| Labels::from([(switch.to_owned(), policy::OFF.to_owned())]))
}

fn parse_backup(view: &View<'_>) -> Result<Labels, Diagnostic> {
    view.entries()?;
    let target = match (view.get("target"), view.get("to")) {
        (Some(_), Some(to)) => return Err(to.error("to is an alias of target: remove one of them")),
        (target, to) => target.or(to).ok_or_else(|| view.error("target is required"))?,
    };

    let mut labels = Labels::from([(policy::TARGET_LABEL.to_owned(), parse_target(&target)?)]);
    let settings = [
        (policy::SCHEDULE_LABEL, view.parse_optional("schedule", parse_cron)?),
        (policy::TIMEZONE_LABEL, view.parse_optional("timezone", View::string)?),
        (policy::KEEP_LABEL, view.parse_optional("keep", parse_keep)?),
        (policy::BEFORE_LABEL, view.parse_optional("before", View::string)?),
        (policy::RESTORE_LABEL, view.parse_optional("restore", View::string)?),
        (policy::EXCLUDE_LABEL, view.parse_optional("exclude", parse_lines)?),
        (policy::HEALTHCHECK_LABEL, view.parse_optional("healthcheck", parse_flag)?),
        (policy::VERIFY_LABEL, view.parse_optional("verify", parse_verify)?),
    ];
    for (label, value) in settings {
        if let Some(value) = value {
            labels.insert(label.to_owned(), value);
        }
    }

    policy::backup(&labels).map_err(|error| view.error(error))?;
    Ok(labels)
}

fn parse_standby(view: &View<'_>) -> Result<Labels, Diagnostic> {
    if let Some(labels) = parse_off(view, standby::SWITCH_LABEL) {
        return Ok(labels);
    }
    view.entries()?;

    // One label is always set, so that an empty map enables the copy.
    let mut labels = Labels::from([(standby::FAILOVER_LABEL.to_owned(), "manual".to_owned())]);
    for (key, label) in [
        ("every", standby::EVERY_LABEL),
        ("failover", standby::FAILOVER_LABEL),
        ("max-loss", standby::MAX_LOSS_LABEL),
    ] {
        if let Some(value) = view.parse_optional(key, View::string)? {
            labels.insert(label.to_owned(), value);
        }
    }

    standby::policy(&labels).map_err(|error| view.error(error))?;
    Ok(labels)
}

fn parse_target(view: &View<'_>) -> Result<String, Diagnostic> {
    let name = view.string()?;
    if name.is_empty() || name.contains([':', '/']) {
        return Err(view.error(
            "must be the name of a backup target: create one with 'swarmctl backup-target create'",
        ));
    }
    Ok(name)
}

fn parse_cron(view: &View<'_>) -> Result<String, Diagnostic> {
    let text = view.string()?;
    if text.starts_with('@') || text.split_whitespace().count() == CRON_FIELDS {
        return Ok(text);
    }
    Err(view.error(format!(
        "must be a cron expression with five fields, such as \"0 3 * * *\", not \"{text}\""
    )))
}

fn parse_lines(view: &View<'_>) -> Result<String, Diagnostic> {
    Ok(view.strings()?.join("\n"))
}

fn parse_flag(view: &View<'_>) -> Result<String, Diagnostic> {
    Ok(view.boolean()?.to_string())
}

fn parse_verify(view: &View<'_>) -> Result<String, Diagnostic> {
    if view.boolean() == Ok(false) { Ok("off".to_owned()) } else { parse_cron(view) }
}

/// Parses a retention policy: a number, a string such as `daily=7 weekly=4`, or a map of counts.
fn parse_keep(view: &View<'_>) -> Result<String, Diagnostic> {
    let text = match view.node.value {
        Value::Map(_) => {
            let mut terms = Vec::new();
            for (entry, count) in view.entries()? {
                // The schema check has already rejected an unknown key, so only its count is
                // validated here.
                let is_unknown = !entry.key.starts_with("x-")
                    && policy::parse_retention(&format!("{}=1", entry.key)).is_err();
                let key: &str = if is_unknown { "last" } else { &entry.key };
                terms.push(format!("{key}={}", count.integer::<u32>()?));
            }
            // The order of the keys must not change the service spec.
            terms.sort();
            terms.join(" ")
        }
        _ => view.string()?,
    };
    policy::parse_retention(&text).map_err(|error| view.error(error))?;
    Ok(text)
}
