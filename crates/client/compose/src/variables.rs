//! Interpolates variables in the values of a file. Map keys are never interpolated, and neither are
//! top-level `x-` sections and the commands of secrets.

use std::collections::BTreeMap;

use crate::convert::{COMMAND_KEY, SNAPSHOTS_KEY};
use crate::diagnostic::{Diagnostic, Position, Report};
use crate::interpolate::{InterpolateError, Interpolated, interpolate};
use crate::node::{Node, Value};
use crate::view::{error_at, join_path};

/// Maximum total size of interpolated values, in bytes. Without a limit, referencing a large
/// variable many times could exhaust memory.
const MAX_TOTAL_SIZE: usize = 32 << 20;

/// Interpolates every value under `node` and returns whether all succeeded. Failed values are
/// reported and set to null.
#[must_use]
pub fn interpolate_tree(
    node: &mut Node,
    path: &str,
    env: &BTreeMap<String, String>,
    report: &mut Report,
) -> bool {
    TreeInterpolator { env, report, remaining_bytes: Some(MAX_TOTAL_SIZE) }.visit(node, path)
}

/// Like [`interpolate_tree`], but only for the `include` and `extends` keys of a document, which
/// are needed to merge it.
#[must_use]
pub fn interpolate_references(
    document: &mut Node,
    env: &BTreeMap<String, String>,
    report: &mut Report,
) -> bool {
    let mut interpolator = TreeInterpolator { env, report, remaining_bytes: Some(MAX_TOTAL_SIZE) };
    let include = document.get_mut("include");
    let mut all_succeeded = include.is_none_or(|node| interpolator.visit(node, "include"));

    for service in document.children_mut("services") {
        let path = format!("services.{}.extends", service.key);
        let extends = service.node.get_mut("extends");
        all_succeeded &= extends.is_none_or(|node| interpolator.visit(node, &path));
    }
    all_succeeded
}

struct TreeInterpolator<'a> {
    env: &'a BTreeMap<String, String>,
    report: &'a mut Report,
    /// Remaining size budget in bytes. `None` once exceeded, after which remaining values are
    /// skipped.
    remaining_bytes: Option<usize>,
}

impl TreeInterpolator<'_> {
    fn visit(&mut self, node: &mut Node, path: &str) -> bool {
        let mut all_succeeded = true;
        match &mut node.value {
            Value::Null => {}
            Value::Map(entries) => {
                for entry in entries {
                    if !is_literal(path, &entry.key) {
                        all_succeeded &= self.visit(&mut entry.node, &join_path(path, &entry.key));
                    }
                }
            }
            Value::List(items) => {
                for item in items {
                    all_succeeded &= self.visit(item, path);
                }
            }
            Value::Scalar(scalar) if scalar.text.contains('$') => {
                // The value that exceeded the limit has already been reported.
                let Some(remaining) = self.remaining_bytes else { return false };
                match self.interpolate_within(&scalar.text, remaining) {
                    Ok(result) => {
                        report_mistakes(&result, &node.position, path, self.report);
                        self.report.references.extend(result.references);
                        scalar.text = result.text;
                    }
                    Err(error) => {
                        self.report.errors.push(error_at(node, path, error));
                        node.value = Value::Null;
                        all_succeeded = false;
                    }
                }
            }
            Value::Scalar(_) => {}
        }
        all_succeeded
    }

    /// Interpolates `text`, and subtracts the size of the result from the `remaining` budget.
    fn interpolate_within(
        &mut self,
        text: &str,
        remaining: usize,
    ) -> Result<Interpolated, ValueError> {
        let result = interpolate(text, self.env)?;
        self.remaining_bytes = remaining.checked_sub(result.text.len());
        if self.remaining_bytes.is_none() {
            return Err(ValueError::TotalTooLong);
        }
        Ok(result)
    }
}

/// The reason why a value was not interpolated.
#[derive(Debug, thiserror::Error)]
enum ValueError {
    #[error(transparent)]
    Interpolate(#[from] InterpolateError),
    #[error("interpolated values are longer than {MAX_TOTAL_SIZE} bytes in total")]
    TotalTooLong,
}

/// Reports unset variables, and the placeholders that Docker Swarm and Compose read differently.
fn report_mistakes(result: &Interpolated, position: &Position, path: &str, report: &mut Report) {
    for name in &result.unset_variables {
        report.warn(
            position,
            path,
            format!("variable {name} is not set: defaulting to an empty string"),
        );
        report.unset_variables.entry(position.clone()).or_default().push(name.clone());
    }

    let suffixes = result.unbraced_defaults.iter().map(|(name, operator)| {
        format!(
            "the text after \"${name}{operator}\" belongs to the placeholder in Docker Swarm, but not \
             in Compose: write ${{{name}}}{operator} to keep the text, or ${{{name}{operator}…}}"
        )
    });
    let literals = result.unexpanded.iter().map(|literal| {
        let remedy = match literal.as_str() {
            "$$" => "write $ for a single dollar sign, or set the variable".to_owned(),
            name => format!("write ${{{}}} to expand the variable", name.trim_start_matches('$')),
        };
        format!(
            "\"{literal}\" in a default value is literal in Docker Swarm, but not in Compose: {remedy}"
        )
    });

    for message in suffixes.chain(literals) {
        let position = Some(position.clone());
        report.add_ambiguity(Diagnostic { position, path: path.to_owned(), message });
    }
}

/// Doubles every dollar sign so that interpolating the result restores the original values.
pub fn escape_dollar_signs(node: &mut Node, path: &str) {
    match &mut node.value {
        Value::Null => {}
        Value::Map(entries) => {
            for entry in entries {
                if !is_literal(path, &entry.key) {
                    escape_dollar_signs(&mut entry.node, &join_path(path, &entry.key));
                }
            }
        }
        Value::List(items) => {
            for item in items {
                escape_dollar_signs(item, path);
            }
        }
        Value::Scalar(scalar) => scalar.text = scalar.text.replace('$', "$$"),
    }
}

/// Returns whether `key` is a top-level `x-` extension key that is never converted, or the command of
/// a secret. An operator who stores a variable must not change what runs on an admin's machine.
fn is_literal(path: &str, key: &str) -> bool {
    match path {
        "" => key.starts_with("x-") && key != SNAPSHOTS_KEY,
        _ => key == COMMAND_KEY && path.starts_with("secrets.") && !path.ends_with(".labels"),
    }
}
