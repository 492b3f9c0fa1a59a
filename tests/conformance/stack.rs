//! Stack file cases: converts each file and submits the result to the control API.
//!
//! Leading comments in a file may contain JSON directives: the expected result
//! (`# expect: {"ok": true, "warnings": []}`), environment variables (`# env: {"TAG": "1"}`), and
//! additional files from the same directory to merge (`# more: ["b.part"]`). Keys missing from the
//! expectation are not compared.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use futures::executor::block_on;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use swarm_api::{ConfigSpec, Mount, NetworkSpec, PortConfig, SecretSpec, ServiceSpec, name};
use swarm_compose::{HostFiles, LoadOptions, Source, Stack};
use swarm_control::Control;
use swarm_rpc::configs_server::Configs as _;
use swarm_rpc::networks_server::Networks as _;
use swarm_rpc::secrets_server::Secrets as _;
use swarm_rpc::{CreateConfigRequest, CreateNetworkRequest, CreateSecretRequest};
use tonic::{Request, Status};

use crate::case::{Case, CaseResult};
use crate::spec::{annotations_named, create_service, new_control};

/// Stack name used for all files.
const STACK_NAME: &str = "stack";

/// Returns `path` if it is a stack file, or the stack files in it if it is a directory.
pub fn files(path: &Path) -> std::io::Result<Vec<PathBuf>> {
    let is_stack = |path: &PathBuf| path.extension().is_some_and(|e| e == "yaml" || e == "yml");
    if !path.is_dir() {
        return Ok(Some(path.to_owned()).filter(is_stack).into_iter().collect());
    }
    let entries = std::fs::read_dir(path)?.map(|entry| entry.map(|entry| entry.path()));
    let mut files: Vec<PathBuf> = entries.collect::<Result<_, _>>()?;
    files.retain(is_stack);
    files.sort();
    Ok(files)
}

/// Result of checking one stack file.
pub struct Outcome {
    /// `FILE: deployable` or `FILE: rejected: …`.
    pub summary: String,
    /// Comparison with the expectation, or `None` if the file declares none.
    pub verdict: Option<Result<(), String>>,
}

/// Loads the file and submits it to the control API. Fails if the file is unreadable or has an
/// invalid directive.
pub fn check(path: &Path) -> Result<Outcome, String> {
    let text = std::fs::read_to_string(path).map_err(|error| error.to_string())?;
    let variables: BTreeMap<String, String> = directive(&text, "env: ")?.unwrap_or_default();
    let extra_files: Vec<String> = directive(&text, "more: ")?.unwrap_or_default();

    let mut files = vec![Source::File(path.to_owned())];
    files.extend(extra_files.iter().map(|name| Source::File(path.with_file_name(name))));
    let name = Some(STACK_NAME.to_owned());
    let options = LoadOptions { name, files, variables, ..LoadOptions::new(HostFiles) };

    let id = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let (summary, result) = match load_and_deploy(&options) {
        Ok(stack) => (format!("{id}: deployable"), CaseResult::Value(stack_to_json(&stack))),
        Err(reason) => {
            let line = format!("{id}: rejected: {}", reason.replace('\n', "; "));
            (line, CaseResult::rejected(reason))
        }
    };

    let verdict = directive(&text, "expect: ")?.and_then(|expect| {
        let case = Case { id, op: "stack".into(), input: Value::Null, expect };
        case.check(result)
    });
    Ok(Outcome { summary, verdict })
}

/// Parses the JSON after `key` in the leading comments of a file, if there is such a line.
fn directive<T: DeserializeOwned>(text: &str, key: &str) -> Result<Option<T>, String> {
    let text = text.trim_start_matches('\u{feff}');
    let mut comments = text.lines().map_while(|line| line.strip_prefix("# "));
    let Some(json) = comments.find_map(|line| line.strip_prefix(key)) else { return Ok(None) };

    let value: Value = serde_json::from_str(json).map_err(|error| format!("{key}{error}"))?;
    serde_json::from_value(value).map(Some).map_err(|error| error.to_string())
}

/// Returns the stack, or the reason why the loader or the control API rejected it.
fn load_and_deploy(options: &LoadOptions) -> Result<Stack, String> {
    let stack = swarm_compose::load(options).map_err(|errors| errors.to_string())?;
    deploy(&stack).map_err(|status| status.message().to_owned())?;
    Ok(stack)
}

