//! The functions that Docker adds to Go's, and `index` as it is for maps of texts.

use gotmpl::{Result, Template, TemplateError, Value};

use super::value;

/// Those of Go.
const GO_FUNCTIONS: [&str; 19] = [
    "and", "call", "eq", "ge", "gt", "html", "index", "js", "le", "len", "lt", "ne", "not", "or",
    "print", "printf", "println", "slice", "urlquery",
];
type Function = fn(&[Value]) -> Result<Value>;

/// Those of Docker.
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
/// Those that leave headings of tables as they are.
const CELL_FUNCTIONS: [&str; 5] = ["json", "lower", "title", "truncate", "upper"];
/// Spaces that `pad` may add on a side: as wide as any terminal.
const MAX_PADDING: usize = 10_000;

/// Whether a template may call it.
pub fn exists(name: &str) -> bool {
    GO_FUNCTIONS.contains(&name) || DOCKER_FUNCTIONS.iter().any(|(defined, _)| *defined == name)
}

/// Lets a template call them.
pub fn register(template: Template) -> Template {
    let template = template.func("index", index).func("print", print).func("println", println);
    DOCKER_FUNCTIONS
        .iter()
        .fold(template, |template, (name, function)| template.func(name, *function))
}

/// Has functions for cells return the heading that they get.
pub fn with_header_functions(template: Template) -> Template {
    let identity = |args: &[Value]| Ok(args.first().cloned().unwrap_or(Value::Nil));
    CELL_FUNCTIONS.iter().fold(template, |template, name| template.func(name, identity))
}

fn string_value(string_value: String) -> Value {
    Value::String(string_value.into())
}

fn exec_error(message: String) -> TemplateError {
    TemplateError::Exec(message)
}

/// The only argument, which is a text.
fn single_string(function: &str, args: &[Value]) -> Result<String> {
    match args {
        [Value::String(text)] => Ok(text.to_string()),
        [other] => Err(exec_error(format!("{function}: want a text, not {other}"))),
        _ => Err(exec_error(format!("{function}: want one text, not {} values", args.len()))),
    }
}

/// What an action shows: numbers as Go writes them.
pub fn format_output(args: &[Value]) -> Result<Value> {
    Ok(value::with_go_numbers(args.first().unwrap_or(&Value::Nil)))
}

/// A format of `printf` and its values: with `%g` in the place of `%v` for numbers that have a fraction.
pub fn adapt_format(args: &[Value]) -> Result<Value> {
    let [format, values @ ..] = args else { return Ok(Value::Nil) };
    let Some(input) = format.as_str().filter(|input| !input.contains(['*', '['])) else {
        return Ok(format.clone());
    };
    let (mut adapted, mut is_verb, mut values) = (String::new(), false, values.iter());
    for ch in input.chars() {
        let verb_done = is_verb && !"+-# .0123456789".contains(ch);
        let is_float = verb_done && ch != '%' && matches!(values.next(), Some(Value::Float(_)));
        adapted.push(if is_float && ch == 'v' { 'g' } else { ch });
        is_verb = if is_verb { !verb_done } else { ch == '%' };
    }
    Ok(string_value(adapted))
}

/// Has a space between two values that are no texts.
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

/// What `printf` is to write.
pub fn printf_arg(args: &[Value]) -> Result<Value> {
    match args {
        [list @ (Value::List(_) | Value::Map(_))] => {
            Ok(string_value(value::with_go_numbers(list).to_string()))
        }
        [other] => Ok(other.clone()),
        _ => Err(exec_error(format!("want one value, not {}", args.len()))),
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
        _ => Err(exec_error("join: want a list and a separator, as {{join .List \",\"}}".into())),
    }
}

/// `split TEXT SEPARATOR`
fn split(args: &[Value]) -> Result<Value> {
    let [Value::String(input), Value::String(separator)] = args else {
        return Err(exec_error(
            "split: want a text and a separator, as {{split .Text \",\"}}".into(),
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
        _ => Err(exec_error(format!("json: want one value, not {}", args.len()))),
    }
}

/// `truncate TEXT LENGTH`; a letter that would be cut through goes.
fn truncate(args: &[Value]) -> Result<Value> {
    let [Value::String(input), Value::Int(length)] = args else {
        return Err(exec_error(
            "truncate: want a text and a length, as {{truncate .Text 10}}".into(),
        ));
    };
    let length = usize::try_from(*length)
        .map_err(|_| exec_error(format!("truncate: the length {length} is less than 0")))?;
    Ok(string_value(input[..input.floor_char_boundary(length)].to_owned()))
}

/// `pad TEXT BEFORE AFTER`: with so many spaces. What is empty stays so.
fn pad(args: &[Value]) -> Result<Value> {
    let [Value::String(input), Value::Int(before), Value::Int(after)] = args else {
        return Err(exec_error("pad: want a text and two numbers, as {{pad .Text 1 1}}".into()));
    };
    let spaces = |number: i64| -> Result<String> {
        let number = usize::try_from(number).ok().filter(|number| *number <= MAX_PADDING);
        let number =
            number.ok_or_else(|| exec_error(format!("pad: want 0 to {MAX_PADDING} spaces")))?;
        Ok(" ".repeat(number))
    };
    let (before, after) = (spaces(*before)?, spaces(*after)?);
    Ok(string_value(if input.is_empty() {
        String::new()
    } else {
        format!("{before}{input}{after}")
    }))
}

/// Every word with a large first letter.
fn title(input: &str) -> String {
    let mut in_word = false;
    let mut out = String::with_capacity(input.len());
    for ch in input.chars() {
        if in_word {
            out.push(ch)
        } else {
            out.extend(ch.to_uppercase())
        }
        // Signs other than those of ASCII belong to words.
        let is_separator = ch.is_ascii() && !ch.is_ascii_alphanumeric() && ch != '_';
        in_word = !is_separator && !ch.is_whitespace();
    }
    out
}

/// `index MAP KEY` and `index LIST NUMBER`, also of what is in there. A map of texts, such as labels, has an empty one for every
/// key that it lacks.
fn index(args: &[Value]) -> Result<Value> {
    let [object, keys @ ..] = args else {
        return Err(exec_error("index: want an object, as {{index .Labels \"key\"}}".into()));
    };
    let mut current = object.clone();
    for key in keys {
        let inner = current.index(key)?;
        let is_missing = key.as_str().is_some_and(|key| current.field(key).is_none());
        let is_string_map = match &current {
            Value::Map(fields) => fields.values().all(|value| matches!(value, Value::String(_))),
            _ => false,
        };
        current = if is_missing && is_string_map { string_value(String::new()) } else { inner };
    }
    Ok(current)
}
