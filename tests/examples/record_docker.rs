//! Records an engine's responses to the requests in `tests/docker-engine/scenario.jsonl`. The
//! engine must be the only manager of a new swarm and have the image `busybox:latest`.
//!
//! `cargo run --package swarm-tests --example record_docker -- /var/run/docker.sock >
//! tests/docker-engine/recorded.jsonl`

use std::path::Path;

use serde_json::json;
use support::docker::{Docker, scenario, shape};

const SCENARIO: &str = include_str!("../docker-engine/scenario.jsonl");

fn main() {
    let Some(socket) = std::env::args().nth(1) else {
        eprintln!("usage: record_docker SOCKET");
        std::process::exit(2);
    };
    for (request, response) in scenario::run(&Docker::new(Path::new(&socket)), SCENARIO) {
        let shape = shape::shape(&response.body);
        println!("{}", json!({"get": request, "status": response.status, "shape": shape}));
    }
}
