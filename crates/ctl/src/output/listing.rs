//! Prints rows as a table, IDs, JSON lines, template output or a single document.

use anyhow::Result;
use clap::Args;
use serde_json::{Map, Value};
use swarm_api::text::sanitize::escape_single_line;

use crate::output;
use crate::output::format::OutputFormat;
use crate::output::record::Record;
use crate::output::table::align;
use crate::output::template::{DataKind, Template};

// Output options for lists of objects with IDs.
#[derive(Args, Clone, Debug, Default)]
pub struct ListFlags {
    /// Only display IDs or names
    #[arg(short, long)]
    pub quiet: bool,
    #[command(flatten)]
    pub table: TableFlags,
}

// Output options shared by all lists.
#[derive(Args, Clone, Debug, Default)]
pub struct TableFlags {
    /// Format output as "table", "json", "table TEMPLATE" or using a Go template (e.g.,
    /// "{{.Name}}"; "{{json .}}" lists the available fields)
    #[arg(long, value_name = "TEMPLATE")]
    pub format: Option<String>,
    /// Print the output as one JSON or YAML document
    #[arg(short, long, value_name = "FORMAT", conflicts_with = "format")]
    pub output: Option<OutputFormat>,
}

impl TableFlags {
    /// Returns whether the output is the default human-readable table, which may be accompanied by
    /// extra text.
    pub fn is_default_table(&self) -> bool {
        self.output.is_none() && matches!(self.format.as_deref(), None | Some("" | "table"))
    }
}

impl From<TableFlags> for ListFlags {
    fn from(table: TableFlags) -> Self {
        Self { quiet: false, table }
    }
}

/// Column heading and row field. Fields that start with `_` appear only in tables.
pub type Column = (&'static str, &'static str);

/// Sorted rows with their table layout.
pub struct Listing {
    /// Columns of the default table.
    pub columns: &'static [Column],
    pub rows: Vec<Record>,
    /// Field printed by `--quiet`.
    pub quiet_field: &'static str,
}

impl Listing {
    /// Renders the rows in the format selected by `flags`.
    pub fn render(&self, flags: &ListFlags) -> Result<String> {
        if let Some(format) = flags.table.output {
            let values =
                if flags.quiet { self.quiet_values().collect() } else { self.public_rows() };
            return format.render(&Value::Array(values));
        }

        match flags.table.format.as_deref().map_or("table", str::trim) {
            "table" | "" if flags.quiet => {
                Ok(lines(self.quiet_values().map(|key| cell_text(&key))))
            }
            "table" | "" => Ok(self.render_default_table()),
            "json" => Ok(lines(self.rows.iter().map(|row| without_table_fields(row).to_string()))),
            format => match format.strip_prefix("table ") {
                Some(template) => self.render_template_table(template.trim()),
                None => self.render_template(format),
            },
        }
    }

    /// Prints the rows to stdout.
    pub fn print(&self, flags: &ListFlags) -> Result<()> {
        Ok(output::write_bytes(self.render(flags)?.as_bytes())?)
    }

    /// Returns the rows without table-only fields.
    pub fn public_rows(&self) -> Vec<Value> {
        self.rows.iter().map(|row| without_table_fields(row)).collect()
    }

    fn quiet_values(&self) -> impl Iterator<Item = Value> {
        self.rows.iter().map(|row| row[self.quiet_field].clone())
    }

    /// Renders one line per row.
    fn render_template(&self, template: &str) -> Result<String> {
        let template = Template::parse(template, DataKind::Row)?;

        let mut text = String::new();
        for row in &self.rows {
            text += &template.render(row)?;
            text.push('\n');
        }
        Ok(text)
    }

    /// Renders the table with the default columns.
    fn render_default_table(&self) -> String {
        let headings: Vec<&str> = self.columns.iter().map(|(heading, _)| *heading).collect();
        let mut lines = vec![headings.join("\t")];

        for row in &self.rows {
            let row = escape_cells(row);
            let cells: Vec<String> =
                self.columns.iter().map(|(_, field)| cell_text(&row[field])).collect();
            lines.push(cells.join("\t"));
        }
        align(&lines)
    }

