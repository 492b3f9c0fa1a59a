//! The built-in functions of Go templates. `eval` implements `and` and `or`, which evaluate their
//! arguments lazily.

use std::cmp::Ordering;

use zeroize::Zeroizing;

use super::budget::{Budget, Output};
use super::error::Cause;
use super::value::Value;
use super::{print, printf};

/// Names of the built-in functions.
pub const NAMES: [&str; 19] = [
    "and", "call", "eq", "ge", "gt", "html", "index", "js", "le", "len", "lt", "ne", "not", "or",
    "print", "printf", "println", "slice", "urlquery",
];

type Result<T> = std::result::Result<T, Cause>;

/// Calls a built-in function.
pub fn call(name: &str, args: &[Value], budget: &Budget) -> Result<Value> {
    match (name, args) {
        ("not", [value]) => Ok(Value::Bool(!value.is_true())),
        ("len", [value]) => length(value).map(Value::from),
        ("index", [object, keys @ ..]) => {
            keys.iter().try_fold(object.clone(), |object, key| index(&object, key))
        }
        ("slice", [object, bounds @ ..]) => slice(object, bounds, budget),
        ("eq", [first, others @ ..]) if !others.is_empty() => {
            equals_any(first, others).map(Value::Bool)
        }
        ("ne", [a, b]) => Ok(Value::Bool(!equals(a, b)?)),
        ("lt", [a, b]) => Ok(Value::Bool(order(a, b)?.is_lt())),
        ("le", [a, b]) => Ok(Value::Bool(order(a, b)?.is_le())),
        ("gt", [a, b]) => Ok(Value::Bool(order(a, b)?.is_gt())),
        ("ge", [a, b]) => Ok(Value::Bool(order(a, b)?.is_ge())),
        ("print", _) => print::print(args, budget).map(Output::into_value),
        ("println", _) => print::println(args, budget).map(Output::into_value),
        ("printf", [Value::String(format), args @ ..]) => printf::printf(format, args, budget),
        ("html", _) => print_escaped(args, gotmpl::html_escape, budget),
        ("js", _) => print_escaped(args, gotmpl::js_escape, budget),
        ("urlquery", _) => print_escaped(args, gotmpl::url_encode, budget),
        ("call", [value, ..]) => Err(type_error("call of non-function", value)),
        _ => Err(wrong_arguments(name)),
    }
}

fn print_escaped(args: &[Value], escape: fn(&str) -> String, budget: &Budget) -> Result<Value> {
    let text = Zeroizing::new(print::print(args, budget)?.into_string());
    let escaped = Value::from(escape(&text));
    budget.charge(escaped.as_str().map_or(0, str::len))?;
    Ok(escaped)
}

pub fn wrong_arguments(function: &str) -> Cause {
    Cause::Invalid(format!("wrong number or type of args for {function}"))
}

fn type_error(operation: &str, value: &Value) -> Cause {
    Cause::failed(format!("{operation} of type {}", value.type_name()))
}

fn length(value: &Value) -> Result<usize> {
    match value {
        Value::String(text) => Ok(text.len()),
        Value::List(items) => Ok(items.len()),
        Value::Map(entries) => Ok(entries.len()),
        other => Err(type_error("len", other)),
    }
}

fn position(value: &Value) -> Result<usize> {
    let number = value.as_integer().ok_or_else(|| type_error("index", value))?;
    usize::try_from(number).map_err(|_| out_of_range())
}

fn out_of_range() -> Cause {
    Cause::failed("index out of range")
}

/// Returns an element. A missing map key yields the zero value of the map's elements.
fn index(object: &Value, key: &Value) -> Result<Value> {
    match object {
        Value::Map(entries) => {
            let key = key.as_str().ok_or_else(|| type_error("map key", key))?;
            match entries.get(key) {
                Some(value) => Ok(value.clone()),
                None if object.is_string_map() => Ok("".into()),
                None => Ok(Value::Nil),
            }
        }
        Value::List(items) => items.get(position(key)?).cloned().ok_or_else(out_of_range),
        Value::String(text) => {
            let byte = text.as_bytes().get(position(key)?).ok_or_else(out_of_range)?;
            Ok(Value::Uint((*byte).into()))
        }
        other => Err(type_error("can't index item", other)),
    }
}

/// Slices a string by bytes, or a list. The bytes of a partial character are replaced, because
/// strings are UTF-8.
fn slice(object: &Value, bounds: &[Value], budget: &Budget) -> Result<Value> {
    let bounds: Vec<usize> = bounds.iter().map(position).collect::<Result<_>>()?;
    let range = |len| match bounds[..] {
        [] => Ok(0..len),
        [start] => Ok(start..len),
        [start, end] => Ok(start..end),
        [start, end, max] if object.as_str().is_none() && (end..=len).contains(&max) => {
            Ok(start..end)
        }
        _ => Err(Cause::failed("invalid slice indexes")),
    };

    match object {
        Value::String(text) => {
            let bytes = text.as_bytes().get(range(text.len())?).ok_or_else(out_of_range)?;
            Ok(String::from_utf8_lossy(bytes).into_owned().into())
        }
        Value::List(items) => {
            let items = items.get(range(items.len())?).ok_or_else(out_of_range)?;
            budget.charge(size_of_val(items))?;
            Ok(Value::List(items.into()))
        }
        other => Err(type_error("can't slice item", other)),
    }
}

fn equals_any(first: &Value, others: &[Value]) -> Result<bool> {
    for other in others {
        if equals(first, other)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn equals(a: &Value, b: &Value) -> Result<bool> {
    match (a, b) {
        (Value::Nil, _) | (_, Value::Nil) | (Value::Bool(_), Value::Bool(_)) => Ok(a == b),
        (Value::Struct(_), Value::Struct(_)) if is_comparable(a) && is_comparable(b) => Ok(a == b),
        _ => order(a, b).map(Ordering::is_eq),
    }
}

fn is_comparable(value: &Value) -> bool {
    match value {
        Value::List(_) | Value::Map(_) => false,
        Value::Struct(fields) => fields.iter().all(|(_, field)| is_comparable(field)),
        _ => true,
    }
}

fn order(a: &Value, b: &Value) -> Result<Ordering> {
    let ordering = match (a, b) {
        (Value::String(a), Value::String(b)) => Some(a.as_str().cmp(b.as_str())),
        (Value::Float(a), Value::Float(b)) => a.partial_cmp(b),
        _ => a.as_integer().zip(b.as_integer()).map(|(a, b)| a.cmp(&b)),
    };
    ordering.ok_or_else(|| {
        Cause::failed(format!(
            "incompatible types for comparison: {} and {}",
            a.type_name(),
            b.type_name()
        ))
    })
}
