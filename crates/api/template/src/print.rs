//! Formats values like Go's `fmt` package.

use zeroize::Zeroizing;

use super::budget::{Budget, Output};
use super::error::Cause;
use super::float;
use super::value::Value;

/// Cost of formatting a float, in bytes. The largest one has about this many digits.
const FLOAT_COST: usize = 320;

type Result<T = ()> = std::result::Result<T, Cause>;

/// A formatting directive such as `%-8.2f`.
#[derive(Clone, Copy)]
pub(super) struct Directive<'a> {
    pub flags: &'a str,
    pub width: usize,
    /// Whether the padding follows the value.
    pub is_left_aligned: bool,
    pub precision: Option<usize>,
    pub verb: char,
}

const DEFAULT: Directive<'static> =
    Directive { flags: "", width: 0, is_left_aligned: false, precision: None, verb: 'v' };

/// Returns the value in its default format, `%v`.
pub fn to_text(value: &Value, budget: &Budget) -> Result<String> {
    print(std::slice::from_ref(value), budget).map(Output::into_string)
}

pub(super) fn write_default(out: &mut Output<'_>, value: &Value) -> Result {
    DEFAULT.write(out, value)
}

/// Concatenates the values, adding a space between two operands if neither is a string.
pub(super) fn print<'b>(args: &[Value], budget: &'b Budget) -> Result<Output<'b>> {
    let mut out = Output::new(budget);
    let mut follows_string = true;
    for value in args {
        let is_string = value.as_str().is_some();
        out.push(if is_string || follows_string { "" } else { " " })?;
        write_default(&mut out, value)?;
        follows_string = is_string;
    }
    Ok(out)
}

pub(super) fn println<'b>(args: &[Value], budget: &'b Budget) -> Result<Output<'b>> {
    let mut out = Output::new(budget);
    DEFAULT.write_all(&mut out, ["", "\n"], args.iter().map(|value| (None, value)))?;
    Ok(out)
}

/// Writes `TYPE=VALUE`, as in the descriptions of formatting errors.
pub(super) fn write_typed(out: &mut Output<'_>, value: &Value) -> Result {
    if *value != Value::Nil {
        out.push(value.type_name())?;
        out.push("=")?;
    }
    write_default(out, value)
}

