//! Interprets the format strings of `printf`. As in Go, errors in the format are described in the
//! output.

use super::budget::{Budget, Output};
use super::error::Cause;
use super::print::{Directive, write_typed};
use super::value::Value;

/// Maximum width and precision.
const MAX_WIDTH: u16 = 10_000;
const FLAGS: [char; 5] = ['+', '-', '#', ' ', '0'];

/// `printf FORMAT VALUE...`
pub fn printf(format: &str, args: &[Value], budget: &Budget) -> Result<Value, Cause> {
    let mut out = Output::new(budget);
    let mut scanner =
        Scanner { rest: format, args, next: 0, is_reordered: false, has_bad_index: false };
    while let Some((text, rest)) = scanner.rest.split_once('%') {
        budget.charge_step()?;
        out.push(text)?;
        scanner.rest = rest;
        scanner.write_directive(&mut out)?;
    }
    out.push(scanner.rest)?;

    // As in Go, unused arguments are not reported if the format selects any by index.
    if !scanner.is_reordered
        && let Some(unused @ [_, ..]) = args.get(scanner.next..)
    {
        for (position, value) in unused.iter().enumerate() {
            out.push(if position == 0 { "%!(EXTRA " } else { ", " })?;
            write_typed(&mut out, value)?;
        }
        out.push(")")?;
    }
    Ok(out.into_value())
}

struct Scanner<'a> {
    rest: &'a str,
    args: &'a [Value],
    /// Index of the next argument.
    next: usize,
    /// Whether the format selects an argument by its index.
    is_reordered: bool,
    has_bad_index: bool,
}

impl<'a> Scanner<'a> {
    /// Consumes the directive that follows a `%`.
    fn write_directive(&mut self, out: &mut Output<'_>) -> Result<(), Cause> {
        self.has_bad_index = false;
        let flags = self.take_while(|ch| FLAGS.contains(&ch));
        // Remove duplicates, because the flags are searched for each element of a collection.
        let flags: String = FLAGS.iter().filter(|flag| flags.contains(**flag)).collect();

        let width = self.number(out, "%!(BADWIDTH)")?.unwrap_or(0);
        let precision = if self.skip('.') {
            usize::try_from(self.number(out, "%!(BADPREC)")?.unwrap_or(0)).ok()
        } else {
            None
        };

        self.select_argument();
        let Some(verb) = self.rest.chars().next() else { return out.push("%!(NOVERB)") };
        self.skip(verb);
        if verb == '%' {
            return out.push("%");
        }
        if self.has_bad_index {
            return out.push(&format!("%!{verb}(BADINDEX)"));
        }

        let Some(value) = self.next_argument() else {
            return out.push(&format!("%!{verb}(MISSING)"));
        };

        let is_left_aligned = width < 0 || flags.contains('-');
        let width = width.unsigned_abs().into();
        Directive { flags: &flags, width, is_left_aligned, precision, verb }.write(out, value)
    }

    /// Consumes a width or precision, which is a number or `*` for the next argument.
    fn number(&mut self, out: &mut Output<'_>, error: &str) -> Result<Option<i16>, Cause> {
        self.select_argument();
        let number = if self.skip('*') {
            self.next_argument().and_then(Value::as_integer).and_then(|n| i16::try_from(n).ok())
        } else {
            match self.take_while(|ch| ch.is_ascii_digit()) {
                "" => return Ok(None),
                digits => digits.parse().ok(),
            }
        };

        let number = number.filter(|number| number.unsigned_abs() <= MAX_WIDTH);
        if number.is_none() {
            out.push(error)?;
        }
        Ok(number)
    }

    /// Consumes an argument index such as `[2]`, if present.
    fn select_argument(&mut self) {
        if !self.skip('[') {
            return;
        }
        self.is_reordered = true;
        let index = self.take_while(|ch| ch.is_ascii_digit()).parse::<usize>();
        match (index, self.skip(']')) {
            (Ok(index), true) if (1..=self.args.len()).contains(&index) => self.next = index - 1,
            _ => self.has_bad_index = true,
        }
    }

    fn next_argument(&mut self) -> Option<&'a Value> {
        let argument = self.args.get(self.next)?;
        self.next += 1;
        Some(argument)
    }

    fn skip(&mut self, ch: char) -> bool {
        let Some(rest) = self.rest.strip_prefix(ch) else { return false };
        self.rest = rest;
        true
    }

    fn take_while(&mut self, predicate: impl Fn(char) -> bool) -> &'a str {
        let end = self.rest.find(|ch| !predicate(ch)).unwrap_or(self.rest.len());
        let (taken, rest) = self.rest.split_at(end);
        self.rest = rest;
        taken
    }
}
