//! The *values* of a service, which can hold a password: its environment, its arguments, the
//! commands of its checks, hooks and backups, and the request headers that its routes set.
//!
//! A redacted spec is still valid, so a client can change its other fields and write it back.
//! [`restore`] then puts the stored values in place, and never lets [`REDACTED`] replace one.

use std::collections::BTreeMap;

use swarm_api::{ContainerSpec, Hook, HttpRoute, Mount, REDACTED, ServiceSpec};

use crate::volume::policy::{BEFORE_LABEL, RESTORE_LABEL};

/// Labels of a volume that hold shell commands.
const COMMAND_LABELS: [&str; 2] = [BEFORE_LABEL, RESTORE_LABEL];

/// Error returned for a redacted setting that stands for no stored value. Holds the setting's name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0} contains {REDACTED}, which stands for no stored value: specify it in full")]
pub struct UnknownValue(String);

/// Replaces the values of a spec.
pub fn redact(spec: &mut ServiceSpec) {
    spec.routes.iter_mut().for_each(redact_headers);
    if let Some(container) = container_mut(spec) {
        redact_container(container);
    }
}

/// Returns whether a spec has no value other than [`REDACTED`].
pub fn is_redacted(spec: &ServiceSpec) -> bool {
    let mut redacted = spec.clone();
    redact(&mut redacted);
    redacted == *spec
}

/// Returns whether [`redact_container`] may change the container.
pub(super) fn has_any(container: &ContainerSpec) -> bool {
    let ContainerSpec { env, command, args, healthcheck, mounts, .. } = container;
    [env, command, args].iter().any(|list| !list.is_empty())
        || healthcheck.is_some()
        || !container.checks.is_empty()
        || container.hooks().next().is_some()
        || mounts.iter().any(|mount| !mount.volume_labels.is_empty())
}

pub(super) fn redact_container(container: &mut ContainerSpec) {
    redact_env(&mut container.env);
    redact_command(&mut container.command);
    redact_command(&mut container.args);
    container.post_start.iter_mut().chain(&mut container.pre_stop).for_each(redact_hook);

    if let Some(check) = &mut container.healthcheck {
        redact_health_test(&mut check.test);
    }
    for check in &mut container.checks {
        redact_command(&mut check.command);
    }
    for mount in &mut container.mounts {
        redact_volume_labels(&mut mount.volume_labels);
    }
}

/// Replaces the value in each `NAME=VALUE` entry.
pub fn redact_env(env: &mut [String]) {
    for entry in env {
        if let Some((name, _)) = entry.split_once('=') {
            *entry = format!("{name}={REDACTED}");
        }
    }
}

/// Replaces the backup and restore commands in the labels of a volume.
pub fn redact_volume_labels(labels: &mut BTreeMap<String, String>) {
    for label in COMMAND_LABELS {
        if let Some(command) = labels.get_mut(label) {
            redact_text(command);
        }
    }
}

/// Replaces the values of the request headers that a route sets, such as `Authorization`.
pub fn redact_headers(route: &mut HttpRoute) {
    let headers = route.middleware.iter_mut().flat_map(|entry| entry.request_headers.values_mut());
    headers.for_each(redact_text);
}

/// Replaces a text unless it is empty, which turns its setting off.
pub fn redact_text(text: &mut String) {
    if !text.is_empty() {
        REDACTED.clone_into(text);
    }
}

/// Replaces all words with one. A single empty word, which clears the entrypoint, remains.
fn redact_command(words: &mut Vec<String>) {
    if words.iter().any(|word| !word.is_empty()) {
        *words = vec![REDACTED.to_owned()];
    }
}

fn redact_health_test(test: &mut Vec<String>) {
    let has_kind = test.first().is_some_and(|kind| ["NONE", "CMD", "CMD-SHELL"].contains(&&**kind));
    let mut command = test.split_off(usize::from(has_kind));
    redact_command(&mut command);
    test.extend(command);
}

fn redact_hook(hook: &mut Hook) {
    redact_command(&mut hook.command);
    redact_env(&mut hook.env);
}