impl Directive<'_> {
    fn has(self, flag: char) -> bool {
        self.flags.contains(flag)
    }

    /// Writes a value. The directive applies to each element of a collection.
    pub fn write(self, out: &mut Output<'_>, value: &Value) -> Result {
        out.budget.charge_step()?;
        out.budget.charge(self.precision.unwrap_or(0))?;

        // `None` means that the verb does not apply to the type of the value.
        let written = match (value, self.verb) {
            (_, 'T') => Some(self.pad(out, value.type_name())),
            (Value::Nil, 'v') => Some(self.pad(out, "<nil>")),
            (Value::Bool(flag), 'v' | 't') => Some(self.pad(out, &flag.to_string())),
            (Value::Nil | Value::Bool(_), _) => None,
            (Value::Int(number), _) => self.integer(out, (*number).into()),
            (Value::Uint(number), _) => self.integer(out, (*number).into()),
            (Value::Float(number), verb) => {
                out.budget.charge(FLOAT_COST)?;
                let digits = float::format(*number, verb, self.precision);
                digits.map(|digits| self.number(out, number.is_sign_negative(), &digits, true))
            }
            (Value::String(text), _) => self.string(out, text),
            (Value::List(items), _) => {
                Some(self.write_all(out, ["[", "]"], items.iter().map(|item| (None, item))))
            }
            (Value::Map(entries), _) => {
                let entries = entries.iter().map(|(key, value)| (Some(key.as_str()), value));
                Some(self.write_all(out, ["map[", "]"], entries))
            }
            (Value::Struct(fields), _) => {
                let fields = fields.iter().map(|(name, v)| (self.has('+').then_some(*name), v));
                Some(self.write_all(out, ["{", "}"], fields))
            }
        };

        written.unwrap_or_else(|| {
            out.push(&format!("%!{}(", self.verb))?;
            write_typed(out, value)?;
            out.push(")")
        })
    }

    fn write_all<'v>(
        self,
        out: &mut Output<'_>,
        [open, close]: [&str; 2],
        elements: impl Iterator<Item = (Option<&'v str>, &'v Value)>,
    ) -> Result {
        out.push(open)?;
        for (position, (key, value)) in elements.enumerate() {
            out.push(if position == 0 { "" } else { " " })?;
            if let Some(key) = key {
                self.string(out, key).unwrap_or_else(|| out.push(key))?;
                out.push(":")?;
            }
            self.write(out, value)?;
        }
        out.push(close)
    }

    fn pad(self, out: &mut Output<'_>, text: &str) -> Result {
        let padding = self.width.saturating_sub(text.chars().take(self.width).count());
        if self.is_left_aligned {
            out.push(text)?;
            return out.repeat(' ', padding);
        }
        out.repeat(if self.has('0') { '0' } else { ' ' }, padding)?;
        out.push(text)
    }

    /// Writes a sign and digits. Zero padding goes between them.
    fn number(
        self,
        out: &mut Output<'_>,
        is_negative: bool,
        digits: &str,
        allows_zeros: bool,
    ) -> Result {
        let sign = match is_negative {
            true => "-",
            false if self.has('+') && self.verb != 'v' => "+",
            false if self.has(' ') => " ",
            false => "",
        };

        if self.has('0') && allows_zeros {
            out.push(sign)?;
            return Self { width: self.width.saturating_sub(sign.len()), ..self }.pad(out, digits);
        }
        Self { flags: "", ..self }.pad(out, &format!("{sign}{digits}"))
    }

    /// Returns `None` if the verb does not apply to integers.
    fn integer(self, out: &mut Output<'_>, number: i128) -> Option<Result> {
        let magnitude = number.unsigned_abs();
        let character = u32::try_from(number).ok().and_then(char::from_u32);
        let character = character.unwrap_or(char::REPLACEMENT_CHARACTER).to_string();

        let (prefix, digits) = match self.verb {
            'd' | 'v' => ("", magnitude.to_string()),
            'b' => ("0b", format!("{magnitude:b}")),
            'o' => ("0", format!("{magnitude:o}")),
            'O' => ("0o", format!("{magnitude:o}")),
            'x' => ("0x", format!("{magnitude:x}")),
            'X' => ("0X", format!("{magnitude:X}")),
            'c' => return Some(self.pad(out, &character)),
            'q' => return Some(self.pad(out, &quote(&character, '\'', self.has('+')))),
            'U' => return Some(self.pad(out, &format!("U+{magnitude:04X}"))),
            _ => return None,
        };

        let prefix = if self.has('#') || self.verb == 'O' { prefix } else { "" };
        // The zeros follow the prefix, so they are added here. A precision overrides the `0` flag.
        let is_zero_padded = self.has('0') && !self.is_left_aligned;
        let has_sign = number < 0 || self.has('+') || self.has(' ');
        let padded = if is_zero_padded { self.width.saturating_sub(has_sign.into()) } else { 0 };
        let zeros = "0".repeat(self.precision.unwrap_or(padded).saturating_sub(digits.len()));
        Some(self.number(out, number < 0, &format!("{prefix}{zeros}{digits}"), false))
    }

    /// Returns `None` if the verb does not apply to strings.
    fn string(self, out: &mut Output<'_>, text: &str) -> Option<Result> {
        let end = self.precision.and_then(|count| text.char_indices().nth(count));
        let truncated = end.map_or(text, |(end, _)| &text[..end]);
        let is_raw = |ch: char| ch != '`' && (ch == '\t' || !ch.is_control());

        let encoded = Zeroizing::new(match self.verb {
            'v' if self.has('#') => quote(truncated, '"', false),
            's' | 'v' => return Some(self.pad(out, truncated)),
            'q' if self.has('#') && truncated.chars().all(is_raw) => format!("`{truncated}`"),
            'q' => quote(truncated, '"', self.has('+')),
            'x' | 'X' => self.hex(text),
            _ => return None,
        });
        Some(self.pad(out, &encoded))
    }

    fn hex(self, text: &str) -> String {
        let is_spaced = self.has(' ');
        let bytes = text.bytes().take(self.precision.unwrap_or(usize::MAX));

        let mut hex = String::new();
        for (position, byte) in bytes.enumerate() {
            if is_spaced && position > 0 {
                hex.push(' ');
            }
            if self.has('#') && (is_spaced || position == 0) {
                hex.push_str("0x");
            }
            for nibble in [byte >> 4, byte & 0xf] {
                hex.extend(char::from_digit(nibble.into(), 16));
            }
        }

        if self.verb == 'X' {
            hex.make_ascii_uppercase();
        }
        hex
    }
}

/// Returns a Go string or character literal.
fn quote(text: &str, delimiter: char, is_ascii_only: bool) -> String {
    let mut quoted = String::from(delimiter);
    for ch in text.chars() {
        let is_printable = !ch.is_control() && (ch == ' ' || !ch.is_whitespace());
        match ch {
            _ if ch == delimiter || ch == '\\' => quoted.extend(['\\', ch]),
            _ if is_printable && (ch.is_ascii() || !is_ascii_only) => quoted.push(ch),
            '\x07' => quoted += "\\a",
            '\x08' => quoted += "\\b",
            '\t' => quoted += "\\t",
            '\n' => quoted += "\\n",
            '\x0b' => quoted += "\\v",
            '\x0c' => quoted += "\\f",
            '\r' => quoted += "\\r",
            '\0'..='\x7f' => quoted += &format!("\\x{:02x}", u32::from(ch)),
            '\u{80}'..='\u{ffff}' => quoted += &format!("\\u{:04x}", u32::from(ch)),
            _ => quoted += &format!("\\U{:08x}", u32::from(ch)),
        }
    }
    quoted.push(delimiter);
    quoted
}
