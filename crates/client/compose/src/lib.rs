//! Converts YAML files in the Compose specification format to the specs of a stack.
//!
//! This is the only crate that handles YAML. Apart from using the caller's [`FileAccess`] and drawing
//! random values, it performs no I/O and does not contact the cluster: the caller sends the result
//! to the managers. Every key in the specification is either supported or rejected with its name,
//! file and line; see the table in `docs/compose.md`.
//!
//! ```text
//! text ─yaml─▶ documents ─variables─▶ interpolated ─normalize─▶ long syntax ─include, extends, merge─▶ merged tree
//!
//! merged tree ─profiles─▶ enabled services ─check─▶ valid keys ─convert─▶ Stack
//!                                                              └─render─▶ YAML
//! ```
#![forbid(unsafe_code)]

mod access;
mod check;
mod convert;
mod diagnostic;
mod discovery;
mod files;
mod generated;
mod inputs;
mod loader;
mod merge;
mod node;
mod normalize;
mod options;
mod path;
mod profiles;
mod project;
mod render;
mod resolve_paths;
mod schema;
mod stack;
mod variables;
mod view;
mod yaml;

pub mod dotenv;
pub mod env_file;
pub mod interpolate;
pub mod settings;
pub mod volume;

#[cfg(target_os = "linux")]
pub use access::ConfinedDirectory;
pub use access::{FileAccess, HostCommands, HostFiles, MemoryFiles, PartialFiles};
pub use convert::{effective_capabilities, scoped_name};
pub use diagnostic::{ComposeErrors, Diagnostic, Position};
pub use interpolate::{InterpolateError, Interpolated, interpolate};
pub use options::LoadOptions;
pub use project::stack_name;
pub use schema::{Key, Status, keys, support_matrix};
pub use stack::{
    IMAGE_LABEL, NAMESPACE_LABEL, Source, Stack, StackBuild, StackConfig, StackNetwork,
    StackSecret, StackService,
};

use diagnostic::Report;
use node::{Entry, Node};
use project::{Project, Purpose};

/// Reads and merges the Compose files that `options` select, and converts them to the specs of a
/// stack.
pub fn load(options: &LoadOptions) -> Result<Stack, ComposeErrors> {
    let mut report = Report::new(options.already_deployed);
    let Project { root, context, name, sources, profiles, generated } =
        Project::read(options, Purpose::Deploy, &mut report)?;
    if options.access.is_partial() {
        report.require_variables(&options.fallback.unset_variables)?;
    }

    let disabled = &profiles.disabled_services;
    let converted = convert::convert(&root, &name?, disabled, &context, &mut report);
    if converted.services.is_empty() && report.errors.is_empty() {
        report.errors.push(Diagnostic::global(match profiles.defined.as_slice() {
            [] => "compose file does not define any services".to_owned(),
            names => format!("no service is enabled: select a profile: {}", names.join(", ")),
        }));
    }

    let mut references = std::mem::take(&mut report.references);
    references.remove(project::NAME_VARIABLE);
    references.extend(generated.names().cloned());
    let mut inputs = context.recorder.finish(&context.env, references);
    inputs.generated_variables = generated.stored_names();

    let warning_causes = report.warning_causes();
    let (stack, warnings) = report.finish(converted)?;
    Ok(Stack { warnings, warning_causes, sources, profiles: profiles.enabled, inputs, ..stack })
}

/// Output of `stack config`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rendered {
    /// The YAML document.
    pub text: String,
    /// The same document as JSON.
    pub json: serde_json::Value,
    /// Keys of the enabled services, sorted.
    pub services: Vec<String>,
    /// The profiles of all services, including the disabled ones, sorted.
    pub profiles: Vec<String>,
    /// Warnings for the user, one line each.
    pub warnings: Vec<String>,
}

/// Parses the only document of the file `name`, and expands its aliases. A scalar is a string unless
/// JSON has the same spelling for it.
pub fn from_yaml(name: &str, text: &str) -> Result<serde_json::Value, Diagnostic> {
    match yaml::parse_documents(&name.into(), text)?.as_slice() {
        [document] => Ok(render::to_json(document)),
        _ => Err(Diagnostic::global(format!("{name}: expected one YAML document"))),
    }
}

/// Serializes a JSON value as a YAML document.
pub fn to_yaml(value: &serde_json::Value) -> String {
    render::render(&render::from_json(value))
}

/// Reads and merges the Compose files that `options` select, and renders them as one canonical
/// document, for `stack config`.
///
/// If `interpolate` is false, variables and any short syntax containing them are left unchanged.
/// Generated variables always remain placeholders, because only the cluster has their values.
/// Secrets, configs and the env files of services are not read. The output can be deployed from any
/// directory: paths are absolute and remaining dollar signs are escaped.
pub fn render(options: &LoadOptions, interpolate: bool) -> Result<Rendered, ComposeErrors> {
    let mut report = Report::new(options.already_deployed);
    let Project { mut root, context, name, profiles, generated, .. } =
        Project::read(options, Purpose::Render { interpolate }, &mut report)?;

    if interpolate {
        convert::check_extensions(&root, name.as_deref().unwrap_or("stack"), &context, &mut report);
    }

    let mut available = generated.markers();
    available.extend(options.variables.clone());
    resolve_paths::warn_dotenv_only(&root, &context, &available, &mut report);
    resolve_paths::resolve(&mut root, &context, interpolate);
    let (mut root, warnings) = report.finish(root)?;

    if interpolate {
        // The output is interpolated again when it is deployed.
        variables::escape_dollar_signs(&mut root, "");
        generated.restore(&mut root);
        root.remove("name");
    }
    if let Ok(name) = name
        && root.get("name").is_none()
    {
        root.push(Entry::new("name", Node::quoted(name, &root.position)));
    }

    let mut services: Vec<_> =
        root.children_mut("services").iter().map(|service| service.key.clone()).collect();
    services.sort();

    Ok(Rendered {
        text: render::render(&root),
        json: render::to_json(&root),
        services,
        profiles: profiles.defined,
        warnings,
    })
}

#[cfg(test)]
mod tests;