    fn render_template_table(&self, template: &str) -> Result<String> {
        let template = Template::parse(template, DataKind::Row)?;
        let columns = self.columns;
        let mut lines = vec![template.render_header(|field| column_heading(columns, field))?];
        for row in &self.rows {
            lines.push(template.render(&escape_cells(row))?);
        }
        Ok(align(&lines))
    }
}

fn column_heading(columns: &[Column], field: &str) -> String {
    match columns.iter().find(|(_, name)| name.trim_start_matches('_') == field) {
        Some((heading, _)) => (*heading).to_owned(),
        None => field.to_uppercase(),
    }
}

fn lines(lines: impl Iterator<Item = String>) -> String {
    lines.map(|line| line + "\n").collect()
}

/// Returns the row without table-only fields.
fn without_table_fields(row: &Value) -> Value {
    let Value::Object(fields) = row else { return row.clone() };
    let fields = fields.iter().filter(|(name, _)| !name.starts_with('_'));
    Value::Object(fields.map(|(name, value)| (name.clone(), value.clone())).collect::<Map<_, _>>())
}

/// Formats a value as a table cell.
fn cell_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

/// Escapes control characters in all strings, so that a name or message cannot forge cells or rows.
fn escape_cells(row: &Value) -> Value {
    match row {
        Value::String(text) => Value::String(escape_single_line(text).into_owned()),
        Value::Array(items) => Value::Array(items.iter().map(escape_cells).collect()),
        Value::Object(fields) => Value::Object(
            fields.iter().map(|(name, value)| (name.clone(), escape_cells(value))).collect(),
        ),
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn listing() -> Listing {
        Listing {
            columns: &[("ID", "_ID"), ("NAME", "Name")],
            rows: vec![
                Record::new()
                    .merge(json!({"ID": "a1", "_ID": "a1 *", "Name": "web", "Labels": "x=y"})),
            ],
            quiet_field: "ID",
        }
    }

    fn flags(quiet: bool, format: Option<&str>, output: Option<OutputFormat>) -> ListFlags {
        ListFlags { quiet, table: TableFlags { format: format.map(str::to_owned), output } }
    }

    fn show(quiet: bool, format: Option<&str>) -> String {
        listing().render(&flags(quiet, format, None)).unwrap()
    }

    #[test]
    fn renders_table_by_default() {
        assert_eq!(show(false, None), "ID        NAME\na1 *      web\n");
    }

    #[test]
    fn escapes_control_characters_only_in_tables() {
        let mut listing = listing();
        listing.rows[0] = listing.rows[0].clone().set("Name", "\x1b[2Jweb\tx\ny");
        let show = |format: Option<&str>| listing.render(&flags(false, format, None)).unwrap();
        assert_eq!(show(None), "ID        NAME\na1 *      \\u{1b}[2Jweb\\tx\\ny\n");
        assert!(show(Some("table {{.Name}}")).ends_with("\n\\u{1b}[2Jweb\\tx\\ny\n"));
        assert_eq!(show(Some("{{.Name}}")), "\x1b[2Jweb\tx\ny\n");
    }

    #[test]
    fn renders_quiet_json_and_template_formats() {
        assert_eq!(show(true, None), "a1\n");
        assert_eq!(
            show(false, Some("json")),
            "{\"ID\":\"a1\",\"Labels\":\"x=y\",\"Name\":\"web\"}\n"
        );
        assert_eq!(show(false, Some("{{.Name}}")), "web\n");
        assert_eq!(
            show(false, Some("table {{.Name}}\\t{{.Labels}}")),
            "NAME      LABELS\nweb       x=y\n"
        );
    }

    #[test]
    fn document_contains_rows_or_ids() {
        let show = |quiet| listing().render(&flags(quiet, None, Some(OutputFormat::Yaml))).unwrap();
        assert_eq!(show(false), "- ID: a1\n  Labels: x=y\n  Name: web\n");
        assert_eq!(show(true), "- a1\n");
    }
}
