//! Formats floating-point numbers like Go's `strconv`.

/// Default number of digits after the decimal point, and the exponent from which `%g` uses
/// scientific notation.
const DEFAULT_PRECISION: usize = 6;

/// Formats the absolute value of `number`. Returns `None` if the verb does not apply to floats.
pub fn format(number: f64, verb: char, precision: Option<usize>) -> Option<String> {
    let number = number.abs();
    let digits = precision.unwrap_or(DEFAULT_PRECISION);
    let text = match verb {
        'f' | 'F' => format!("{number:.digits$}"),
        'e' | 'E' => {
            let (mantissa, exponent) = decompose(number, Some(digits));
            scientific(&mantissa, exponent)
        }
        'g' | 'G' | 'v' => compact(number, precision.map(|digits| digits.max(1))),
        _ => return None,
    };
    Some(if verb.is_ascii_uppercase() { text.to_ascii_uppercase() } else { text })
}

/// Returns the mantissa with `digits` decimals, or with as few as identify the number, and the
/// exponent.
fn decompose(number: f64, digits: Option<usize>) -> (String, i32) {
    let text = match digits {
        Some(digits) => format!("{number:.digits$e}"),
        None => format!("{number:e}"),
    };
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    (mantissa.to_owned(), exponent.parse().unwrap_or_default())
}

fn scientific(mantissa: &str, exponent: i32) -> String {
    format!("{mantissa}e{exponent:+03}")
}

/// `%g`: scientific notation for large and small exponents, without trailing zeros.
fn compact(number: f64, significant: Option<usize>) -> String {
    let (mantissa, exponent) = decompose(number, significant.map(|digits| digits - 1));
    let mantissa = if mantissa.contains('.') {
        mantissa.trim_end_matches('0').trim_end_matches('.')
    } else {
        &mantissa
    };

    let threshold = i32::try_from(significant.unwrap_or(DEFAULT_PRECISION)).unwrap_or(i32::MAX);
    if !(-4..threshold).contains(&exponent) {
        return scientific(mantissa, exponent);
    }

    let decimals = i32::try_from(mantissa.len().saturating_sub("0.".len())).unwrap_or_default();
    let decimals = usize::try_from(decimals - exponent).unwrap_or_default();
    format!("{number:.decimals$}")
}
