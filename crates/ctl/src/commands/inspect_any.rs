//! `swarmctl inspect`: looks up an object of any type by name or ID, like `docker inspect`.

use anyhow::Result;
use clap::Args;
use clap::builder::PossibleValuesParser;
use hyper::StatusCode;
use serde_json::Value;
use swarm_client::engine::{Engine, EngineError, api_path};

use crate::batch;
use crate::client::Client;
use crate::commands::container::NodeFlag;
use crate::error::has_status;
use crate::view::inspect::{FormatFlags, print};

/// Object types in lookup order, with their Engine API collection paths.
const OBJECT_TYPES: [(&str, &str); 9] = [
    (CONTAINER, "containers"),
    ("image", "images"),
    ("network", "networks"),
    ("volume", "volumes"),
    ("service", "services"),
    ("task", "tasks"),
    ("node", "nodes"),
    ("secret", "secrets"),
    ("config", "configs"),
];
const CONTAINER: &str = "container";
/// Collections with an inspect endpoint that has a `/json` suffix.
const JSON_SUFFIX_COLLECTIONS: [&str; 2] = ["containers", "images"];

fn object_type_parser() -> PossibleValuesParser {
    PossibleValuesParser::new(OBJECT_TYPES.map(|(kind, _)| kind))
}

#[derive(Args, Debug)]
pub struct InspectFlags {
    /// Restrict the lookup to one object type
    #[arg(long = "type", value_name = "TYPE", value_parser = object_type_parser())]
    kind: Option<String>,
    #[command(flatten)]
    format: FormatFlags,
    /// Names or IDs of containers, tasks, images, services, nodes or other objects
    #[arg(value_name = "OBJECT", required = true)]
    objects: Vec<String>,
}

impl InspectFlags {
    /// Prints low-level information on each object.
    pub async fn run(self, client: &Client) -> Result<()> {
        let (objects, errors) =
            batch::find_all(&self.objects, async |name| self.find(client, name).await).await;
        print(&objects, errors, &self.format)
    }

    fn accepts_type(&self, kind: &str) -> bool {
        self.kind.as_deref().is_none_or(|expected| expected == kind)
    }

    async fn find(&self, client: &Client, name: &str) -> Result<Value> {
        let engine = Engine::new(client, None);
        for (kind, collection) in OBJECT_TYPES {
            if !self.accepts_type(kind) {
                continue;
            }

            let mut segments = vec![collection, name];
            if JSON_SUFFIX_COLLECTIONS.contains(&collection) {
                segments.push("json");
            }

            match engine.get(api_path(&segments, &[])).await.map_err(Into::into) {
                Err(error) if is_absent(&error) => {}
                // The name is not valid for this type, but may be valid for another.
                Err(error)
                    if self.kind.is_none() && has_status(&error, StatusCode::BAD_REQUEST) => {}
                result => return result,
            }
        }

        // The container may be on another node.
        if self.accepts_type(CONTAINER) {
            match NodeFlag::default().find_container(client, name).await {
                Err(error) if is_absent(&error) => {}
                container => return Ok(container?.inspect.into_json()),
            }
        }

        let kind = self.kind.as_deref().unwrap_or("object");
        Err(EngineError::not_found(format!("no such {kind}: {name}")).into())
    }
}

/// Returns whether the object does not exist, or cannot be looked up because this node is not a
/// manager.
fn is_absent(error: &anyhow::Error) -> bool {
    [StatusCode::NOT_FOUND, StatusCode::SERVICE_UNAVAILABLE]
        .into_iter()
        .any(|status| has_status(error, status))
}
