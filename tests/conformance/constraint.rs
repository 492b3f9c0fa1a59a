//! Placement constraint cases.

use serde_json::{Value, json};
use swarm_api::service::constraint::{Constraint, Operator};
use swarm_api::{Node, NodeRole};

use crate::case::{Case, CaseResult};

pub fn evaluate(case: &Case) -> CaseResult {
    match case.op.as_str() {
        "constraint.parse" => {
            CaseResult::from_parse_result(Constraint::parse(case.input_text()), constraint_to_json)
        }
        "constraint.match" => match_values(case).unwrap_or(CaseResult::Unsupported),
        "constraint.node_check" => check_node(case).unwrap_or(CaseResult::Unsupported),
        _ => CaseResult::Unsupported,
    }
}

fn constraint_to_json(constraint: Constraint) -> Value {
    let operator = match constraint.operator {
        Operator::Equal => "==",
        Operator::NotEqual => "!=",
    };
    json!({"key": constraint.key, "op": operator, "value": constraint.value})
}

fn match_values(case: &Case) -> Option<CaseResult> {
    let constraint = match Constraint::parse(case.input_field("expr")?) {
        Ok(constraint) => constraint,
        Err(error) => return Some(CaseResult::rejected(error)),
    };
    let values: Vec<&str> =
        case.input.get("values")?.as_array()?.iter().filter_map(Value::as_str).collect();
    Some(CaseResult::Value(json!(constraint.matches_any(&values))))
}

fn check_node(case: &Case) -> Option<CaseResult> {
    let node = parse_node(case.input.get("node")?);
    let texts = case.input.get("constraints")?.as_array()?;
    let is_satisfied = |text: &Value| {
        let constraint = Constraint::parse(text.as_str().unwrap_or_default());
        constraint.is_ok_and(|constraint| constraint.matches(&node))
    };
    Some(CaseResult::Value(json!(texts.iter().all(is_satisfied))))
}

fn parse_node(input: &Value) -> Node {
    let text = |key: &str| input.get(key).and_then(Value::as_str).unwrap_or_default().to_owned();
    let labels = |key: &str| {
        let labels = input.get(key).cloned();
        labels.and_then(|labels| serde_json::from_value(labels).ok()).unwrap_or_default()
    };

    let mut node = Node { id: text("id"), ..Node::default() };
    let role = if text("role") == "manager" { NodeRole::Manager } else { NodeRole::Worker };
    node.set_role(role);
    node.status.get_or_insert_default().addr = text("addr");

    let spec = node.spec.get_or_insert_default();
    spec.annotations.get_or_insert_default().labels = labels("labels");

    let description = node.description.get_or_insert_default();
    description.hostname = text("hostname");
    description.engine.get_or_insert_default().labels = labels("engine_labels");
    let platform = description.platform.get_or_insert_default();
    platform.os = text("os");
    platform.architecture = text("arch");
    node
}
