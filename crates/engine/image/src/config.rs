//! Image configuration: container defaults and the layer list. Performs no I/O.
//!
//! The `oci-spec` crate's types are not used because they do not support health checks.

mod limits;
mod merge;
mod ports;

pub use self::merge::TooManyVariables;
pub use self::ports::InvalidPort;

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize};

use super::digest;
use super::error::Result;
use super::json::parse_like_go;

/// Default settings for containers created from an image. Missing and empty fields are equivalent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ImageConfig {
    /// `user[:group]`, as names or numeric IDs.
    #[serde(deserialize_with = "or_default", skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// Exposed ports, keyed by `port/protocol`.
    #[serde(deserialize_with = "or_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub exposed_ports: BTreeMap<String, Empty>,
    /// Environment variables in `NAME=value` form.
    #[serde(deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub env: Vec<String>,
    #[serde(deserialize_with = "string_or_list", skip_serializing_if = "Vec::is_empty")]
    pub entrypoint: Vec<String>,
    #[serde(deserialize_with = "string_or_list", skip_serializing_if = "Vec::is_empty")]
    pub cmd: Vec<String>,
    /// Paths at which volumes are mounted. Relative paths start at the root directory.
    #[serde(deserialize_with = "or_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub volumes: BTreeMap<String, Empty>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "String::is_empty")]
    pub working_dir: String,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Name or number of the stop signal.
    #[serde(deserialize_with = "or_default", skip_serializing_if = "String::is_empty")]
    pub stop_signal: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healthcheck: Option<Healthcheck>,
    /// `ONBUILD` triggers, executed first when this image is used as a base image.
    #[serde(deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub on_build: Vec<String>,
    /// Shell and arguments for shell-form instructions. Used by builds.
    #[serde(deserialize_with = "string_or_list", skip_serializing_if = "Vec::is_empty")]
    pub shell: Vec<String>,
}

/// Placeholder value for JSON maps that represent sets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Empty {}

/// Health check defined by an image. Durations are in nanoseconds; 0 selects the default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Healthcheck {
    /// `["NONE"]`, `["CMD", …]` or `["CMD-SHELL", command]`.
    #[serde(deserialize_with = "or_default")]
    pub test: Vec<String>,
    pub interval: i64,
    pub timeout: i64,
    pub start_period: i64,
    pub start_interval: i64,
    pub retries: i64,
}

/// Subset of the image config document used by the engine.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ConfigFile {
    #[serde(default, deserialize_with = "or_default")]
    pub architecture: String,
    #[serde(default, deserialize_with = "or_default")]
    pub os: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variant: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created: Option<String>,
    #[serde(default, deserialize_with = "or_default")]
    pub config: ImageConfig,
    pub rootfs: RootFs,
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<History>,
}

/// Entry in an image's build history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct History {
    /// Creation time in RFC 3339 format.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created: Option<String>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "String::is_empty")]
    pub created_by: String,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "String::is_empty")]
    pub comment: String,
    /// Whether the step has no layer because it did not modify the filesystem.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub empty_layer: bool,
}

/// Digests of the uncompressed layers, base layer first.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct RootFs {
    #[serde(rename = "type", default)]
    pub kind: String,
    #[serde(default, deserialize_with = "or_default")]
    pub diff_ids: Vec<String>,
}

impl ConfigFile {
    /// Parses and validates a config. Old images may omit the platform, which then defaults to the
    /// host's.
    pub(super) fn parse(bytes: &[u8]) -> Result<Self> {
        let mut config: Self = parse_like_go(bytes, "image configuration")?;

        if config.os.is_empty() {
            config.os = "linux".to_owned();
        }
        if config.architecture.is_empty() {
            config.architecture = host_architecture().0.to_owned();
        }

        for diff_id in &config.rootfs.diff_ids {
            digest::hex_part(diff_id)?;
        }
        limits::check_config(&config.config)?;
        limits::check_platform(&config)?;

        Ok(config)
    }
}

/// Returns the OCI architecture and variant of the host.
pub(super) fn host_architecture() -> (&'static str, Option<&'static str>) {
    match std::env::consts::ARCH {
        "x86_64" => ("amd64", None),
        "aarch64" => ("arm64", Some("v8")),
        "arm" => ("arm", Some("v7")),
        "x86" => ("386", None),
        other => (other, None),
    }
}

/// Deserializes `null` as the default value.
pub(super) fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// Deserializes a command, for which Docker also accepts a single argument.
fn string_or_list<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a string or a list of strings")]
    enum Command {
        Argument(String),
        List(Vec<Option<String>>),
    }

    Ok(match Option::<Command>::deserialize(deserializer)? {
        None => Vec::new(),
        Some(Command::Argument(argument)) => vec![argument],
        Some(Command::List(list)) => list.into_iter().map(Option::unwrap_or_default).collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_json_like_go() {
        let text = r#"{"Config": {
            "user": "first", "USER": "last", "cmd": "ls", "Entrypoint": ["a", null],
            "ExposedPorts": {"80/tcp": null}, "Healthcheck": {"test": ["NONE"], "Retries": null},
            "Labels": {"null": null, "text": "?\ud800 \\ud800 \ud83d\ude00"}
        }, "RootFS": {"diff_ids": null}, "history": [null]}"#;
        let bytes: Vec<u8> = text.bytes().map(|b| if b == b'?' { 0xff } else { b }).collect();

        let config = ConfigFile::parse(&bytes).unwrap().config;

        assert_eq!(config.user, "last");
        assert_eq!(config.cmd, ["ls"]);
        assert_eq!(config.entrypoint, ["a", ""]);
        assert!(config.exposed_ports.contains_key("80/tcp"));
        assert_eq!(config.healthcheck.unwrap().test, ["NONE"]);
        assert_eq!(config.labels["null"], "");
        assert_eq!(config.labels["text"], "\u{fffd}\u{fffd} \\ud800 \u{1f600}");
    }

    #[test]
    fn null_config_fields_use_defaults() {
        let config: ImageConfig =
            serde_json::from_str(r#"{"Cmd":null,"Env":["A=1"],"Volumes":null,"User":null}"#)
                .unwrap();
        assert_eq!(config.env, ["A=1"]);
        assert!(config.cmd.is_empty() && config.volumes.is_empty() && config.user.is_empty());
    }
}
