//! Docker's template functions for `--format` and log tags.
//!
//! In Docker: <https://github.com/moby/moby/blob/v28.5.2/daemon/logger/templates/templates.go>.

use serde_json::Value as Json;

use super::{Budget, Cause, Value, to_text};

type Result<T> = std::result::Result<T, Cause>;

/// Functions added by Docker.
pub const NAMES: [&str; 8] =
    ["join", "json", "lower", "pad", "split", "title", "truncate", "upper"];
/// Functions that are ignored when rendering a table header.
pub const CELL_FUNCTIONS: [&str; 5] = ["json", "lower", "title", "truncate", "upper"];
/// Maximum number of spaces that `pad` adds on each side.
const MAX_PADDING: usize = 10_000;
/// Approximate number of bytes that each part of a split string occupies in addition to its text.
const PART_COST: usize = 64;

/// 2^53, above which an `f64` cannot represent every integer.
const MAX_EXACT_INTEGER: f64 = 9_007_199_254_740_992.0;

/// Calls a function of Docker. Returns `None` for built-in functions.
pub fn call(name: &str, args: &[Value], budget: &Budget) -> Option<Result<Value>> {
    let result = match (name, args) {
        ("join", _) => join(args, budget),
        ("json", _) => json(args),
        ("lower", _) => map_string(name, args, str::to_lowercase),
        ("pad", _) => pad(args),
        ("split", _) => split(args, budget),
        ("title", _) => map_string(name, args, title),
        ("truncate", _) => truncate(args),
        ("upper", _) => map_string(name, args, str::to_uppercase),
        // JSON null represents an empty list or map.
        ("len", [Value::Nil]) => Ok(Value::Int(0)),
        ("index", [Value::Nil, Value::String(_)]) => Ok("".into()),
        _ => return None,
    };

    Some(result.and_then(|value| {
        budget.charge(value.as_str().map_or(0, str::len))?;
        Ok(value)
    }))
}

/// Applies `convert` to the single string argument of `function`.
fn map_string(function: &str, args: &[Value], convert: fn(&str) -> String) -> Result<Value> {
    match args {
        [Value::String(text)] => Ok(convert(text).into()),
        [other] => {
            Err(Cause::Failed(format!("{function}: expected a string, got {}", other.type_name())))
        }
        _ => Err(Cause::Failed(format!(
            "{function}: expected one string argument, got {}",
            args.len()
        ))),
    }
}

/// `join LIST SEPARATOR`
fn join(args: &[Value], budget: &Budget) -> Result<Value> {
    match args {
        [Value::List(items), Value::String(separator)] => {
            budget.charge(separator.len().saturating_mul(items.len()))?;
            let items = items.iter().map(|item| to_text(item, budget));
            let items: Vec<String> = items.collect::<Result<_>>()?;
            Ok(Value::from(items.join(separator.as_str())))
        }
        [Value::Nil, Value::String(_)] => Ok(Value::from(String::new())),
        _ => Err(Cause::Failed(
            "join: expected a list and a separator, e.g. {{join .List \",\"}}".into(),
        )),
    }
}

/// `split TEXT SEPARATOR`
fn split(args: &[Value], budget: &Budget) -> Result<Value> {
    let [Value::String(input), Value::String(separator)] = args else {
        return Err(Cause::Failed(
            "split: expected a string and a separator, e.g. {{split .Text \",\"}}".into(),
        ));
    };

    budget.charge(input.split(separator.as_str()).count().saturating_mul(PART_COST))?;
    let parts: Vec<Value> = if separator.is_empty() {
        input.chars().map(|ch| Value::from(ch.to_string())).collect()
    } else {
        input.split(separator.as_str()).map(Value::from).collect()
    };
    Ok(Value::List(parts.into()))
}

fn json(args: &[Value]) -> Result<Value> {
    match args {
        [object] => Ok(Value::from(to_json(object).to_string())),
        _ => Err(Cause::Failed(format!("json: expected one argument, got {}", args.len()))),
    }
}

/// `truncate TEXT LENGTH`, rounded down to a character boundary.
fn truncate(args: &[Value]) -> Result<Value> {
    let [Value::String(input), Value::Int(length)] = args else {
        return Err(Cause::Failed(
            "truncate: expected a string and a length, e.g. {{truncate .Text 10}}".into(),
        ));
    };
    let length = usize::try_from(*length)
        .map_err(|_| Cause::Failed(format!("truncate: length {length} must not be negative")))?;
    Ok(Value::from(input[..input.floor_char_boundary(length)].to_owned()))
}

/// `pad TEXT BEFORE AFTER`: adds the specified number of spaces. An empty string is not padded.
fn pad(args: &[Value]) -> Result<Value> {
    let [Value::String(input), Value::Int(before), Value::Int(after)] = args else {
        return Err(Cause::Failed(
            "pad: expected a string and two numbers, e.g. {{pad .Text 1 1}}".into(),
        ));
    };
    let before = spaces(*before)?;
    let after = spaces(*after)?;

    if input.is_empty() {
        return Ok("".into());
    }
    Ok(format!("{before}{}{after}", input.as_str()).into())
}

fn spaces(count: i64) -> Result<String> {
    match usize::try_from(count) {
        Ok(count @ ..=MAX_PADDING) => Ok(" ".repeat(count)),
        _ => Err(Cause::Failed(format!("pad: expected 0 to {MAX_PADDING} spaces"))),
    }
}

/// Capitalizes the first letter of each word.
fn title(input: &str) -> String {
    let mut in_word = false;
    let mut out = String::with_capacity(input.len());
    for ch in input.chars() {
        if in_word {
            out.push(ch)
        } else {
            out.extend(ch.to_uppercase())
        }
        // Non-ASCII symbols are not separators.
        let is_separator = ch.is_ascii() && !ch.is_ascii_alphanumeric() && ch != '_';
        in_word = !is_separator && !ch.is_whitespace();
    }
    out
}

/// Converts a template value to JSON.
fn to_json(value: &Value) -> Json {
    match value {
        Value::Nil => Json::Null,
        Value::Bool(flag) => Json::from(*flag),
        Value::Int(number) => Json::from(*number),
        Value::Uint(number) => Json::from(*number),
        // Go prints integral floats without a decimal point. The conversion is exact in this range.
        Value::Float(number) if number.fract() == 0.0 && number.abs() < MAX_EXACT_INTEGER => {
            Json::from(*number as i64)
        }
        Value::Float(number) => Json::from(*number),
        Value::String(text) => Json::from(text.as_str()),
        Value::List(items) => items.iter().map(to_json).collect(),
        Value::Map(fields) => fields.iter().map(|(name, v)| (name.as_str(), to_json(v))).collect(),
        Value::Struct(fields) => fields.iter().map(|(name, v)| (*name, to_json(v))).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn split_is_charged_for_each_part() {
        let args = [Value::from("a".repeat(1000)), Value::from("")];
        assert!(split(&args, &Budget::new(10_000)).is_err());
        assert!(split(&args, &Budget::new(100_000)).is_ok());
    }
}
