//! Converts YAML files in the Compose specification format to the specs of a stack.
//!
//! This is the only crate that handles YAML. Apart from reading the files that a Compose file references (secrets,
//! configs, env files), it performs no I/O and does not contact the cluster: the caller sends the result to the
//! managers. Every key in the specification is either supported or rejected with its name, file and line; see the table
//! in `docs/compose.md`.
//!
//! ```text
//! text ─yaml─▶ tree ─variables─▶ interpolated ─check─▶ valid keys ─normalize─▶ long syntax
//!
//! long syntax ─merge─▶ merged tree ─convert─▶ Stack
//!                                  └─render─▶ YAML
//! ```
#![forbid(unsafe_code)]

mod check;
mod convert;
mod diagnostic;
mod dotenv;
mod files;
mod merge;
mod node;
mod normalize;
mod render;
mod resolve_paths;
mod schema;
mod stack;
mod variables;
mod view;
mod yaml;

pub mod env_file;
pub mod interpolate;
pub mod volume;

use std::collections::BTreeMap;

use swarm_api::ComposeFile;

pub use convert::{effective_capabilities, scoped_name};
pub use diagnostic::{ComposeErrors, Diagnostic, Position};
pub use interpolate::{InterpolateError, Interpolated, interpolate};
pub use schema::{Key, Status, keys, support_matrix};
pub use stack::{
    IMAGE_LABEL, NAMESPACE_LABEL, Source, Stack, StackBuild, StackConfig, StackNetwork,
    StackSecret, StackService,
};

use diagnostic::Report;
use files::LoadContext;
use node::{Node, Value};
use normalize::Normalizer;

/// Reads, merges and converts `sources` into the specs of the stack named `stack`.
///
/// `env` is the process environment. It takes precedence over the `.env` file in the directory of the first source.
pub fn load(
    sources: &[Source],
    env: &BTreeMap<String, String>,
    stack: &str,
) -> Result<Stack, ComposeErrors> {
    let mut report = Report::default();
    let context = LoadContext::new(sources, env, &mut report)?;
    load_with_context(sources, &context, stack, report)
}

/// Like [`load`], for untrusted sources. No variable is set, no `.env` file is read, and a reference to a local file is an error.
pub fn load_isolated(sources: &[Source], stack: &str) -> Result<Stack, ComposeErrors> {
    load_with_context(sources, &LoadContext::isolated(), stack, Report::default())
}

fn load_with_context(
    sources: &[Source],
    context: &LoadContext,
    stack: &str,
    mut report: Report,
) -> Result<Stack, ComposeErrors> {
    if let Err(error) = swarm_api::name::validate_service(stack) {
        return Err(global_error(format!("invalid stack name: {error}")).into());
    }
    let (root, sources) = read_merged(sources, context, true, &mut report)?;
    let converted = convert::convert(&root, stack, context, &mut report);
    if converted.services.is_empty() && report.errors.is_empty() {
        report.errors.push(global_error("compose file does not define any services".into()));
    }
    let (stack, warnings) = report.finish(converted)?;
    Ok(Stack { warnings, sources, ..stack })
}

/// Output of `stack config`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rendered {
    /// The YAML document.
    pub text: String,
    /// Warnings for the user, one line each.
    pub warnings: Vec<String>,
}

/// Serializes a JSON value as a YAML document.
pub fn to_yaml(value: &serde_json::Value) -> String {
    render::render(&render::from_json(value))
}

/// Reads and merges `sources` and renders them as one canonical YAML document, for `stack config`.
///
/// If `interpolate` is false, variables and any short syntax containing them are left unchanged. Referenced files are
/// not read. The output can be deployed from any directory: paths are absolute and remaining dollar signs are escaped.
pub fn render(
    sources: &[Source],
    env: &BTreeMap<String, String>,
    interpolate: bool,
) -> Result<Rendered, ComposeErrors> {
    let mut report = Report::default();
    let context = LoadContext::new(sources, env, &mut report)?;
    let (mut root, _) = read_merged(sources, &context, interpolate, &mut report)?;
    resolve_paths::warn_dotenv_only(&root, &context, env, &mut report);
    resolve_paths::resolve(&mut root, &context, interpolate);
    let (mut root, warnings) = report.finish(root)?;
    if interpolate {
        variables::escape_dollar_signs(&mut root, "");
    }
    Ok(Rendered { text: render::render(&root), warnings })
}

/// Parses, normalizes and merges all sources into one tree, which is returned with the text of each source. Fails early if a
/// file cannot be read; other errors are recorded in `report`.
fn read_merged(
    sources: &[Source],
    context: &LoadContext,
    interpolate: bool,
    report: &mut Report,
) -> Result<(Node, Vec<ComposeFile>), ComposeErrors> {
    let (mut roots, mut files) = (Vec::new(), Vec::new());
    let mut read_errors = Vec::new();
    let mut is_fully_interpolated = true;
    for source in sources {
        match parse_source(source) {
            Ok((mut root, file)) => {
                is_fully_interpolated &= !interpolate
                    || variables::interpolate_tree(&mut root, "", &context.env, report);
                check::check(&root, report);
                roots.push(root);
                files.push(file);
            }
            Err(diagnostic) => read_errors.push(diagnostic),
        }
    }
    if !read_errors.is_empty() {
        return Err(ComposeErrors(read_errors));
    }
    if !is_fully_interpolated {
        // Stop here to avoid follow-on errors from the values that failed to interpolate.
        std::mem::take(report).finish(())?;
    }
    let mut merged: Option<Node> = None;
    for mut root in roots {
        normalize::normalize(&mut root, &mut Normalizer { report, keep_variables: !interpolate });
        match &mut merged {
            Some(base) => merge::merge(base, root),
            None => merged = Some(root),
        }
    }
    let mut root =
        merged.ok_or_else(|| global_error("no compose file specified: use -c".into()))?;
    merge::remove_resets(&mut root);
    Ok((root, files))
}

fn parse_source(source: &Source) -> Result<(Node, ComposeFile), Diagnostic> {
    let (file, text) = files::read_source(source)?;
    let root = yaml::parse(&file, &text)?;
    let file = ComposeFile { name: file.to_string(), text };
    match root.value {
        Value::Map(_) => Ok((root, file)),
        Value::Null => Ok((Node { value: Value::Map(Vec::new()), ..root }, file)),
        _ => Err(view::error_at(
            &root,
            "",
            format!("expected a map, not {}", root.type_description()),
        )),
    }
}

fn global_error(message: String) -> Diagnostic {
    Diagnostic { position: None, path: String::new(), message }
}

#[cfg(test)]
mod tests;
