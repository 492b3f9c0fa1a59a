//! Docker's template functions, and Go-compatible overrides of `index`, `print` and `println`.

use gotmpl::{Result, Template, TemplateError, Value};

use super::value;

/// Built-in Go template functions.
const GO_FUNCTIONS: [&str; 19] = [
    "and", "call", "eq", "ge", "gt", "html", "index", "js", "le", "len", "lt", "ne", "not", "or",
    "print", "printf", "println", "slice", "urlquery",
];
type Function = fn(&[Value]) -> Result<Value>;

/// Functions added by Docker.
const DOCKER_FUNCTIONS: [(&str, Function); 8] = [
    ("join", join),
    ("json", json),
    ("lower", |args| Ok(string_value(single_string("lower", args)?.to_lowercase()))),
    ("pad", pad),
    ("split", split),
    ("title", |args| Ok(string_value(title(&single_string("title", args)?)))),
    ("truncate", truncate),
    ("upper", |args| Ok(string_value(single_string("upper", args)?.to_uppercase()))),
];
/// Functions that are ignored when rendering a table header.
const CELL_FUNCTIONS: [&str; 5] = ["json", "lower", "title", "truncate", "upper"];
/// Maximum number of spaces that `pad` adds on each side.
const MAX_PADDING: usize = 10_000;

/// Returns whether `name` is a defined function.
pub fn is_defined(name: &str) -> bool {
    GO_FUNCTIONS.contains(&name) || DOCKER_FUNCTIONS.iter().any(|(defined, _)| *defined == name)
}

/// Registers the functions with `template`.
pub fn register(template: Template) -> Template {
    let template = template.func("index", index).func("print", print).func("println", println);
    DOCKER_FUNCTIONS
        .iter()
        .fold(template, |template, (name, function)| template.func(name, *function))
}

/// Replaces the cell formatting functions with the identity function.
pub fn with_header_functions(template: Template) -> Template {
    let identity = |args: &[Value]| Ok(args.first().cloned().unwrap_or(Value::Nil));
    CELL_FUNCTIONS.iter().fold(template, |template, name| template.func(name, identity))
}

fn string_value(text: String) -> Value {
    Value::String(text.into())
}

fn exec_error(message: String) -> TemplateError {
    TemplateError::Exec(message)
}

/// Returns the single string argument of `function`.
fn single_string(function: &str, args: &[Value]) -> Result<String> {
    match args {
        [Value::String(text)] => Ok(text.to_string()),
        [other] => Err(exec_error(format!("{function}: expected a string, got {other}"))),
        _ => {
            Err(exec_error(format!("{function}: expected one string argument, got {}", args.len())))
        }
    }
}

/// Prepares the result of an action for output, formatting numbers like Go.
pub fn format_output(args: &[Value]) -> Result<Value> {
    Ok(value::with_go_numbers(args.first().unwrap_or(&Value::Nil)))
}

/// Adapts a `printf` format to its arguments, replacing `%v` with `%g` for floats.
pub fn adapt_format(args: &[Value]) -> Result<Value> {
    let [format, values @ ..] = args else { return Ok(Value::Nil) };
    let Some(input) = format.as_str().filter(|input| !input.contains(['*', '['])) else {
        return Ok(format.clone());
    };
    let (mut adapted, mut in_verb, mut values) = (String::new(), false, values.iter());
    for ch in input.chars() {
        let verb_done = in_verb && !"+-# .0123456789".contains(ch);
        let is_float = verb_done && ch != '%' && matches!(values.next(), Some(Value::Float(_)));
        adapted.push(if is_float && ch == 'v' { 'g' } else { ch });
        in_verb = if in_verb { !verb_done } else { ch == '%' };
    }
    Ok(string_value(adapted))
}

/// Concatenates the arguments, adding a space between two operands if neither is a string.
fn print(args: &[Value]) -> Result<Value> {
    let mut line = String::new();
    for (position, value) in args.iter().enumerate() {
        let is_string = |value: &Value| matches!(value, Value::String(_));
        if position > 0 && !is_string(value) && !is_string(&args[position - 1]) {
            line.push(' ');
        }
        line += &value::with_go_numbers(value).to_string();
    }
    Ok(string_value(line))
}

