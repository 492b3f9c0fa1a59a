//! Value parsing and formatting cases: sizes, durations, names, ports, mounts, images, tokens and
//! templates.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Map, Value, json};
use swarm_api::network::port::{self, protocol_name};
use swarm_api::text::{duration, size};
use swarm_api::{Mount, PortConfig, PublishMode, name};
use swarm_ca::JoinToken;
use swarm_reference::ImageRef;
use swarm_spec::mount;
use swarm_template::{Context, Expander};

use crate::case::{Case, CaseResult};

pub fn evaluate(case: &Case) -> CaseResult {
    let text = case.input_text();
    match case.op.as_str() {
        "duration.parse" => {
            CaseResult::from_parse_result(duration::parse_nanos(text), |ns| json!({ "ns": ns }))
        }
        "duration.format" => format_number(case, |ns| duration::format(Duration::from_nanos(ns))),
        "size.parse_ram" => {
            CaseResult::from_parse_result(size::parse_ram(text), |bytes| json!({"bytes": bytes}))
        }
        "size.format_binary" => format_number(case, size::format_binary),
        "size.format_decimal" => format_number(case, size::format_decimal),
        "name.service_valid" => CaseResult::Value(json!(name::validate_service(text).is_ok())),
        "name.secret_config_valid" => {
            CaseResult::Value(json!(name::validate_secret_or_config(text).is_ok()))
        }
        "image.normalize" => CaseResult::from_parse_result(ImageRef::parse(text), image_to_json),
        "join_token.parse" => {
            CaseResult::from_parse_result(text.parse::<JoinToken>(), token_to_json)
        }
        "port.parse_short" => {
            CaseResult::from_parse_result(port::parse_short(text), |ports| ports_to_json(&ports))
        }
        "port.parse_long" => {
            CaseResult::from_parse_result(port::parse_long(text), |port| ports_to_json(&[port]))
        }
        "mount.parse_csv" => CaseResult::from_parse_result(
            mount::parse_csv(text),
            |m| json!({"mount": mount_to_json(&m)}),
        ),
        "template.expand" => expand_template(case),
        _ => CaseResult::Unsupported,
    }
}

fn format_number(case: &Case, format: impl Fn(u64) -> String) -> CaseResult {
    case.input
        .as_u64()
        .map_or(CaseResult::Unsupported, |number| CaseResult::Value(json!(format(number))))
}

fn image_to_json(image: ImageRef) -> Value {
    json!({
        "domain": image.registry,
        "path": image.repository,
        "tag": image.tag,
        "digest": image.digest,
        "familiar": image.familiar(),
    })
}

fn token_to_json(token: JoinToken) -> Value {
    let text = token.to_string();
    json!({"digest": token.root_digest(), "secret": text.rsplit('-').next()})
}

fn ports_to_json(ports: &[PortConfig]) -> Value {
    json!({"ports": ports.iter().map(port_to_json).collect::<Vec<_>>()})
}

fn port_to_json(port: &PortConfig) -> Value {
    let mode = match port.mode() {
        PublishMode::Ingress => "ingress",
        PublishMode::Host => "host",
    };
    let protocol = protocol_name(port.protocol());
    json!({"target": port.target, "published": port.published, "protocol": protocol, "mode": mode})
}

/// Serializes a mount, omitting unset fields.
fn mount_to_json(mount: &Mount) -> Value {
    let kind = mount.r#type().as_str();
    let fields = [
        ("source", json!(mount.source)),
        ("read_only", json!(mount.read_only)),
        ("propagation", json!(mount.bind_propagation)),
        ("nonrecursive", json!(mount.bind_nonrecursive)),
        ("nocopy", json!(mount.volume_nocopy)),
        ("labels", json!(mount.volume_labels)),
        ("driver", json!(mount.volume_driver)),
        ("driver_opts", json!(mount.volume_driver_opts)),
        ("tmpfs_size", json!(mount.tmpfs_size_bytes)),
        ("tmpfs_mode", json!(mount.tmpfs_mode)),
    ];

    let mut keys = Map::new();
    for (key, value) in fields {
        let is_unset = match &value {
            Value::String(text) => text.is_empty(),
            Value::Object(map) => map.is_empty(),
            Value::Bool(set) => !set,
            other => other.as_i64() == Some(0),
        };
        if !is_unset {
            keys.insert(key.to_owned(), value);
        }
    }
    keys.insert("type".into(), json!(kind));
    keys.insert("target".into(), json!(mount.target));
    Value::Object(keys)
}

fn expand_template(case: &Case) -> CaseResult {
    let (Some(field), Some(text)) = (case.input_field("field"), case.input_field("template"))
    else {
        return CaseResult::Unsupported;
    };
    let context = parse_context(case.input.get("context").unwrap_or(&Value::Null));
    let expanded = match field {
        "Env" => Expander::new(&context).expand_env(text),
        _ => Expander::new(&context).expand_value(text),
    };
    match expanded {
        Ok(text) => CaseResult::Value(json!(text)),
        Err(error) => CaseResult::rejected(error),
    }
}

fn parse_context(input: &Value) -> Context {
    let field = |path: &str| match input.pointer(path) {
        Some(Value::String(text)) => text.clone(),
        Some(Value::Number(number)) => number.to_string(),
        _ => String::new(),
    };
    let labels: BTreeMap<String, String> = input
        .pointer("/service/labels")
        .and_then(|labels| serde_json::from_value(labels.clone()).ok())
        .unwrap_or_default();

    let service = field("/service/name");
    let task = field("/task/id");
    let slot = field("/task/slot");
    Context {
        service_id: field("/service/id"),
        service_labels: labels,
        task_name: format!("{service}.{slot}.{task}"),
        service_name: service,
        task_id: task,
        task_slot: slot,
        node_id: field("/node/id"),
        node_hostname: field("/node/hostname"),
        os: field("/node/platform/os"),
        architecture: field("/node/platform/architecture"),
    }
}
