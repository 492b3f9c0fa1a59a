//! Evaluates a parsed template. Values are printed as Go's templates print them.
//!
//! `gotmpl`'s executor is not used, because it has no budget and makes copies of secrets that are not zeroized.
//! Values are borrowed from the template, the context or the lookup function. Every step, and every byte that is copied or
//! compared, is charged to the budget before the work is done. Literal text is free: the size of the template bounds it.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::syntax::{Expression, Function, Segment};
use super::{Context, Expander, Lookup, LookupSource, TemplateError, parse};

/// Cost of evaluating one expression, in bytes of the budget.
const STEP_COST: usize = 16;

/// The result of an expression.
#[derive(Clone, Copy)]
enum Value<'a> {
    Text(&'a str),
    Bool(bool),
    Labels(&'a BTreeMap<String, String>),
    /// A missing map key.
    None,
}

impl Value<'_> {
    fn is_true(self) -> bool {
        match self {
            Self::Text(text) => !text.is_empty(),
            Self::Bool(value) => value,
            Self::Labels(labels) => !labels.is_empty(),
            Self::None => false,
        }
    }
}

/// The evaluation of one template.
pub struct Evaluation<'a, 'v> {
    pub expander: &'a Expander<'a>,
    pub lookup: Lookup<'a, 'v>,
}

impl<'a, 'v: 'a> Evaluation<'a, 'v> {
    /// Appends the output of `segments` to `out`.
    pub fn render(&self, segments: &'a [Segment], out: &mut String) -> Result<(), TemplateError> {
        for segment in segments {
            match segment {
                Segment::Text(text) => out.push_str(text),
                Segment::Value(value) => out.push_str(&self.to_text(self.evaluate(value)?)?),
                Segment::Conditional { condition, then, otherwise } => {
                    let is_true = self.evaluate(condition)?.is_true();
                    self.render(if is_true { then } else { otherwise }, out)?;
                }
            }
        }
        Ok(())
    }

    /// Converts a value to a string and charges its length to the budget.
    fn to_text(&self, value: Value<'a>) -> Result<Cow<'a, str>, TemplateError> {
        let text = match value {
            Value::Text(text) => text,
            Value::Bool(true) => "true",
            Value::Bool(false) => "false",
            Value::None => "<no value>",
            Value::Labels(labels) => {
                let size = |(key, value): (&String, &String)| key.len() + value.len() + STEP_COST;
                self.expander.charge(labels.iter().map(size).sum())?;
                let pairs: Vec<String> = labels.iter().map(|(k, v)| format!("{k}:{v}")).collect();
                return Ok(format!("map[{}]", pairs.join(" ")).into());
            }
        };
        self.expander.charge(text.len())?;
        Ok(text.into())
    }

    fn evaluate(&self, expression: &'a Expression) -> Result<Value<'a>, TemplateError> {
        self.expander.charge(STEP_COST)?;
        let context = self.expander.context;
        Ok(match expression {
            Expression::Text(text) => Value::Text(text),
            Expression::Field(name) => field_value(context, name),
            Expression::Label(key) => {
                context.service_labels.get(key).map_or(Value::None, |label| Value::Text(label))
            }
            Expression::Call(function, arguments) => {
                let values = arguments.iter().map(|argument| self.evaluate(argument));
                self.call(*function, &values.collect::<Result<Vec<_>, _>>()?)?
            }
        })
    }

    fn call(&self, function: Function, values: &[Value<'a>]) -> Result<Value<'a>, TemplateError> {
        let first = values.first().copied().unwrap_or(Value::None);
        let last = values.last().copied().unwrap_or(Value::None);
        Ok(match (function, first) {
            (Function::Index, Value::Labels(labels)) => {
                Value::Text(labels.get(&*self.to_text(last)?).map_or("", String::as_str))
            }
            (Function::Index, _) => Value::None,
            (Function::Equal, _) => Value::Bool(self.equals_any(values)?),
            (Function::NotEqual, _) => Value::Bool(!self.equals_any(values)?),
            (Function::And, _) => values.iter().copied().find(|v| !v.is_true()).unwrap_or(last),
            (Function::Or, _) => values.iter().copied().find(|v| v.is_true()).unwrap_or(last),
            (Function::Not, _) => Value::Bool(!first.is_true()),
            (Function::Lookup(source), _) => {
                Value::Text(self.resolve(source, &self.to_text(first)?)?)
            }
        })
    }

    /// Returns whether the first value equals any of the remaining values.
    fn equals_any(&self, values: &[Value<'a>]) -> Result<bool, TemplateError> {
        let Some((first, rest)) = values.split_first() else { return Ok(false) };
        let first = self.to_text(*first)?;
        for other in rest {
            if self.to_text(*other)? == first {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Looks up an environment variable, secret or config. A missing variable expands to an empty string, whereas a
    /// missing secret or config is an error.
    fn resolve(&self, source: LookupSource, key: &str) -> Result<&'a str, TemplateError> {
        let kind = match ((self.lookup)(source, key), source) {
            (Some(data), _) => {
                // UTF-8 validation reads the entire value.
                self.expander.charge(data.len())?;
                return std::str::from_utf8(data).map_err(|_| TemplateError::InvalidUtf8);
            }
            (None, LookupSource::Env) => return Ok(""),
            (None, LookupSource::Secret) => "secret",
            (None, LookupSource::Config) => "config",
        };
        Err(TemplateError::NotFound(format!("{kind} with the target \"{}\"", parse::excerpt(key))))
    }
}

/// Returns the value of a field. The parser has validated `name`, so any other name is `.Service.Labels`.
fn field_value<'a>(context: &'a Context, name: &str) -> Value<'a> {
    Value::Text(match name {
        ".Service.ID" => &context.service_id,
        ".Service.Name" => &context.service_name,
        ".Task.ID" => &context.task_id,
        ".Task.Name" => &context.task_name,
        ".Task.Slot" => &context.task_slot,
        ".Node.ID" => &context.node_id,
        ".Node.Hostname" => &context.node_hostname,
        ".Node.Platform.OS" => &context.os,
        ".Node.Platform.Architecture" => &context.architecture,
        _ => return Value::Labels(&context.service_labels),
    })
}
