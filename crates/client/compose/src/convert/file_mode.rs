//! File mode parsing. `0440` is octal whether quoted or not, `288` is decimal, and `"440"` is
//! octal.

use crate::diagnostic::{Diagnostic, Report};
use crate::node::Value;
use crate::view::View;

/// Maximum mode: all permission bits plus setuid, setgid and sticky.
const MAX_MODE: u32 = 0o7777;

/// Parses a file mode.
pub fn parse(view: &View<'_>) -> Result<u32, Diagnostic> {
    let text = view.str()?;
    let digits = text.strip_prefix("0o").or_else(|| text.strip_prefix('0'));

    let parsed = match digits {
        Some("") => Ok(0),
        Some(octal) => u32::from_str_radix(octal, 8),
        None if is_quoted(view) => u32::from_str_radix(text, 8),
        None => text.parse(),
    };
    match parsed {
        Ok(mode) if mode <= MAX_MODE && !text.starts_with('+') => Ok(mode),
        _ => {
            Err(view
                .error(format!("invalid mode \"{text}\": expected an octal value such as 0440")))
        }
    }
}

/// Reports values such as `mode: 440`, which is decimal (octal 0670) and usually unintended. Programs
/// write decimal modes too, such as 320 for 0500, so one that is sensible only gets a warning.
pub fn report_if_decimal(item: &View<'_>, report: &mut Report) {
    let Some(view) = item.get("mode") else { return };
    let Some(text) = view.node.scalar() else { return };
    if looks_octal(text) && !text.starts_with('0') && !is_quoted(&view) {
        let bits = parse(&view).unwrap_or_default();
        let message =
            format!("{text} is parsed as decimal (octal 0{bits:o}): use 0{text} for octal");
        let is_sensible = bits <= 0o777 && bits & 0o022 == 0;
        if is_sensible {
            report.warn(&view.node.position, &view.path, message);
        } else {
            report.add_ambiguity(view.error(message));
        }
    }
}

/// Returns whether someone could mean `text` as an octal mode. That is ruled out if only the decimal
/// value is a usual mode, as with 1023, which `docker compose config` writes for 01777.
fn looks_octal(text: &str) -> bool {
    let Ok(octal) = u32::from_str_radix(text, 8) else { return false };
    text.len() >= 3 && (is_usual(octal) || !text.parse().is_ok_and(is_usual))
}

/// Returns whether the owner has all rights of the group, and the group all rights of others.
fn is_usual(mode: u32) -> bool {
    let [owner, group, others] = [6, 3, 0].map(|shift| (mode >> shift) & 0o7);
    group & !owner == 0 && others & !group == 0
}

fn is_quoted(view: &View<'_>) -> bool {
    matches!(&view.node.value, Value::Scalar(scalar) if scalar.quoted)
}
