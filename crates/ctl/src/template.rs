//! Go's templates for `--format`, as Docker's users write them. The crate `gotmpl` reads and runs them. What is here gives it
//! the objects, the functions that Docker adds, and Docker's way with fields that an object lacks.
//!
//! - [`blocks`]: whether every block ends.
//! - [`rewrite`]: has every look-up of a field go through [`field`].
//! - [`field`]: looks fields up.
//! - [`functions`]: what Docker adds to Go's functions.
//! - [`value`]: objects as templates see them.

mod blocks;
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

/// What errors call the text of a template.
const NAME: &str = "--format";
/// Turns of all loops for one object: more than any object has parts, and few enough to end soon.
const MAX_ITERATIONS: u64 = 1_000_000;
/// Calls of templates by each other for one object. Two calls in one that calls itself would never end.
const MAX_CALLS: u64 = 100_000;
/// Bytes that one object may become: more than anybody reads, and less than a slip in a template could fill.
const MAX_OUTPUT_BYTES: usize = 64 << 20;

/// What a template is filled in with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataKind {
    /// A row of a list, which has all its fields. Those that begin with `_` are for tables only.
    Row,
    /// An object in full. As JSON it lacks what is empty, but templates may ask for that.
    Object,
}

/// A template that was read.
#[derive(Clone)]
pub struct Template {
    parsed: gotmpl::Template,
    kind: DataKind,
    /// Calls of templates since the last object was begun.
    calls: Arc<AtomicU64>,
}

impl Template {
    /// Reads `source`, in which `\t` and `\n` may stand for the characters.
    pub fn parse(source: &str, kind: DataKind) -> Result<Self> {
        let source = unescape(source);
        blocks::check(&source).map_err(|message| anyhow!("template: {NAME}:{message}"))?;
        let calls = Arc::new(AtomicU64::new(0));
        let mut parsed =
            functions::register(gotmpl::Template::new(NAME).max_range_iters(MAX_ITERATIONS))
                .func(rewrite::FIELD_FN, move |args| field::lookup(args, kind))
                .func(rewrite::PRINTF_ARG_FN, functions::printf_arg)
                .func(rewrite::OUTPUT_FN, functions::format_output)
                .func(rewrite::PRINTF_FORMAT_FN, functions::adapt_format)
                .func(rewrite::COUNT_CALL_FN, call_counter(calls.clone()))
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
        Ok(Self { parsed, kind, calls })
    }

    /// Fills in the template for one object.
    pub fn render(&self, object: &Json) -> Result<String> {
        let data = match self.kind {
            DataKind::Row => value::from_row(object),
            DataKind::Object => value::from_json(object),
        };
        self.calls.store(0, Ordering::Relaxed);
        execute(&self.parsed, &data)
    }

    /// The header of a table with this template: every field is its heading, and nothing changes that.
    pub fn render_header(
        &self,
        heading: impl Fn(&str) -> String + Send + Sync + 'static,
    ) -> Result<String> {
        let last = |args: &[Value]| args.last().map(Value::to_string).unwrap_or_default();
        let field = move |args: &[Value]| Ok(Value::String(heading(&last(args)).into()));
        // The only fields that are called are labels, which are headed by the last part of their names.
        let label = move |args: &[Value]| {
            let name = last(args);
            let name = name.rsplit('.').next().unwrap_or_default();
            Ok(Value::String(name.replace(['-', '_'], " ").into()))
        };
        let header = self.parsed.clone().func(rewrite::FIELD_FN, field).func("call", label);
        execute(&functions::with_header_functions(header), &Value::Nil)
    }
}

/// Passes on what a template is called with, up to a number of calls.
fn call_counter(calls: Arc<AtomicU64>) -> impl Fn(&[Value]) -> gotmpl::Result<Value> {
    move |args| match calls.fetch_add(1, Ordering::Relaxed) {
        MAX_CALLS.. => {
            Err(TemplateError::Exec(format!("templates call each other over {MAX_CALLS} times")))
        }
        _ => Ok(args.first().cloned().unwrap_or(Value::Nil)),
    }
}

fn execute(template: &gotmpl::Template, data: &Value) -> Result<String> {
    let mut writer = BoundedWriter(String::new());
    let result = match template.lookup(NAME) {
        Some(_) => template.execute_template_fmt(&mut writer, NAME, data),
        // It has nothing to fill in.
        None => template.execute_fmt(&mut writer, data),
    };
    result.map_err(template_error)?;
    Ok(writer.0)
}

/// A text of limited length.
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
        TemplateError::Write => format!("the result is longer than {} MB", MAX_OUTPUT_BYTES >> 20),
        error => error.to_string(),
    };
    anyhow!("template: {}", text.trim_start_matches("template: "))
}

/// The source with tabs and newlines where its text, not its actions, has `\t` and `\n`.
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
