//! Host-independent container configuration.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Empty;

/// Top-level fields of a create request, and `Config` of an inspect response.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ContainerConfig {
    pub hostname: String,
    pub domainname: String,
    pub user: String,
    pub attach_stdin: bool,
    pub attach_stdout: bool,
    pub attach_stderr: bool,
    /// Set of ports, such as `80/tcp`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub exposed_ports: BTreeMap<String, Empty>,
    pub tty: bool,
    pub open_stdin: bool,
    pub stdin_once: bool,
    pub env: Vec<String>,
    pub cmd: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healthcheck: Option<Healthcheck>,
    pub image: String,
    pub volumes: Option<BTreeMap<String, Empty>>,
    pub working_dir: String,
    /// In a request, `None` selects the image's entrypoint and `[""]` clears it.
    pub entrypoint: Option<Vec<String>>,
    pub on_build: Option<Vec<String>>,
    pub labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub stop_signal: String,
    /// Seconds between the stop signal and `SIGKILL`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop_timeout: Option<i64>,
}

/// Health check of a container or image. Durations are in nanoseconds, and zero values are inherited.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Healthcheck {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub test: Vec<String>,
    #[serde(skip_serializing_if = "crate::is_zero")]
    pub interval: u64,
    #[serde(skip_serializing_if = "crate::is_zero")]
    pub timeout: u64,
    #[serde(skip_serializing_if = "crate::is_zero")]
    pub start_period: u64,
    #[serde(skip_serializing_if = "crate::is_zero")]
    pub start_interval: u64,
    #[serde(skip_serializing_if = "crate::is_zero")]
    pub retries: u32,
}
