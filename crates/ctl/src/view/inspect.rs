//! Output of the `inspect` commands: JSON, YAML or a per-object template.

use anyhow::{Error, Result};
use clap::Args;
use serde::Serialize;
use serde_json::Value;

use crate::error::join_errors;
use crate::output;
use crate::output::format::OutputFormat;
use crate::output::template::{DataKind, Template};

// Output format options for `inspect` commands.
#[derive(Args, Clone, Debug, Default)]
pub struct FormatFlags {
    /// Format output as single-line "json" or using a Go template (e.g., "{{.ID}}")
    #[arg(short, long, value_name = "TEMPLATE")]
    format: Option<String>,
    /// Print the output as one JSON or YAML document
    #[arg(short, long, value_name = "FORMAT", conflicts_with = "format")]
    output: Option<OutputFormat>,
}

/// Output format selected by [`FormatFlags`].
pub enum InspectFormat {
    /// A single JSON or YAML document.
    Document(OutputFormat),
    /// Single-line JSON.
    JsonLine,
    /// A template applied to each object.
    Template(Template),
}

impl FormatFlags {
    /// Returns the selected format, if any. Fails if the template is invalid.
    pub fn parse(&self) -> Result<Option<InspectFormat>> {
        Ok(match (self.output, self.format.as_deref()) {
            (Some(document), _) => Some(InspectFormat::Document(document)),
            (None, None | Some("")) => None,
            (None, Some("json")) => Some(InspectFormat::JsonLine),
            (None, Some(source)) => {
                Some(InspectFormat::Template(Template::parse(source, DataKind::Object)?))
            }
        })
    }
}

impl InspectFormat {
    /// Renders a single object.
    pub fn render(&self, object: &Value) -> Result<String> {
        match self {
            Self::Document(document) => document.render(object),
            Self::JsonLine => Ok(format!("{object}\n")),
            Self::Template(template) => Ok(template.render(object)? + "\n"),
        }
    }

    fn render_all(&self, objects: &[Value]) -> Result<String> {
        match self {
            Self::Template(_) => objects.iter().map(|object| self.render(object)).collect(),
            _ => self.render(&Value::Array(objects.to_vec())),
        }
    }
}

// Output format options for objects that support `--pretty`.
#[derive(Args, Debug)]
pub struct PrettyFlags {
    #[command(flatten)]
    format: FormatFlags,
    /// Print a readable summary instead of JSON
    #[arg(long, conflicts_with_all = ["format", "output"])]
    pretty: bool,
}

impl PrettyFlags {
    /// Prints the objects in the selected format, then fails if `errors` is not empty.
    pub fn print<T, J: Serialize>(
        &self,
        objects: &[T],
        errors: Vec<Error>,
        to_json: impl Fn(&T) -> J,
        to_pretty: impl Fn(&T) -> String,
    ) -> Result<()> {
        if self.pretty {
            let sections: Vec<String> = objects.iter().map(to_pretty).collect();
            output::multiline(&sections.join("\n"))?;
            return join_errors(errors);
        }

        let objects: Vec<Value> =
            objects.iter().map(to_json).map(serde_json::to_value).collect::<Result<_, _>>()?;
        print(&objects, errors, &self.format)
    }
}

/// Renders the objects, as indented JSON by default.
fn render(objects: &[Value], flags: &FormatFlags) -> Result<String> {
    flags.parse()?.unwrap_or(InspectFormat::Document(OutputFormat::Json)).render_all(objects)
}

/// Prints the objects, then fails if `errors` is not empty.
pub fn print(objects: &[Value], errors: Vec<Error>, flags: &FormatFlags) -> Result<()> {
    output::write_bytes(render(objects, flags)?.as_bytes())?;
    join_errors(errors)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn renders_document_or_template() {
        let objects = [json!({"ID": "x"}), json!({"ID": "y"})];
        let show = |format: Option<&str>, output| {
            render(&objects, &FormatFlags { format: format.map(str::to_owned), output }).unwrap()
        };
        assert!(show(None, None).starts_with("[\n    {\n        \"ID\": \"x\"\n    },\n"));
        assert_eq!(show(Some("{{.ID}}"), None), "x\ny\n");
        assert_eq!(show(Some("json"), None), "[{\"ID\":\"x\"},{\"ID\":\"y\"}]\n");
        assert_eq!(show(None, Some(OutputFormat::Yaml)), "- ID: x\n- ID: \"y\"\n");
        assert_eq!(render(&[], &FormatFlags::default()).unwrap(), "[]\n");
    }
}
