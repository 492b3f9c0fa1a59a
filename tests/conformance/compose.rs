//! Compose cases: variable interpolation, short volume syntax and conversion of individual keys.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use swarm_compose::volume::{ShortVolume, parse_short};
use swarm_compose::{InterpolateError, effective_capabilities, interpolate, scoped_name};

use crate::case::{Case, CaseResult};

pub fn evaluate(case: &Case) -> CaseResult {
    match case.op.as_str() {
        "compose.interpolate" => run_interpolate(case).unwrap_or(CaseResult::Unsupported),
        "compose.convert" => convert(&case.input).unwrap_or(CaseResult::Unsupported),
        "volume.parse_short" => {
            CaseResult::from_parse_result(parse_short(case.input_text()), volume_to_json)
        }
        _ => CaseResult::Unsupported,
    }
}

fn run_interpolate(case: &Case) -> Option<CaseResult> {
    let env: BTreeMap<String, String> =
        serde_json::from_value(case.input.get("env")?.clone()).ok()?;
    Some(match interpolate(case.input_field("template")?, &env) {
        Ok(expanded) => CaseResult::Value(json!({"ok": true, "value": expanded.text})),
        Err(error) => {
            let kind = match &error {
                InterpolateError::InvalidTemplate(_) => "invalid-template",
                InterpolateError::RequiredMissing { .. } => "required-missing",
                InterpolateError::TooLong => "too-long",
            };
            CaseResult::rejected(error).with("kind", kind)
        }
    })
}

fn volume_to_json(volume: ShortVolume) -> Value {
    let kind = volume.kind.as_str();
    json!({"volume": {
        "type": kind,
        "source": volume.source,
        "target": volume.target,
        "read_only": volume.read_only,
        "nocopy": volume.nocopy,
        "propagation": volume.propagation,
    }})
}

/// Handles the few keys that have a dedicated conversion function. Complete files are covered by
/// the compose crate's tests.
fn convert(input: &Value) -> Option<CaseResult> {
    if let Some(network) = input.get("network").and_then(Value::as_str) {
        let explicit_name = input.pointer("/top/name").and_then(Value::as_str);
        let name = scoped_name(input.get("stack")?.as_str()?, network, explicit_name);
        return Some(CaseResult::Value(json!({ "network_name": name })));
    }

    let names = |key: &str| -> Vec<String> {
        let list = input.get(key).and_then(Value::as_array).into_iter().flatten();
        list.filter_map(Value::as_str).map(str::to_owned).collect()
    };
    let keys: Vec<&String> = input.as_object()?.keys().collect();
    if !keys.is_empty() && keys.iter().all(|key| matches!(key.as_str(), "cap_add" | "cap_drop")) {
        let (add, drop) = effective_capabilities(&names("cap_add"), &names("cap_drop"));
        return Some(CaseResult::Value(json!({"CapabilityAdd": add, "CapabilityDrop": drop})));
    }
    None
}
