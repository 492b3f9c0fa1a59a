//! Translates placement constraints, and checks the nodes on which a stack runs.

use std::collections::BTreeSet;

use swarm_api::service::constraint::{Constraint, Operator};
use swarm_api::{MigratedVolume, TaskState};

use super::finding::Findings;
use super::service::Candidate;
use super::{Context, Draft};
use crate::snapshot::SourceNode;

const NODE_ID: &str = "node.id";
const NODE_HOSTNAME: &str = "node.hostname";
const ADD_HOST: &str = "start swarmd and Docker there, or add the host with 'swarmctl node add'";

/// Makes the constraints select the same hosts in this cluster.
pub fn rewrite_constraints(
    context: Context<'_>,
    service: &mut Candidate<'_>,
    findings: &mut Findings,
) {
    let object = &service.object;
    let Some(task) = &mut service.spec.task else { return };
    let reservations = task.resources.as_ref().and_then(|spec| spec.reservations.as_ref());
    for resource in reservations.iter().flat_map(|reservations| &reservations.generic) {
        let message = format!("reserves {}, which Docker's daemon advertises", resource.kind);
        findings.difference(object, message, "configure the same generic resources for swarmd");
    }

    let Some(placement) = &mut task.placement else { return };
    let mut keys: Vec<String> =
        placement.preferences.iter().map(|preference| preference.spread.clone()).collect();
    for text in &mut placement.constraints {
        let constraint = match Constraint::parse(text) {
            Ok(constraint) => constraint,
            Err(error) => {
                findings.blocker(object, error, "change the constraint on Docker");
                continue;
            }
        };

        match translate(context, &constraint) {
            Ok(Some(translated)) if translated != constraint => *text = translated.to_string(),
            Ok(_) => {}
            Err((reason, remedy)) => {
                findings.blocker(object, format!("constraint {text}: {reason}"), remedy);
            }
        }
        keys.push(constraint.key);
    }

    for key in keys {
        if key.to_ascii_lowercase().starts_with("engine.labels.") {
            let message = format!("its placement uses {key}, but engine labels do not move");
            findings.difference(object, message, "configure the same engine labels for swarmd");
        } else if key.eq_ignore_ascii_case("node.role") {
            let message = "node.role refers to the roles in this cluster, not to those in Docker";
            findings.difference(object, message, "");
        }
    }
}

/// Returns the equivalent of a constraint that names a node, or `None` if it needs no change. An
/// error is a reason and a remedy.
fn translate(
    context: Context<'_>,
    constraint: &Constraint,
) -> Result<Option<Constraint>, (&'static str, &'static str)> {
    let is_id = constraint.key.eq_ignore_ascii_case(NODE_ID);
    if !is_id && !constraint.key.eq_ignore_ascii_case(NODE_HOSTNAME) {
        return Ok(None);
    }

    let mut translations = BTreeSet::new();
    for node in &context.snapshot.nodes {
        if !constraint.value.eq_ignore_ascii_case(if is_id { &node.id } else { &node.hostname }) {
            continue;
        }

        match context.target.host(&node.id) {
            Some(host) if is_id => translations.insert((NODE_ID, &host.node_id)),
            Some(host) => translations.insert((NODE_HOSTNAME, &host.hostname)),
            None if context.target.hosts.is_some() && constraint.operator == Operator::Equal => {
                return Err(("the host is not a responding node of this cluster", ADD_HOST));
            }
            // The host has no ID here yet.
            None => translations.insert((NODE_HOSTNAME, &node.hostname)),
        };
    }

    if translations.len() > 1 {
        return Err(("several Docker nodes have this hostname", "use a node label instead"));
    }
    Ok(translations.pop_first().map(|(key, value)| Constraint {
        key: key.to_owned(),
        operator: constraint.operator,
        value: value.clone(),
    }))
}

/// Constrains a service to the host of a Docker node, unless it names a node already. `data`
/// describes what it needs there.
pub fn pin(
    context: Context<'_>,
    service: &mut Candidate<'_>,
    docker_node_id: &str,
    data: &str,
    findings: &mut Findings,
) {
    let placement = service.spec.task.get_or_insert_default().placement.get_or_insert_default();
    if placement.constraints.iter().any(|text| selects_one_node(text)) {
        return;
    }

    let hostname = context.snapshot.hostname(docker_node_id);
    placement.constraints.push(match context.target.host(docker_node_id) {
        Some(host) => format!("{NODE_ID}=={}", host.node_id),
        None => format!("{NODE_HOSTNAME}=={hostname}"),
    });
    let message = format!("gets a constraint for node {hostname}, which has its {data}");
    findings.difference(&service.object, message, "");
}

fn selects_one_node(text: &str) -> bool {
    Constraint::parse(text).is_ok_and(|Constraint { key, operator, .. }| {
        operator == Operator::Equal
            && [NODE_ID, NODE_HOSTNAME].iter().any(|name| key.eq_ignore_ascii_case(name))
    })
}

/// Blocks a stack that depends on a node that the migration cannot reach.
pub fn check_nodes(context: Context<'_>, draft: &mut Draft<'_>, volumes: &[MigratedVolume]) {
    for node in &context.snapshot.nodes {
        let (state, remedy) = if !node.is_ready {
            ("is down", "start the node, or power it off and remove it with 'docker node rm'")
        } else if context.target.lacks_host(&node.id) {
            ("is not a responding node of this cluster", ADD_HOST)
        } else {
            continue;
        };

        if let Some(dependency) = dependency(node, &draft.services, volumes) {
            let object = format!("node {}", node.hostname);
            draft.findings.blocker(&object, format!("{state}, and {dependency}"), remedy);
        }
    }
}

/// Describes why a stack needs `node`.
fn dependency(
    node: &SourceNode,
    services: &[Candidate<'_>],
    volumes: &[MigratedVolume],
) -> Option<String> {
    if let Some(volume) = volumes.iter().find(|volume| volume.docker_node_id == node.id) {
        return Some(format!("has volume {}", volume.name));
    }

    for service in services {
        for task in service.tasks.iter().filter(|task| task.node_id == node.id) {
            if task.desired_state <= TaskState::Running {
                return Some(format!("has a task of {}", service.object));
            }

            // Docker replaces the tasks of a node that is down, without knowing that they stopped.
            let may_run = task.state <= TaskState::Running || task.state == TaskState::Orphaned;
            if service.is_writer && may_run {
                return Some(format!("a task of {} may still write there", service.object));
            }
        }
    }
    None
}
