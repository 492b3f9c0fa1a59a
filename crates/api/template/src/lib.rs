//! Go's `text/template` language. [`Template`] is the engine, which `swarmctl --format` also uses.
//! [`Expander`] applies it to the environment values, hostname, mounts, and templated configs and
//! secrets of a task. Managers validate templates when a service is created, and the agent expands
//! them for each task.
//!
//! Templates are untrusted input that the daemon evaluates. Their size is limited before they are
//! parsed, and all templates of a task share the budget of one [`Expander`].
#![forbid(unsafe_code)]

pub mod blocks;
mod budget;
mod builtins;
mod context;
pub mod docker_functions;
mod error;
mod eval;
mod float;
mod parse;
mod print;
mod printf;
#[cfg(test)]
mod tests;
mod value;

use std::cell::OnceCell;
use std::collections::BTreeMap;

pub use self::budget::Budget;
pub use self::context::{Context, Lookup, LookupSource};
use self::context::{FILE_FUNCTIONS, TaskEnvironment, VALUE_FUNCTIONS};
pub use self::error::{Cause, Failure, TemplateError};
pub use self::eval::Environment;
pub use self::parse::Template;
pub use self::print::to_text;
pub use self::value::Value;

/// Template driver name of templated configs and secrets.
pub const DRIVER: &str = "golang";
/// Maximum total number of bytes that a task's placeholders may read, compare and print.
const TASK_BUDGET: usize = 4 << 20;
/// Part of the task budget that a hostname or volume name may use, in bytes. Kept small because the
/// managers also expand these for every task.
const NAME_BUDGET: usize = 64 << 10;
/// Maximum size of one placeholder in bytes, excluding string literals. Limits the arguments of a
/// function.
const MAX_ACTION_BYTES: usize = 4 << 10;
/// Maximum size of all placeholders in bytes, excluding string literals. Limits the size of the
/// syntax tree.
const MAX_TOTAL_BYTES: usize = 256 << 10;

/// Expands the templates of one task within a shared budget.
pub struct Expander<'a> {
    context: &'a Context,
    /// The converted context. Most tasks have no templates and never need it.
    data: OnceCell<Value>,
    budget: Budget,
}

impl<'a> Expander<'a> {
    /// Creates an expander with the full budget of a task.
    pub fn new(context: &'a Context) -> Self {
        Self { context, data: OnceCell::new(), budget: Budget::new(TASK_BUDGET) }
    }

    /// Expands a value such as a mount target.
    pub fn expand_value(&self, template: &str) -> Result<String, TemplateError> {
        self.render(template, VALUE_FUNCTIONS, &|_, _| None, &self.budget)
    }

    /// Expands the value of `NAME=VALUE`. The name is not a template.
    pub fn expand_env(&self, entry: &str) -> Result<String, TemplateError> {
        match entry.split_once('=') {
            Some((name, value)) => Ok(format!("{name}={}", self.expand_value(value)?)),
            None => Ok(entry.to_owned()),
        }
    }

    /// Expands a hostname or a volume name. The caller validates the result.
    pub fn expand_name(&self, template: &str) -> Result<String, TemplateError> {
        let budget = Budget::new(NAME_BUDGET);
        let name = self.render(template, VALUE_FUNCTIONS, &|_, _| None, &budget)?;
        self.budget.charge(budget.spent()).map_err(|_| TemplateError::OverBudget(TASK_BUDGET))?;
        Ok(name)
    }

    /// Expands the data of a config or secret.
    pub fn expand_file(
        &self,
        template: &str,
        lookup: Lookup<'_, '_>,
    ) -> Result<String, TemplateError> {
        self.render(template, FILE_FUNCTIONS, lookup, &self.budget)
    }

    fn render(
        &self,
        source: &str,
        functions: &[&str],
        lookup: Lookup<'_, '_>,
        budget: &Budget,
    ) -> Result<String, TemplateError> {
        if !source.contains("{{") {
            return Ok(source.to_owned());
        }

        let template = parse(source, functions)?;
        let data = self.data.get_or_init(|| self.context.to_value());

        // A large config with one placeholder must not exceed the budget, so printing the literal
        // text once is free. Only its repetition in a loop counts.
        budget.extend(source.len());
        let output = template.execute(data, &TaskEnvironment { lookup }, budget);
        output.map_err(|failure| TemplateError::new(source, failure))
    }
}

/// Parses the template of a task. Rejects oversized actions before the parser allocates memory for
/// them.
fn parse(source: &str, functions: &[&str]) -> Result<Template, TemplateError> {
    let mut total_bytes = 0;
    for action in blocks::actions(source) {
        total_bytes += action.code_len + "{{}}".len();
        if !action.is_closed {
            return Err(TemplateError::Unclosed);
        }
        if action.code_len > MAX_ACTION_BYTES {
            return Err(TemplateError::TooComplex {
                scope: "a placeholder",
                max: MAX_ACTION_BYTES,
            });
        }
        if total_bytes > MAX_TOTAL_BYTES {
            return Err(TemplateError::TooComplex {
                scope: "all placeholders",
                max: MAX_TOTAL_BYTES,
            });
        }
    }

    Template::parse(source, functions).map_err(|failure| TemplateError::new(source, failure))
}

/// Validates a value template without its service. Ignores failures that may depend on the
/// service's labels.
pub fn check_value(template: &str) -> Result<(), TemplateError> {
    match Expander::new(&Context::sample(BTreeMap::new())).expand_value(template) {
        Ok(_) | Err(TemplateError::Failed { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Replaces each placeholder with `x`, so that a name can be validated before expansion.
pub fn mask_placeholders(template: &str) -> Result<String, TemplateError> {
    parse(template, VALUE_FUNCTIONS).map(|template| template.mask_placeholders())
}

/// Validates the data of a templated config or secret. Rejects only templates that no task could
/// expand.
pub fn check_data(data: &[u8]) -> Result<(), TemplateError> {
    let source = std::str::from_utf8(data).map_err(|_| TemplateError::InvalidUtf8)?;
    let root = Context::default().to_value();
    let environment = TaskEnvironment { lookup: &|_, _| None };

    for (offset, path) in parse(source, FILE_FUNCTIONS)?.unconditional_fields() {
        let field =
            path.iter().try_fold(root.clone(), |value, name| environment.field(&value, "", name));
        if let Err(cause @ Cause::UnknownField(_)) = field {
            return Err(TemplateError::new(source, Failure { offset, cause }));
        }
    }
    Ok(())
}