fn println(args: &[Value]) -> Result<Value> {
    let strings = args.iter().map(|value| value::with_go_numbers(value).to_string());
    Ok(string_value(strings.collect::<Vec<_>>().join(" ") + "\n"))
}

/// Converts a `printf` argument: lists and maps become strings.
pub fn printf_arg(args: &[Value]) -> Result<Value> {
    match args {
        [list @ (Value::List(_) | Value::Map(_))] => {
            Ok(string_value(value::with_go_numbers(list).to_string()))
        }
        [other] => Ok(other.clone()),
        _ => Err(exec_error(format!("expected one argument, got {}", args.len()))),
    }
}

/// `join LIST SEPARATOR`
fn join(args: &[Value]) -> Result<Value> {
    match args {
        [Value::List(items), Value::String(separator)] => {
            let items: Vec<String> =
                items.iter().map(|item| value::with_go_numbers(item).to_string()).collect();
            Ok(string_value(items.join(separator)))
        }
        [Value::Nil, Value::String(_)] => Ok(string_value(String::new())),
        _ => Err(exec_error(
            "join: expected a list and a separator, e.g. {{join .List \",\"}}".into(),
        )),
    }
}

/// `split TEXT SEPARATOR`
fn split(args: &[Value]) -> Result<Value> {
    let [Value::String(input), Value::String(separator)] = args else {
        return Err(exec_error(
            "split: expected a string and a separator, e.g. {{split .Text \",\"}}".into(),
        ));
    };
    let parts: Vec<Value> = match separator.is_empty() {
        true => input.chars().map(|ch| string_value(ch.to_string())).collect(),
        false => input.split(&**separator).map(|part| string_value(part.to_owned())).collect(),
    };
    Ok(Value::List(parts.into()))
}

fn json(args: &[Value]) -> Result<Value> {
    match args {
        [object] => Ok(string_value(value::to_json(object).to_string())),
        _ => Err(exec_error(format!("json: expected one argument, got {}", args.len()))),
    }
}

/// `truncate TEXT LENGTH`, rounded down to a character boundary.
fn truncate(args: &[Value]) -> Result<Value> {
    let [Value::String(input), Value::Int(length)] = args else {
        return Err(exec_error(
            "truncate: expected a string and a length, e.g. {{truncate .Text 10}}".into(),
        ));
    };
    let length = usize::try_from(*length)
        .map_err(|_| exec_error(format!("truncate: length {length} must not be negative")))?;
    Ok(string_value(input[..input.floor_char_boundary(length)].to_owned()))
}

/// `pad TEXT BEFORE AFTER`: adds the specified number of spaces. An empty string is not padded.
fn pad(args: &[Value]) -> Result<Value> {
    let [Value::String(input), Value::Int(before), Value::Int(after)] = args else {
        return Err(exec_error(
            "pad: expected a string and two numbers, e.g. {{pad .Text 1 1}}".into(),
        ));
    };
    let spaces = |number: i64| -> Result<String> {
        let number = usize::try_from(number).ok().filter(|number| *number <= MAX_PADDING);
        let number =
            number.ok_or_else(|| exec_error(format!("pad: expected 0 to {MAX_PADDING} spaces")))?;
        Ok(" ".repeat(number))
    };
    let (before, after) = (spaces(*before)?, spaces(*after)?);
    Ok(string_value(if input.is_empty() {
        String::new()
    } else {
        format!("{before}{input}{after}")
    }))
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

/// `index MAP KEY...` or `index LIST NUMBER...`. A missing key in a string map, such as labels, yields an
/// empty string.
fn index(args: &[Value]) -> Result<Value> {
    let [object, keys @ ..] = args else {
        return Err(exec_error("index: expected an object, e.g. {{index .Labels \"key\"}}".into()));
    };
    let mut current = object.clone();
    for key in keys {
        let element = current.index(key)?;
        let is_missing = key.as_str().is_some_and(|key| current.field(key).is_none());
        let is_string_map = match &current {
            Value::Map(fields) => fields.values().all(|value| matches!(value, Value::String(_))),
            _ => false,
        };
        current = if is_missing && is_string_map { string_value(String::new()) } else { element };
    }
    Ok(current)
}
