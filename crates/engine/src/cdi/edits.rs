//! CDI spec format and the container edits derived from it. Unsupported fields that would affect
//! the container are rejected with an error that names the field.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::SpecError;
use crate::plan::{Devices, Hook, Plan, PlanMount};
use crate::spec::{Device, DeviceFile, Propagation};

/// Supported hook stages. The engine runs hooks only while it sets up a container, so `poststart`
/// and `poststop` are not supported.
const SUPPORTED_HOOKS: [&str; 4] =
    ["prestart", "createRuntime", "createContainer", "startContainer"];

/// The reason why the edits of a device cannot be applied.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EditError {
    #[error("{0} is not supported for CDI devices")]
    UnsupportedField(&'static str),
    #[error("hook {0} is not supported for CDI devices")]
    UnsupportedHook(String),
    #[error("device {0} must be under /dev")]
    DeviceOutsideDev(PathBuf),
    #[error("device {path} has unknown type {kind}")]
    UnknownDeviceType { path: PathBuf, kind: String },
    #[error("{0} is not a device on this node")]
    NotADevice(PathBuf),
    #[error("type {kind} is not supported for CDI mount {target}")]
    UnsupportedMountType { target: PathBuf, kind: String },
    #[error("option {option} is not supported for CDI mount {target}")]
    UnsupportedMountOption { target: PathBuf, option: String },
    #[error("{0} does not exist on this node")]
    MissingMountSource(PathBuf),
}

