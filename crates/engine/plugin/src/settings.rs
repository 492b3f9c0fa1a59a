//! The values that `plugin set` changes. Performs no I/O.

use std::collections::BTreeMap;

use swarm_docker_types::plugin::{PluginConfig, PluginSettings};
use swarm_image::excerpt;

use crate::error::Result;

/// Maximum size of a value in bytes. The kernel limits an argument or variable to 128 KiB.
const MAX_VALUE_SIZE: usize = 64 << 10;
/// Field of an environment variable or the arguments.
const VALUE: &str = "value";
/// Field of a mount.
const SOURCE: &str = "source";
/// Field of a device.
const PATH: &str = "path";

/// The values set by the user, keyed by `NAME.FIELD`.
pub type Overrides = BTreeMap<String, String>;

/// The reason why an assignment is rejected. It never contains the value, which may be a secret.
#[derive(Debug, thiserror::Error)]
pub enum SettingError {
    #[error(
        "\"{}\" is not settable: the plugin's settings are [{}]",
        excerpt(.target),
        excerpt(.settable.join(", "))
    )]
    NotSettable { target: String, settable: Vec<String> },
    #[error("invalid value of {0}: expected at most {MAX_VALUE_SIZE} bytes without NUL characters")]
    InvalidValue(String),
    #[error("invalid {field} of {name}: expected an absolute path")]
    RelativePath { name: String, field: &'static str },
}

/// Returns the name and field of every setting that the config allows to change.
fn settable(config: &PluginConfig) -> Vec<(&str, &'static str)> {
    let env = config.env.iter().map(|env| (&env.name, &env.settable, VALUE));
    let mounts = config.mounts.iter().map(|mount| (&mount.name, &mount.settable, SOURCE));
    let devices = config.linux.devices.iter().map(|device| (&device.name, &device.settable, PATH));
    let args = [(&config.args.name, &config.args.settable, VALUE)];
    let all = env.chain(mounts).chain(devices).chain(args);
    all.filter(|(name, fields, field)| !name.is_empty() && fields.iter().any(|f| f == field))
        .map(|(name, _, field)| (name.as_str(), field))
        .collect()
}

fn key(name: &str, field: &str) -> String {
    format!("{name}.{field}")
}

/// Parses assignments of the form `NAME[.FIELD]=VALUE`.
pub fn parse(config: &PluginConfig, assignments: &[String]) -> Result<Overrides> {
    let settable = settable(config);

    let mut overrides = Overrides::new();
    for assignment in assignments {
        let (target, value) = assignment.split_once('=').unwrap_or((assignment, ""));
        let (name, field) = find_setting(&settable, target)?;
        check_value(name, field, value)?;
        overrides.insert(key(name, field), value.to_owned());
    }
    Ok(overrides)
}

/// Returns the name and the field that `target`, which is `NAME[.FIELD]`, refers to.
fn find_setting<'a>(
    settable: &[(&'a str, &'static str)],
    target: &str,
) -> Result<(&'a str, &'static str), SettingError> {
    for &(name, field) in settable {
        if name == target || key(name, field) == target {
            return Ok((name, field));
        }
    }

    let settable = settable.iter().map(|(name, _)| (*name).to_owned()).collect();
    Err(SettingError::NotSettable { target: target.to_owned(), settable })
}

fn check_value(name: &str, field: &'static str, value: &str) -> Result<(), SettingError> {
    if value.len() > MAX_VALUE_SIZE || value.contains('\0') {
        return Err(SettingError::InvalidValue(name.to_owned()));
    }
    if field != VALUE && !value.is_empty() && !value.starts_with('/') {
        return Err(SettingError::RelativePath { name: name.to_owned(), field });
    }
    Ok(())
}

/// Removes the overrides that `config`, the config of another version of the plugin, does not
/// allow.
pub fn retain_settable(config: &PluginConfig, overrides: &mut Overrides) {
    let keys: Vec<String> = settable(config).iter().map(|(name, field)| key(name, field)).collect();
    overrides.retain(|key, _| keys.contains(key));
}

/// Returns the defaults of `config` with `overrides` applied.
pub fn resolve(config: &PluginConfig, overrides: &Overrides) -> PluginSettings {
    let mut env = Vec::new();
    for variable in &config.env {
        if let Some(value) = overrides.get(&key(&variable.name, VALUE)).or(variable.value.as_ref())
        {
            env.push(format!("{}={value}", variable.name));
        }
    }

    let args = match overrides.get(&key(&config.args.name, VALUE)) {
        Some(line) => line.split_whitespace().map(str::to_owned).collect(),
        None => config.args.value.clone(),
    };

    let mut mounts = config.mounts.clone();
    for mount in &mut mounts {
        if let Some(source) = overrides.get(&key(&mount.name, SOURCE)) {
            mount.source = Some(source.clone());
        }
    }

    let mut devices = config.linux.devices.clone();
    for device in &mut devices {
        if let Some(path) = overrides.get(&key(&device.name, PATH)) {
            device.path = Some(path.clone());
        }
    }

    PluginSettings { args, devices, env, mounts }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::config_with;

    fn config() -> PluginConfig {
        let fields = r#""args": {"name": "args", "settable": ["value"], "value": ["-q"]},
            "env": [{"name": "KEY", "settable": ["value"]}, {"name": "FIXED", "value": "1"}],
            "mounts": [{"name": "data", "settable": ["source"], "source": "/a",
                        "destination": "/data", "type": "bind"}]"#;
        config_with(fields).unwrap()
    }

    #[test]
    fn overrides_replace_defaults() {
        let mut config = config();
        assert_eq!(resolve(&config, &Overrides::new()).env, ["FIXED=1"]);
        let assignments = ["KEY=a=b", "args=-v --x", "data.source=/b"].map(str::to_owned);
        let mut overrides = parse(&config, &assignments).unwrap();
        let settings = resolve(&config, &overrides);
        assert_eq!(settings.env, ["KEY=a=b", "FIXED=1"]);
        assert_eq!(settings.args, ["-v", "--x"]);
        assert_eq!(settings.mounts[0].source.as_deref(), Some("/b"));
        config.env[0].settable.clear();
        retain_settable(&config, &mut overrides);
        assert_eq!(resolve(&config, &overrides).env, ["FIXED=1"]);
    }

    #[test]
    fn rejects_invalid_assignments_without_disclosing_values() {
        for assignment in ["FIXED=secret", "X=secret", "data.destination=/secret", "data=secret"] {
            let error = parse(&config(), &[assignment.to_owned()]).unwrap_err().to_string();
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
