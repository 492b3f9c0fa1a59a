//! Converts a template in Dokploy's format, a *blueprint*, to one ordinary Compose file. See
//! `docs/design/stacks.md`. The conversion is pure, and runs in `swarmd-stack`.
//!
//! The result names no local file and no object of another stack. Its only variables are generated
//! values, whose prefix keeps a template from choosing a variable of the user's shell.
//!
//! ```text
//! template.toml ─definition─▶ variables ─▶ environment ─┐
//! docker-compose.yml ───────────────────────────────────┴▶ isolate, mounts, routes ─▶ document
//! ```
#![forbid(unsafe_code)]

mod blueprint;
mod definition;
mod document;
mod environment;
mod error;
mod generated;
mod isolate;
mod mounts;
mod routes;
#[cfg(test)]
mod tests;
mod tree;
mod variables;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use blueprint::{Blueprint, COMPOSE_FILE, DEFINITION_FILE, METADATA_FILE, Metadata};
use definition::Definition;
use environment::Environment;
pub use error::RenderError;
use mounts::Files;
use variables::Variables;

/// The choices of the user. Does not implement `Debug`, because variables can be secrets.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Settings {
    /// Stack name.
    pub stack: String,
    /// The canonical hostname of the application.
    pub host: Option<String>,
    /// Replacements for the template's variables and for the entries of its environment.
    pub variables: BTreeMap<String, String>,
    /// The current time in seconds since the Unix epoch.
    pub unix_seconds: i64,
}

/// A converted template. Does not implement `Debug`, because the file has the user's variables.
#[derive(Clone, Serialize, Deserialize)]
pub struct Rendered {
    /// The Compose file.
    pub compose: String,
    /// The hostnames of the routes. The user has chosen each of them, or its parent.
    pub hosts: Vec<String>,
    /// Names of the variables whose values the deployment generates.
    pub generated: Vec<String>,
    /// The differences from Dokploy that the application may notice, one line each.
    pub notes: Vec<String>,
}

type Notes = BTreeSet<String>;

/// Converts a template. The caller must still load the result, and check its host access.
pub fn render(blueprint: &Blueprint, settings: &Settings) -> Result<Rendered, RenderError> {
    let definition = Definition::parse(&blueprint.definition)?;
    let mut variables = Variables::new(&definition, settings);
    let environment = Environment::new(&definition, settings, &mut variables)?;
    let files = Files::new(&definition, &mut variables)?;
    let routes = routes::resolve(&definition, settings, &mut variables)?;

    let mut notes = Notes::new();
    if settings.host.is_some() && routes.is_empty() {
        notes.insert("the template has no route: add x-http to serve the hostname".to_owned());
    }

    let mut root = isolate::parse(&blueprint.compose)?;
    isolate::select_profiles(&mut root, &environment);
    environment.interpolate(&mut root)?;
    for (name, service) in tree::objects_mut(&mut root, "services") {
        environment.inline(name, service, &files)?;
        isolate::service(name, service, &environment, &mut notes)?;
    }

    let mut generated = variables.into_generated();
    isolate::objects(&mut root, &environment, &files, &mut generated)?;
    mounts::convert(&mut root, &files, &mut notes)?;
    let hosts = routes::apply(&mut root, &routes)?;

    let declarations = generated.finish(&mut root);
    let names = declarations.keys().cloned().collect();
    if !declarations.is_empty() {
        root.insert("x-variables".to_owned(), Value::Object(declarations));
    }

    let notes = notes.into_iter().collect();
    Ok(Rendered { compose: document::write(root), hosts, generated: names, notes })
}
