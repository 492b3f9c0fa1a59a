//! Go templates for `--format`, compatible with the Docker CLI. `swarm_template` parses and
//! executes templates; this module adds data conversion, Docker's functions and Docker's handling
//! of omitted fields.
//!
//! - `field`: field lookup.
//! - `value`: conversion between JSON and template values.

mod field;
mod value;

use anyhow::{Error, Result, anyhow};
use serde_json::Value as Json;
use swarm_template::docker_functions as functions;
use swarm_template::{self as template, Budget, Cause, Environment, Failure, Value};

/// Template name used in error messages.
const TEMPLATE_NAME: &str = "--format";
/// Budget per object in bytes. Exceeds the needs of any real object while bounding the run time and
/// the output.
const BUDGET_BYTES: usize = 64 << 20;

/// Kind of data that a template is applied to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataKind {
    /// A listing row, in which all fields are present. Fields that start with `_` are used only by
    /// tables.
    Row,
    /// A complete object. Its JSON omits empty fields, but templates may still access them.
    Object,
}

/// A parsed template.
#[derive(Clone)]
pub struct Template {
    parsed: template::Template,
    kind: DataKind,
}

impl Template {
    /// Parses `source`, expanding the escape sequences `\t` and `\n`.
    pub fn parse(source: &str, kind: DataKind) -> Result<Self> {
        let parsed = template::Template::parse(&unescape(source), &functions::NAMES);
        Ok(Self { parsed: parsed.map_err(template_error)?, kind })
    }

    /// Renders the template for one object.
    pub fn render(&self, object: &Json) -> Result<String> {
        let (data, labels) = match self.kind {
            DataKind::Row => (value::from_row(object), object.get(value::LABELS_FIELD)),
            DataKind::Object => (value::from_json(object), None),
        };
        self.execute(&data, &ObjectEnvironment { kind: self.kind, labels })
    }

    /// Renders the table header: each field is replaced by its column heading, and cell formatting
    /// functions are ignored.
    pub fn render_header(&self, heading: impl Fn(&str) -> String) -> Result<String> {
        self.execute(&Value::Nil, &HeaderEnvironment(heading))
    }

    fn execute(&self, data: &Value, environment: &dyn Environment) -> Result<String> {
        self.parsed.execute(data, environment, &Budget::new(BUDGET_BYTES)).map_err(template_error)
    }
}

/// The environment for rendering an object or a row.
struct ObjectEnvironment<'a> {
    kind: DataKind,
    /// The labels of a row that has the method `Label`.
    labels: Option<&'a Json>,
}

impl Environment for ObjectEnvironment<'_> {
    fn call(&self, name: &str, args: &[Value], budget: &Budget) -> Option<Result<Value, Cause>> {
        functions::call(name, args, budget)
    }

    fn field(&self, object: &Value, parent: &str, name: &str) -> Result<Value, Cause> {
        field::lookup(object, parent, name, self.kind)
    }

    fn call_method(&self, name: &str, args: &[Value]) -> Result<Value, Cause> {
        match (name, self.labels, args) {
            ("Label", Some(labels), [Value::String(key)]) => {
                Ok(labels.get(key.as_str()).and_then(Json::as_str).unwrap_or_default().into())
            }
            _ => Err(Cause::failed(format!("{name} cannot be called with these arguments"))),
        }
    }
}

/// The environment for rendering a table header, with a function that returns the heading of a
/// field.
struct HeaderEnvironment<F>(F);

impl<F: Fn(&str) -> String> Environment for HeaderEnvironment<F> {
    fn call(&self, name: &str, args: &[Value], budget: &Budget) -> Option<Result<Value, Cause>> {
        if functions::CELL_FUNCTIONS.contains(&name)
            && let Some(heading) = args.first()
        {
            return Some(Ok(heading.clone()));
        }
        functions::call(name, args, budget)
    }

    fn field(&self, _: &Value, _: &str, name: &str) -> Result<Value, Cause> {
        Ok(self.0(name).into())
    }

    /// The only method is `Label`; its heading is the last component of the label name.
    fn call_method(&self, _: &str, args: &[Value]) -> Result<Value, Cause> {
        let label = args.last().and_then(Value::as_str).unwrap_or_default();
        Ok(label.rsplit('.').next().unwrap_or_default().replace(['-', '_'], " ").into())
    }
}

fn template_error(failure: Failure) -> Error {
    match failure.cause {
        cause @ (Cause::Syntax(_) | Cause::Blocks(_)) => {
            anyhow!("template: {TEMPLATE_NAME}:{cause}")
        }
        cause => anyhow!("template: {cause}"),
    }
}

/// Expands `\t` and `\n` in the literal text of `source`, leaving actions unchanged.
fn unescape(source: &str) -> String {
    let mut out = String::new();
    let mut rest = source;

    while let Some(start) = rest.find("{{") {
        let end = rest[start..].find("}}").map_or(rest.len(), |length| start + length + 2);
        out += &expand_escapes(&rest[..start]);
        out += &rest[start..end];
        rest = &rest[end..];
    }

    out + &expand_escapes(rest)
}

fn expand_escapes(text: &str) -> String {
    text.replace("\\t", "\t").replace("\\n", "\n")
}

#[cfg(test)]
mod tests;