/// Creates the stack's objects, including external ones, in a new cluster through
/// `manager::control`.
fn deploy(stack: &Stack) -> Result<(), Status> {
    let control = new_control().ok_or_else(|| Status::internal("failed to create cluster"))?;
    for network in &stack.networks {
        if !name::is_predefined_network(&network.name) {
            create_network(&control, network.spec.clone())?;
        }
    }

    for secret in &stack.secrets {
        let mut spec = secret.spec.clone();
        if secret.external {
            spec = SecretSpec {
                annotations: annotations_named(&secret.name),
                data: b"x".into(),
                ..spec
            };
        }
        let request = CreateSecretRequest { spec: Some(spec) };
        block_on(control.create_secret(Request::new(request)))?;
    }

    for config in &stack.configs {
        let mut spec = config.spec.clone();
        if config.external {
            spec = ConfigSpec {
                annotations: annotations_named(&config.name),
                data: b"x".into(),
                ..spec
            };
        }
        let request = CreateConfigRequest { spec: Some(spec) };
        block_on(control.create_config(Request::new(request)))?;
    }

    for service in &stack.services {
        create_service(&control, service.spec.clone())?;
    }
    Ok(())
}

fn create_network(control: &Control, mut spec: NetworkSpec) -> Result<(), Status> {
    if spec.driver.is_empty() {
        spec.driver = "overlay".into();
    }
    let request = CreateNetworkRequest { spec: Some(spec) };
    block_on(control.create_network(Request::new(request))).map(drop)
}

/// Serializes the stack fields that expectations can refer to.
fn stack_to_json(stack: &Stack) -> Value {
    let services = stack.services.iter().map(|s| (s.key.clone(), service_to_json(&s.spec)));
    let networks = stack.networks.iter().map(|n| {
        (
            n.key.clone(),
            json!({"name": n.name, "external": n.external, "options": n.spec.driver_opts}),
        )
    });
    let configs = stack.configs.iter().map(|c| {
        let data = String::from_utf8_lossy(&c.spec.data);
        (c.key.clone(), json!({"data": data, "template_driver": c.spec.template_driver}))
    });
    json!({
        "ok": true,
        "warnings": stack.warnings,
        "services": services.collect::<serde_json::Map<_, _>>(),
        "networks": networks.collect::<serde_json::Map<_, _>>(),
        "configs": configs.collect::<serde_json::Map<_, _>>(),
    })
}

fn service_to_json(spec: &ServiceSpec) -> Value {
    let labels = spec.annotations.clone().unwrap_or_default().labels;
    let task = spec.task.clone().unwrap_or_default();
    let container = task.container.unwrap_or_default();
    let placement = task.placement.unwrap_or_default();
    let env = container.env.iter().map(|entry| entry.split_once('=').unwrap_or((entry, "")));
    let env: BTreeMap<&str, &str> = env.collect();
    let ports = spec.endpoint.as_ref().map(|endpoint| endpoint.ports.as_slice());
    let ports: Vec<String> = ports.unwrap_or_default().iter().map(format_port).collect();
    json!({
        "image": container.image,
        "entrypoint": container.command,
        "command": container.args,
        "env": env,
        "hostname": container.hostname,
        "hosts": container.hosts,
        "labels": labels,
        "container_labels": container.labels,
        "mounts": container.mounts.iter().map(mount_to_json).collect::<Vec<_>>(),
        "networks": task.networks.iter().map(|n| n.target.clone()).collect::<Vec<_>>(),
        "ports": ports,
        "spread": placement.preferences.iter().map(|p| p.spread.clone()).collect::<Vec<_>>(),
        "log_options": task.log_driver.map(|driver| driver.options),
        "waits_for": spec.depends_on.iter().map(|d| d.service.clone()).collect::<Vec<_>>(),
    })
}

/// Formats a port, for example `ingress 8080:80/tcp`.
fn format_port(port: &PortConfig) -> String {
    let protocol = swarm_api::network::port::protocol_name(port.protocol());
    let mode = swarm_api::network::port::mode_name(port);
    format!("{mode} {}:{}/{protocol}", port.published, port.target)
}

fn mount_to_json(mount: &Mount) -> Value {
    let kind = mount.r#type().as_str();
    json!({
        "type": kind,
        "source": mount.source,
        "target": mount.target,
        "read_only": mount.read_only,
        "volume_options": mount.volume_driver_opts,
        "size": mount.tmpfs_size_bytes,
        "tmpfs_options": mount.tmpfs_options,
    })
}
