//! Objects in full, as `inspect` of every noun shows them: JSON or YAML, or a template for each.

use anyhow::{Error, Result};
use clap::Args;
use serde_json::Value;

use crate::error::join_errors;
use crate::output;
use crate::output_format::OutputFormat;
use crate::template::{DataKind, Template};

/// Flags for the form of whole objects.
#[derive(Args, Clone, Debug, Default)]
pub struct FormatFlags {
    /// "json" for one line, or a Go template such as "{{.ID}}"
    #[arg(short, long, value_name = "TEMPLATE")]
    format: Option<String>,
    /// Show one document, in this language
    #[arg(short, long, value_name = "LANGUAGE", conflicts_with = "format")]
    output: Option<OutputFormat>,
}

/// The form that flags ask for.
pub enum InspectFormat {
    /// One document.
    Document(OutputFormat),
    /// JSON in one line.
    JsonLine,
    /// A template for each object.
    Template(Template),
}

impl FormatFlags {
    /// The form, if one is asked for.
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
    /// The text of one object that is all there is to show.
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

/// Flags for objects that have a readable page.
#[derive(Args, Debug)]
pub struct PrettyFlags {
    #[command(flatten)]
    format: FormatFlags,
    /// Show it for people
    #[arg(long, conflicts_with_all = ["format", "output"])]
    pretty: bool,
}

impl PrettyFlags {
    /// Prints the objects or their readable pages, then fails if some were not found.
    pub fn print<T>(
        &self,
        objects: &[T],
        errors: Vec<Error>,
        to_json: impl Fn(&T) -> Value,
        to_pretty: impl Fn(&T) -> String,
    ) -> Result<()> {
        if self.pretty {
            let sections: Vec<String> = objects.iter().map(to_pretty).collect();
            output::multiline(&sections.join("\n"))?;
            return join_errors(errors);
        }
        let objects: Vec<Value> = objects.iter().map(to_json).collect();
        print(&objects, errors, &self.format)
    }
}

/// The objects as text.
fn render(objects: &[Value], flags: &FormatFlags) -> Result<String> {
    flags.parse()?.unwrap_or(InspectFormat::Document(OutputFormat::Json)).render_all(objects)
}

/// Prints the objects, then fails if some were not found.
pub fn print(objects: &[Value], errors: Vec<Error>, flags: &FormatFlags) -> Result<()> {
    output::raw(render(objects, flags)?.as_bytes())?;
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