/// Replaces the redacted values in `spec` with those in `stored`, the current spec of the same
/// service.
pub fn restore(spec: &mut ServiceSpec, stored: Option<&ServiceSpec>) -> Result<(), UnknownValue> {
    for route in &mut spec.routes {
        restore_headers(route, stored.map_or(&[][..], |spec| spec.routes.as_slice()))?;
    }

    let Some(container) = container_mut(spec) else { return Ok(()) };
    let empty = ContainerSpec::default();
    let stored = stored.and_then(ServiceSpec::container).unwrap_or(&empty);

    restore_env(&mut container.env, &stored.env)?;
    restore_words("the entrypoint", &mut container.command, &stored.command, redact_command)?;
    restore_words("the command", &mut container.args, &stored.args, redact_command)?;
    restore_hooks("a post_start hook", &mut container.post_start, &stored.post_start)?;
    restore_hooks("a pre_stop hook", &mut container.pre_stop, &stored.pre_stop)?;

    if let Some(check) = &mut container.healthcheck {
        let stored = stored.healthcheck.as_ref().map_or(&[][..], |check| check.test.as_slice());
        restore_words("the health check", &mut check.test, stored, redact_health_test)?;
    }
    for check in &mut container.checks {
        let stored = stored.checks.iter().find(|other| other.name == check.name);
        let stored = stored.map_or(&[][..], |other| other.command.as_slice());
        let setting = format!("check {}", check.name);
        restore_words(&setting, &mut check.command, stored, redact_command)?;
    }
    container.mounts.iter_mut().try_for_each(|mount| restore_volume_labels(mount, &stored.mounts))
}

/// Restores each variable by its name, so that a client can add and remove other variables.
fn restore_env(env: &mut [String], stored: &[String]) -> Result<(), UnknownValue> {
    let pairs = stored.iter().filter_map(|entry| Some((entry.split_once('=')?.0, entry)));
    let mut by_name = BTreeMap::<&str, Vec<&String>>::new();
    for (name, entry) in pairs {
        by_name.entry(name).or_default().push(entry);
    }

    // Of several entries with one name, the last takes effect, so they are matched from the end.
    for entry in env.iter_mut().rev() {
        let Some(name) = redacted_variable(entry) else { continue };
        let original = by_name.get_mut(name).and_then(Vec::pop);
        let original = original.ok_or_else(|| UnknownValue(format!("variable {name}")))?;
        entry.clone_from(original);
    }
    Ok(())
}

/// Returns the name in an entry of the form `NAME=<redacted>`.
fn redacted_variable(entry: &str) -> Option<&str> {
    let (name, value) = entry.split_once('=')?;
    (value == REDACTED).then_some(name)
}

/// Restores a command as a whole, because one redacted word stands for all of its words.
fn restore_words(
    setting: &str,
    words: &mut Vec<String>,
    stored: &[String],
    redact: fn(&mut Vec<String>),
) -> Result<(), UnknownValue> {
    if !words.iter().any(|word| word == REDACTED) || *words == stored {
        return Ok(());
    }

    let mut redacted = stored.to_vec();
    redact(&mut redacted);
    if *words != redacted {
        return Err(UnknownValue(setting.to_owned()));
    }
    *words = stored.to_vec();
    Ok(())
}

/// Restores the hooks of one kind as a whole. They have no names, so after the removal of one, the
/// next would get its command.
fn restore_hooks(
    setting: &str,
    hooks: &mut Vec<Hook>,
    stored: &[Hook],
) -> Result<(), UnknownValue> {
    let is_redacted = |hook: &Hook| {
        hook.command.iter().any(|word| word == REDACTED)
            || hook.env.iter().any(|entry| redacted_variable(entry).is_some())
    };
    if !hooks.iter().any(is_redacted) || *hooks == stored {
        return Ok(());
    }

    let mut redacted = stored.to_vec();
    redacted.iter_mut().for_each(redact_hook);
    if *hooks != redacted {
        return Err(UnknownValue(setting.to_owned()));
    }
    *hooks = stored.to_vec();
    Ok(())
}

fn restore_volume_labels(mount: &mut Mount, stored: &[Mount]) -> Result<(), UnknownValue> {
    for label in COMMAND_LABELS {
        let command = mount.volume_labels.get_mut(label);
        let Some(command) = command.filter(|command| *command == REDACTED) else { continue };

        let original = stored
            .iter()
            .find(|other| other.source == mount.source && other.target == mount.target)
            .and_then(|other| other.volume_labels.get(label))
            .ok_or_else(|| UnknownValue(format!("label {label} of volume {}", mount.source)))?;
        command.clone_from(original);
    }
    Ok(())
}

