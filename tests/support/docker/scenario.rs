//! Runs a scripted scenario that creates a small swarm through the API and then queries it.
//! `{NAME}` in a step expands to the ID of the object created by the step with that name, or to an
//! ID recorded by `wait_and_record_ids`.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use super::{ApiResponse, Docker};
use crate::wait::eventually;

/// One line of the scenario file.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Step {
    /// Creates an object and records its ID under the step name.
    Post { id: String, post: String, body: Value },
    /// Updates a service and waits for the update to complete.
    Update { update: String, body: Value },
    /// Sends a request and records the response.
    Get { get: String },
}

/// Object IDs by placeholder name.
#[derive(Debug, Default)]
struct Placeholders(BTreeMap<String, String>);

impl Placeholders {
    fn expand(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for (name, id) in &self.0 {
            text = text.replace(&format!("{{{name}}}"), id);
        }
        text
    }

    fn expand_json(&self, body: &Value) -> Value {
        serde_json::from_str(&self.expand(&body.to_string()))
            .expect("IDs should not need JSON escaping")
    }
}

/// Runs all steps and returns the path and response of each GET request.
pub fn run(docker: &Docker, steps: &str) -> Vec<(String, ApiResponse)> {
    let mut placeholders = Placeholders::default();
    let mut responses = Vec::new();

    for line in steps.lines() {
        match serde_json::from_str(line).expect("invalid scenario step") {
            Step::Post { id, post, body } => {
                let response =
                    docker.post(&post, &placeholders.expand_json(&body)).expect("request failed");
                assert_eq!(response.status, 201, "{post}: {}", response.body);

                // Docker returns `ID` for swarm objects, `Id` for networks and containers, and only
                // a name for volumes.
                let object_id = ["ID", "Id", "Name"]
                    .into_iter()
                    .find_map(|key| response.body[key].as_str())
                    .expect("response should contain an ID");
                placeholders.0.insert(id, object_id.to_owned());
            }
            Step::Update { update, body } => {
                self::update(docker, &update, &placeholders.expand_json(&body))
            }
            Step::Get { get } => {
                // The swarm must have converged before the first query.
                if responses.is_empty() {
                    wait_and_record_ids(docker, &mut placeholders);
                }
                let response = docker.get(&placeholders.expand(&get)).expect("request failed");
                responses.push((get, response));
            }
        }
    }
    responses
}

fn update(docker: &Docker, service: &str, body: &Value) {
    // Docker rejects an update that does not name the current version of the service.
    let version = docker.get(service).expect("request failed").body["Version"]["Index"].clone();
    let response = docker.post(&format!("{service}/update?version={version}"), body);
    assert_eq!(response.expect("request failed").status, 200, "{service}");

    eventually("service update completes", || {
        let body = docker.get(service)?.body;
        match body["UpdateStatus"]["State"].as_str() {
            Some("completed") => Ok(()),
            _ => Err(body.to_string()),
        }
    });
}

/// Waits for the services to converge and records the IDs of the resulting tasks, node and
/// containers.
fn wait_and_record_ids(docker: &Docker, placeholders: &mut Placeholders) {
    let web = wait_for_tasks(docker, "web", "running", 2);
    let plain = wait_for_tasks(docker, "plain", "running", 1);
    wait_for_tasks(docker, "agent", "running", 1);
    wait_for_tasks(docker, "job", "complete", 1);

    let container_id_path = "/Status/ContainerStatus/ContainerID";
    for (name, task, path) in [
        ("task", &web, "/ID"),
        ("node", &web, "/NodeID"),
        ("container", &web, container_id_path),
        ("plain_container", &plain, container_id_path),
    ] {
        let id = task.pointer(path).and_then(Value::as_str).unwrap_or_default();
        placeholders.0.insert(name.to_owned(), id.to_owned());
    }
}

/// Waits until `count` tasks of the service are in `state` and returns the first.
fn wait_for_tasks(docker: &Docker, service: &str, state: &str, count: usize) -> Value {
    let filters = json!({ "service": [service] });
    eventually(&format!("{count} tasks of {service} are {state}"), || {
        let tasks = docker.get(&format!("/tasks?filters={filters}"))?.body;
        let all = tasks.as_array().map_or(&[][..], Vec::as_slice);
        let mut matching = all.iter().filter(|task| task["Status"]["State"] == state);
        if matching.clone().count() >= count {
            matching.next().cloned().ok_or_else(String::new)
        } else {
            Err(tasks.to_string())
        }
    })
}