/// Contents of a CDI spec file.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct CdiSpec {
    cdi_version: String,
    /// Device kind, as `vendor.com/class`.
    kind: String,
    #[serde(default)]
    devices: Vec<CdiDevice>,
    /// Edits applied if any device in the file is used.
    #[serde(default)]
    container_edits: ContainerEdits,
    /// Annotations are accepted and ignored.
    #[serde(default, rename = "annotations")]
    _annotations: Value,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct CdiDevice {
    name: String,
    #[serde(default)]
    container_edits: ContainerEdits,
    #[serde(default, rename = "annotations")]
    _annotations: Value,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct ContainerEdits {
    env: Vec<String>,
    device_nodes: Vec<DeviceNode>,
    mounts: Vec<Mount>,
    hooks: Vec<CdiHook>,
    additional_gids: Vec<u32>,
    intel_rdt: Value,
    net_devices: Vec<Value>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct DeviceNode {
    path: PathBuf,
    host_path: Option<PathBuf>,
    r#type: Option<String>,
    major: Option<u32>,
    minor: Option<u32>,
    file_mode: Option<u32>,
    permissions: Option<String>,
    uid: Option<u32>,
    gid: Option<u32>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Mount {
    host_path: PathBuf,
    container_path: PathBuf,
    #[serde(default)]
    options: Vec<String>,
    #[serde(default)]
    r#type: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct CdiHook {
    hook_name: String,
    #[serde(flatten)]
    hook: Hook,
}

/// Additions to a container that its CDI devices require.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Edits {
    pub env: Vec<String>,
    pub devices: Vec<Device>,
    pub mounts: Vec<PlanMount>,
    /// Pairs of lifecycle stage and hook.
    pub hooks: Vec<(String, Hook)>,
    pub groups: Vec<u32>,
}

impl CdiSpec {
    /// Deserializes a spec. Fails on unknown fields or an unsupported `cdiVersion`.
    pub fn from_value(content: Value) -> Result<Self, SpecError> {
        let spec: Self = serde_json::from_value(content)?;
        let version = &spec.cdi_version;
        match version.trim_start_matches('v').split('.').next() {
            Some("0" | "1") => Ok(spec),
            _ => Err(SpecError::UnsupportedVersion(spec.cdi_version)),
        }
    }

    /// Returns the qualified names of the devices in this spec.
    pub fn device_names(&self) -> impl Iterator<Item = String> {
        self.devices.iter().map(|device| format!("{}={}", self.kind, device.name))
    }

    pub fn common_edits(&self) -> &ContainerEdits {
        &self.container_edits
    }

    pub fn device_edits(&self, index: usize) -> &ContainerEdits {
        &self.devices[index].container_edits
    }
}

impl Edits {
    /// Validates `edits` and appends them.
    pub(super) fn add(&mut self, edits: &ContainerEdits) -> Result<(), EditError> {
        if !edits.intel_rdt.is_null() {
            return Err(EditError::UnsupportedField("intelRdt"));
        }
        if !edits.net_devices.is_empty() {
            return Err(EditError::UnsupportedField("netDevices"));
        }

        for CdiHook { hook_name, hook } in &edits.hooks {
            if !SUPPORTED_HOOKS.contains(&hook_name.as_str()) {
                return Err(EditError::UnsupportedHook(hook_name.clone()));
            }
            self.hooks.push((hook_name.clone(), hook.clone()));
        }

        self.env.extend(edits.env.iter().cloned());
        self.groups.extend(edits.additional_gids.iter().filter(|gid| **gid > 0));
        for node in &edits.device_nodes {
            self.devices.push(node.to_device()?);
        }
        for mount in &edits.mounts {
            self.mounts.push(mount.to_plan_mount()?);
        }
        Ok(())
    }

    /// Applies the edits to `plan`, replacing variables, devices and mounts with the same name or
    /// target.
    pub fn apply(&self, plan: &mut Plan) {
        for entry in &self.env {
            plan.env.retain(|old| variable_name(old) != variable_name(entry));
            plan.env.push(entry.clone());
        }

        let (Devices::All(devices) | Devices::Some(devices, _)) = &mut plan.devices;
        for device in &self.devices {
            devices.retain(|old| old.target != device.target);
            devices.push(device.clone());
        }

        for mount in &self.mounts {
            plan.mounts.retain(|old| old.target() != mount.target());
            plan.mounts.push(mount.clone());
        }

        plan.groups.extend(self.groups.iter().map(u32::to_string));
        plan.hooks.extend(self.hooks.iter().cloned());
    }
}

fn variable_name(entry: &str) -> &str {
    entry.split('=').next().unwrap_or_default()
}

impl DeviceNode {
    fn to_device(&self) -> Result<Device, EditError> {
        if !self.path.starts_with("/dev") {
            return Err(EditError::DeviceOutsideDev(self.path.clone()));
        }

        let kind = match self.r#type.as_deref() {
            None | Some("") => None,
            Some("c" | "u") => Some('c'),
            Some("b") => Some('b'),
            Some(other) => {
                return Err(EditError::UnknownDeviceType {
                    path: self.path.clone(),
                    kind: other.to_owned(),
                });
            }
        };

        let access = self.permissions.clone().filter(|letters| !letters.is_empty());
        let device = Device {
            source: self.host_path.clone().unwrap_or_else(|| self.path.clone()),
            target: self.path.clone(),
            access: access.unwrap_or_else(|| "rwm".to_owned()),
            file: DeviceFile {
                kind,
                major: self.major,
                minor: self.minor,
                mode: self.file_mode,
                uid: self.uid,
                gid: self.gid,
            },
        };

        match crate::profile::device::resolve_node(&device) {
            Some(_) => Ok(device),
            None => Err(EditError::NotADevice(device.source)),
        }
    }
}

impl Mount {
    fn to_plan_mount(&self) -> Result<PlanMount, EditError> {
        let source = self.host_path.clone();
        let target = self.container_path.clone();
        if !matches!(self.r#type.as_str(), "" | "bind" | "none") {
            return Err(EditError::UnsupportedMountType { target, kind: self.r#type.clone() });
        }

        let mut flags = 0;
        let mut read_only = false;
        let mut recursive = false;
        for option in &self.options {
            match option.as_str() {
                "ro" => read_only = true,
                "rbind" => recursive = true,
                "nosuid" => flags |= libc::MOUNT_ATTR_NOSUID,
                "nodev" => flags |= libc::MOUNT_ATTR_NODEV,
                "noexec" => flags |= libc::MOUNT_ATTR_NOEXEC,
                "rw" | "bind" | "private" | "rprivate" => {}
                _ => {
                    return Err(EditError::UnsupportedMountOption {
                        target,
                        option: option.clone(),
                    });
                }
            }
        }

        if !source.exists() {
            return Err(EditError::MissingMountSource(source));
        }
        Ok(PlanMount::Bind {
            source,
            target,
            read_only,
            propagation: Propagation::Rprivate,
            recursive,
            copy_up: false,
            volume: None,
            flags,
            options: Default::default(),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn edits(input: Value) -> Result<Edits, Box<dyn std::error::Error>> {
        let file = CdiSpec::from_value(json!({
            "cdiVersion": "1.0.0", "kind": "v.com/c", "containerEdits": input,
        }))?;
        let mut edits = Edits::default();
        Ok(edits.add(file.common_edits()).map(|()| edits)?)
    }

    #[test]
    fn device_nodes_default_to_host_devices() {
        let actual = edits(json!({
            "deviceNodes": [
                {"path": "/dev/null"},
                {"path": "/dev/x", "type": "c", "major": 9, "minor": 8, "permissions": "r"},
            ],
            "mounts": [{"hostPath": "/tmp", "containerPath": "/t", "options": ["ro", "nosuid"]}],
            "hooks": [{"hookName": "createContainer", "path": "/h", "args": ["h", "x"]}],
            "additionalGids": [0, 44],
        }));
        let actual = actual.unwrap();
        assert_eq!((actual.devices[0].access.as_str(), actual.groups), ("rwm", vec![44]));
        assert_eq!((actual.devices[1].file.major, &*actual.devices[1].access), (Some(9), "r"));
        let flags = libc::MOUNT_ATTR_NOSUID;
        let PlanMount::Bind { read_only: true, flags: actual_flags, .. } = &actual.mounts[0] else {
            panic!("{:?}", actual.mounts)
        };
        assert_eq!(*actual_flags, flags);
        assert_eq!(serde_json::to_value(&actual.hooks[0].1).unwrap()["args"], json!(["h", "x"]));
    }

    #[test]
    fn rejects_unsupported_fields_by_name() {
        for (input, expected) in [
            (json!({"hooks": [{"hookName": "poststop", "path": "/h"}]}), "poststop"),
            (json!({"netDevices": [{"name": "eth1"}]}), "netDevices"),
            (json!({"intelRdt": {"closID": "x"}}), "intelRdt"),
            (json!({"novelty": 1}), "novelty"),
            (json!({"deviceNodes": [{"path": "/dev/nowhere"}]}), "/dev/nowhere"),
            (json!({"mounts": [{"hostPath": "/no", "containerPath": "/x"}]}), "/no does not"),
            (
                json!({"mounts": [{"hostPath": "/", "containerPath": "/x", "type": "nfs"}]}),
                "type nfs",
            ),
        ] {
            let error = edits(input).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
        let newer = json!({"cdiVersion": "2.0.0", "kind": "v.com/c"});
        assert!(CdiSpec::from_value(newer).unwrap_err().to_string().contains("2.0.0"));
    }
}