fn restore_headers(route: &mut HttpRoute, stored: &[HttpRoute]) -> Result<(), UnknownValue> {
    let original =
        stored.iter().find(|other| other.has_same_match(route) && other.scheme == route.scheme);
    let original = original.and_then(|route| route.middleware.as_ref());

    let headers = route.middleware.iter_mut().flat_map(|entry| entry.request_headers.iter_mut());
    for (name, value) in headers.filter(|(_, value)| *value == REDACTED) {
        let stored = original.and_then(|middleware| middleware.request_headers.get(name));
        value.clone_from(stored.ok_or_else(|| UnknownValue(format!("request header {name}")))?);
    }
    Ok(())
}

fn container_mut(spec: &mut ServiceSpec) -> Option<&mut ContainerSpec> {
    spec.task.as_mut()?.container.as_mut()
}

#[cfg(test)]
mod tests {
    use swarm_api::{HealthConfig, TaskCheck, TaskSpec};

    use super::*;

    fn words(text: &str) -> Vec<String> {
        text.split(' ').map(str::to_owned).collect()
    }

    fn stored() -> ServiceSpec {
        let hook = |command| Hook { command: words(command), ..Hook::default() };
        let mount = Mount {
            volume_labels: [(BEFORE_LABEL.to_owned(), "dump -phunter2".to_owned())].into(),
            ..Mount::default()
        };
        let container = ContainerSpec {
            env: words("A=hunter2 B=hunter2=b A=hunter2a UNSET"),
            command: words("login hunter2"),
            args: words("--password hunter2"),
            healthcheck: Some(HealthConfig {
                test: words("CMD ping hunter2"),
                ..Default::default()
            }),
            post_start: vec![hook("first hunter2"), hook("second hunter2")],
            pre_stop: vec![Hook { env: words("KEY=hunter2"), ..hook("stop") }],
            checks: vec![TaskCheck { command: words("probe hunter2"), ..TaskCheck::default() }],
            mounts: vec![mount],
            ..ContainerSpec::default()
        };

        let mut route = HttpRoute::default();
        let headers = &mut route.middleware.get_or_insert_default().request_headers;
        headers.insert("Authorization".into(), "Bearer hunter2".into());

        let task = Some(TaskSpec { container: Some(container), ..TaskSpec::default() });
        ServiceSpec { task, routes: vec![route], ..ServiceSpec::default() }
    }

    /// Returns the result of writing back the redacted spec after `edit`.
    fn write_back(edit: fn(&mut ContainerSpec)) -> Result<ServiceSpec, UnknownValue> {
        let mut spec = stored();
        redact(&mut spec);
        edit(container_mut(&mut spec).unwrap());
        restore(&mut spec, Some(&stored())).map(|()| spec)
    }

    #[test]
    fn keeps_names_and_restores_every_value() {
        let mut spec = stored();
        assert!(!is_redacted(&spec));
        redact(&mut spec);
        assert!(is_redacted(&spec) && !format!("{spec:?}").contains("hunter2"), "{spec:?}");

        let container = spec.container().unwrap();
        assert_eq!(container.env, words("A=<redacted> B=<redacted> A=<redacted> UNSET"));
        assert_eq!(container.healthcheck.as_ref().unwrap().test, words("CMD <redacted>"));
        assert_eq!(write_back(|_| {}), Ok(stored()));
    }

    #[test]
    fn restores_variables_next_to_changed_ones() {
        let spec = write_back(|container| container.env = words("C=3 A=<redacted>")).unwrap();
        assert_eq!(spec.container().unwrap().env, words("C=3 A=hunter2a"));
    }

    #[test]
    fn rejects_placeholder_without_stored_value() {
        let edits: [fn(&mut ContainerSpec); 5] = [
            |container| container.env.push("NEW=<redacted>".into()),
            |container| container.args.push("--verbose".into()),
            |container| container.healthcheck.as_mut().unwrap().test[0] = "CMD-SHELL".into(),
            |container| container.post_start.truncate(1),
            |container| container.mounts[0].source = "other".into(),
        ];
        for (index, edit) in edits.into_iter().enumerate() {
            assert!(write_back(edit).is_err(), "edit {index}");
        }

        let mut copy = stored();
        redact(&mut copy);
        assert!(restore(&mut copy, None).is_err());
    }
}
