//! Go templates for `--format`, compatible with the Docker CLI. The `gotmpl` crate parses and executes templates; this
//! module adds data conversion, Docker's functions and Docker's handling of omitted fields.
//!
//! - [`rewrite`]: routes every field access through [`field`].
//! - [`field`]: field lookup.
//! - [`functions`]: Docker's template functions.
//! - [`value`]: conversion between JSON and template values.

mod field;
mod functions;
mod rewrite;
mod value;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Error, Result, anyhow};
use gotmpl::{TemplateError, Value};
use serde_json::Value as Json;
use swarm_api::template::blocks;

/// Template name used in error messages.
const TEMPLATE_NAME: &str = "--format";
/// Maximum total loop iterations per object. Exceeds the size of any real object while bounding the run time.
const MAX_ITERATIONS: u64 = 1_000_000;
/// Maximum number of template calls per object. Bounds the exponential growth of a template that calls itself twice.
const MAX_CALLS: u64 = 100_000;
/// Maximum output size per object in bytes, which guards against runaway templates.
const MAX_OUTPUT_BYTES: usize = 64 << 20;

/// Kind of data that a template is applied to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataKind {
    /// A listing row, in which all fields are present. Fields that start with `_` are used only by tables.
    Row,
    /// A complete object. Its JSON omits empty fields, but templates may still access them.
    Object,
}

/// A parsed template.
#[derive(Clone)]
pub struct Template {
    parsed: gotmpl::Template,
    kind: DataKind,
    /// Number of template calls while rendering the current object.
    call_count: Arc<AtomicU64>,
}

impl Template {
    /// Parses `source`, expanding the escape sequences `\t` and `\n`.
    pub fn parse(source: &str, kind: DataKind) -> Result<Self> {
        let source = unescape(source);
        blocks::check(&source).map_err(|message| anyhow!("template: {TEMPLATE_NAME}:{message}"))?;
        let call_count = Arc::new(AtomicU64::new(0));
        let mut parsed = functions::register(
            gotmpl::Template::new(TEMPLATE_NAME).max_range_iters(MAX_ITERATIONS),
        )
        .func(rewrite::FIELD_FN, move |args| field::lookup(args, kind))
        .func(rewrite::PRINTF_ARG_FN, functions::printf_arg)
        .func(rewrite::OUTPUT_FN, functions::format_output)
        .func(rewrite::PRINTF_FORMAT_FN, functions::adapt_format)
        .func(rewrite::COUNT_CALL_FN, call_counter(call_count.clone()))
        .parse(&source)
        .map_err(template_error)?;
        let names: Vec<String> = parsed.templates().into_iter().map(str::to_owned).collect();
        for name in names {
            if let Some(mut tree) = parsed.lookup(&name).cloned() {
                rewrite::rewrite_tree(&mut tree)
                    .map_err(|message| anyhow!("template: {message}"))?;
                parsed = parsed.add_parse_tree(&name, tree);
            }
        }
        Ok(Self { parsed, kind, call_count })
    }

    /// Renders the template for one object.
    pub fn render(&self, object: &Json) -> Result<String> {
        let data = match self.kind {
            DataKind::Row => value::from_row(object),
            DataKind::Object => value::from_json(object),
        };
        self.call_count.store(0, Ordering::Relaxed);
        execute(&self.parsed, &data)
    }

    /// Renders the table header: each field is replaced by its column heading, and cell formatting functions are ignored.
    pub fn render_header(
        &self,
        heading: impl Fn(&str) -> String + Send + Sync + 'static,
    ) -> Result<String> {
        let last_arg = |args: &[Value]| args.last().map(Value::to_string).unwrap_or_default();
        let field = move |args: &[Value]| Ok(Value::String(heading(&last_arg(args)).into()));
        // The only callable field is `Label`; its heading is the last component of the label name.
        let label = move |args: &[Value]| {
            let name = last_arg(args);
            let name = name.rsplit('.').next().unwrap_or_default();
            Ok(Value::String(name.replace(['-', '_'], " ").into()))
        };
        let header = self.parsed.clone().func(rewrite::FIELD_FN, field).func("call", label);
        execute(&functions::with_header_functions(header), &Value::Nil)
    }
}

/// Returns a function that passes its argument through and fails after [`MAX_CALLS`] calls.
fn call_counter(calls: Arc<AtomicU64>) -> impl Fn(&[Value]) -> gotmpl::Result<Value> {
    move |args| match calls.fetch_add(1, Ordering::Relaxed) {
        MAX_CALLS.. => {
            Err(TemplateError::Exec(format!("exceeded the maximum of {MAX_CALLS} template calls")))
        }
        _ => Ok(args.first().cloned().unwrap_or(Value::Nil)),
    }
}

fn execute(template: &gotmpl::Template, data: &Value) -> Result<String> {
    let mut writer = BoundedWriter(String::new());
    let result = match template.lookup(TEMPLATE_NAME) {
        Some(_) => template.execute_template_fmt(&mut writer, TEMPLATE_NAME, data),
        // The template is empty.
        None => template.execute_fmt(&mut writer, data),
    };
    result.map_err(template_error)?;
    Ok(writer.0)
}

/// String writer limited to [`MAX_OUTPUT_BYTES`].
struct BoundedWriter(String);

impl fmt::Write for BoundedWriter {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        if self.0.len() + text.len() > MAX_OUTPUT_BYTES {
            return Err(fmt::Error);
        }
        self.0.push_str(text);
        Ok(())
    }
}

fn template_error(error: TemplateError) -> Error {
    let text = match error {
        TemplateError::Exec(message) => message,
        TemplateError::Write => format!("output exceeds {} MB", MAX_OUTPUT_BYTES >> 20),
        error => error.to_string(),
    };
    anyhow!("template: {}", text.trim_start_matches("template: "))
}

/// Expands `\t` and `\n` in the literal text of `source`, leaving actions unchanged.
fn unescape(source: &str) -> String {
    let expand = |text: &str| text.replace("\\t", "\t").replace("\\n", "\n");
    let (mut out, mut rest) = (String::new(), source);
    while let Some(start) = rest.find("{{") {
        let end = rest[start..].find("}}").map_or(rest.len(), |length| start + length + 2);
        out += &expand(&rest[..start]);
        out += &rest[start..end];
        rest = &rest[end..];
    }
    out + &expand(rest)
}

#[cfg(test)]
mod tests;
