//! Replaces the variables in a file's values. Keys, and values below `x-` keys, stay as written.

use std::collections::BTreeMap;

use crate::diagnostic::{Position, Report};
use crate::interpolate::{Interpolated, interpolate};
use crate::node::{Node, Value};
use crate::view::{error_at, join_path};

/// Most bytes of all values that have variables. Each one may be long and come often.
const MAX_TOTAL_SIZE: usize = 32 << 20;

/// Fills in every value below `node`. Returns whether that was possible: what was not is reported, and left empty.
#[must_use]
pub fn interpolate_tree(
    node: &mut Node,
    path: &str,
    env: &BTreeMap<String, String>,
    report: &mut Report,
) -> bool {
    TreeInterpolator { env, report, remaining: Some(MAX_TOTAL_SIZE) }.visit(node, path)
}

struct TreeInterpolator<'a> {
    env: &'a BTreeMap<String, String>,
    report: &'a mut Report,
    /// How many bytes there may be yet. None if there were more: then the rest is not looked at.
    remaining: Option<usize>,
}

impl TreeInterpolator<'_> {
    fn visit(&mut self, node: &mut Node, path: &str) -> bool {
        let mut complete = true;
        match &mut node.value {
            Value::Null => {}
            Value::Map(entries) => {
                for entry in
                    entries.iter_mut().filter(|entry| !is_top_level_extension(path, &entry.key))
                {
                    complete &= self.visit(&mut entry.node, &join_path(path, &entry.key));
                }
            }
            Value::List(items) => {
                for item in items {
                    complete &= self.visit(item, path);
                }
            }
            Value::Scalar(scalar) if scalar.text.contains('$') => {
                let Some(remaining) = self.remaining else { return false };
                let result = interpolate(&scalar.text, self.env);
                self.remaining = result
                    .as_ref()
                    .map_or(Some(remaining), |f| remaining.checked_sub(f.text.len()));
                let result = result.map_err(|error| error.to_string());
                match result.and_then(|result| {
                    self.remaining.map(|_| result).ok_or_else(size_limit_message)
                }) {
                    Ok(result) => {
                        emit_warnings(&result, &node.position, path, self.report);
                        scalar.text = result.text;
                    }
                    Err(error) => {
                        self.report.errors.push(error_at(node, path, error));
                        node.value = Value::Null;
                        complete = false;
                    }
                }
            }
            Value::Scalar(_) => {}
        }
        complete
    }
}

fn size_limit_message() -> String {
    format!("with their variables, the values up to here are longer than {MAX_TOTAL_SIZE} bytes")
}

/// Warns of texts that may have been meant otherwise.
fn emit_warnings(result: &Interpolated, position: &Position, path: &str, report: &mut Report) {
    for name in &result.missing {
        report.warn(position, path, format!("the variable {name} is not set: it is left empty"));
        report.unset_variables.entry(position.clone()).or_default().push(name.clone());
    }
    for placeholder in &result.unbraced_defaults {
        let braced = placeholder.trim_start_matches('$');
        report.warn(
            position,
            path,
            format!("\"{placeholder}\" is read as \"${{{braced}}}\": use braces"),
        );
    }
    for literal in &result.unexpanded {
        let hint = match literal.as_str() {
            "$$" => "write $ for one dollar sign".to_owned(),
            name => format!("write ${{{}}} for its value", name.trim_start_matches('$')),
        };
        report.warn(position, path, format!("\"{literal}\" in a default stays as it is: {hint}"));
    }
}

/// Doubles every dollar sign, so that filling in gives the same values again.
pub fn escape(node: &mut Node, path: &str) {
    match &mut node.value {
        Value::Null => {}
        Value::Map(entries) => {
            for entry in
                entries.iter_mut().filter(|entry| !is_top_level_extension(path, &entry.key))
            {
                escape(&mut entry.node, &join_path(path, &entry.key));
            }
        }
        Value::List(items) => items.iter_mut().for_each(|item| escape(item, path)),
        Value::Scalar(scalar) => scalar.text = scalar.text.replace('$', "$$"),
    }
}

/// Whether it is an `x-` key at the top, which nothing reads.
fn is_top_level_extension(path: &str, key: &str) -> bool {
    path.is_empty() && key.starts_with("x-")
}
