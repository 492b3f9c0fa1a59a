//! Variable interpolation: `$VAR`, `${VAR}`, `${VAR:-default}` and related forms as in
//! `docker stack deploy`, plus the nested defaults and `:+` of `docker compose`. Only `${…}` is
//! expanded inside a default, so `${AUTH:-me:$2y$05$x}` needs no escaping. The caller provides the
//! environment, and rejects the forms that the result lists as different in Compose.

use std::collections::BTreeMap;

/// Maximum nesting depth of defaults.
const MAX_DEPTH: usize = 16;
/// Maximum size of an interpolated string in bytes, equal to the file size limit. Without a limit,
/// referencing a large variable many times could exhaust memory.
pub(crate) const MAX_LENGTH: usize = 4 << 20;
/// Maximum number of characters of an invalid placeholder to include in an error.
const MAX_EXCERPT_CHARS: usize = 40;

/// Result of interpolating a string.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Interpolated {
    /// The interpolated string.
    pub text: String,
    /// The variables on which the result depends, with or without a value.
    pub references: Vec<String>,
    /// Unset variables without a default, which were replaced with an empty string.
    pub unset_variables: Vec<String>,
    /// The name and the operator of each unbraced placeholder whose suffix was parsed as a default,
    /// such as `$TAG-x`.
    pub unbraced_defaults: Vec<(String, String)>,
    /// Sequences left unexpanded only because they are inside a default: `$$`, and `$NAME` for a
    /// defined variable.
    pub unexpanded: Vec<String>,
}

/// An interpolation error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InterpolateError {
    /// The placeholder syntax is invalid.
    #[error("invalid interpolation format: \"{0}\"; you may need to escape any $ with another $")]
    InvalidTemplate(String),
    /// The variable in `${VAR:?message}` is not set.
    #[error("required variable {name} is missing a value{}{message}", if message.is_empty() { "" } else { ": " })]
    RequiredMissing {
        /// Variable name.
        name: String,
        /// Error message specified in the placeholder.
        message: String,
    },
    /// The result exceeds the size limit.
    #[error("interpolated value is longer than {MAX_LENGTH} bytes")]
    TooLong,
}

/// Substitutes the variables in `template` with values from `env`.
///
/// As in `docker stack deploy`, if an unbraced name is followed by a default operator, the input up
/// to the next `}` is parsed as its default.
pub fn interpolate(
    template: &str,
    env: &BTreeMap<String, String>,
) -> Result<Interpolated, InterpolateError> {
    Interpolator { env, dialect: Dialect::Swarm, out: Interpolated::default() }.run(template)
}

/// Like [`interpolate`], for `.env` files, which only Compose reads. An unbraced name has no default,
/// and a default is expanded, except for the unset variables that `unexpanded` then lists.
pub fn interpolate_as_compose(
    template: &str,
    env: &BTreeMap<String, String>,
) -> Result<Interpolated, InterpolateError> {
    Interpolator { env, dialect: Dialect::Compose, out: Interpolated::default() }.run(template)
}

/// Returns the length of the `${…}` placeholder at the start of `text`.
pub(crate) fn braced_length(text: &str) -> Option<usize> {
    let inside = text.strip_prefix("${")?;
    let end = find_closing_brace(inside).ok()??;
    Some("${".len() + end + "}".len())
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Dialect {
    Swarm,
    Compose,
}

struct Interpolator<'a> {
    env: &'a BTreeMap<String, String>,
    dialect: Dialect,
    out: Interpolated,
}

impl<'a> Interpolator<'a> {
    fn run(mut self, template: &str) -> Result<Interpolated, InterpolateError> {
        self.out.text = self.expand(template, 0)?;
        Ok(self.out)
    }

    fn expand(&mut self, template: &str, depth: usize) -> Result<String, InterpolateError> {
        let mut text = String::with_capacity(template.len());
        let mut rest = template;
        while let Some(dollar) = rest.find('$') {
            text.push_str(&rest[..dollar]);
            let placeholder = &rest[dollar..];
            let after_dollar = &placeholder[1..];

            if let Some(escaped) = after_dollar.strip_prefix('$') {
                text.push('$');
                rest = escaped;
            } else if let Some(inside) = after_dollar.strip_prefix('{') {
                // If a nested `${` is never closed, the first `}` ends the placeholder.
                let end = match find_closing_brace(inside) {
                    Ok(Some(end)) => end,
                    Ok(None) => inside.find('}').ok_or_else(|| invalid_template(placeholder))?,
                    Err(TooDeep) => return Err(invalid_template(placeholder)),
                };
                let braced = &placeholder[.."${".len() + end + "}".len()];
                text.push_str(&self.evaluate(&inside[..end], braced, depth)?);
                rest = &inside[end + 1..];
            } else if name_length(after_dollar) == 0 {
                // As in Compose, a dollar sign that starts no placeholder is literal.
                text.push('$');
                rest = after_dollar;
            } else {
                let end = self.scan_unbraced(after_dollar);
                text.push_str(&self.evaluate(&after_dollar[..end], placeholder, depth)?);
                rest = &after_dollar[end..];
            }

            check_length(&text)?;
        }

        text.push_str(rest);
        Ok(text)
    }

    /// Expands a default value.
    fn expand_default(&mut self, text: &str, depth: usize) -> Result<String, InterpolateError> {
        // A default that is only the name of a defined variable is a reference, as in Compose, and
        // not a password.
        if let Some(name) = text.strip_prefix('$')
            && let Some(value) = self.env.get(name)
        {
            self.out.references.push(name.to_owned());
            return Ok(value.clone());
        }

        let mut out = String::with_capacity(text.len());
        let mut rest = text;
        while let Some(dollar) = rest.find('$') {
            out.push_str(&rest[..dollar]);
            rest = &rest[dollar..];
            let length = match braced_length(rest) {
                Some(length) => {
                    let body = &rest[2..length - 1];
                    out.push_str(&self.evaluate(body, &rest[..length], depth)?);
                    length
                }
                None => {
                    let length =
                        if rest.starts_with("$$") { 2 } else { 1 + name_length(&rest[1..]) };
                    out.push_str(self.expand_unbraced_in_default(&rest[..length]));
                    length
                }
            };

            check_length(&out)?;
            rest = &rest[length..];
        }

        out.push_str(rest);
        Ok(out)
    }

    /// Returns the text for `sequence` in a default, which is `$$`, `$NAME` or `$`. Records the
    /// sequence if Compose would replace it, but the dialect does not.
    fn expand_unbraced_in_default<'s>(&mut self, sequence: &'s str) -> &'s str
    where
        'a: 's,
    {
        let replacement = match &sequence[1..] {
            "" => return sequence,
            "$" => Some("$"),
            name => {
                self.out.references.push(name.to_owned());
                self.env.get(name).map(String::as_str)
            }
        };

        match (self.dialect, replacement) {
            (Dialect::Compose, Some(value)) => return value,
            // An unset name is probably part of a password hash.
            (Dialect::Swarm, None) => {}
            _ => self.out.unexpanded.push(sequence.to_owned()),
        }
        sequence
    }

    /// Returns the length of an unbraced placeholder, excluding the dollar sign. Records the
    /// placeholder if its suffix is parsed as a default.
    fn scan_unbraced(&mut self, after_dollar: &str) -> usize {
        let name_len = name_length(after_dollar);
        let tail = &after_dollar[name_len..];
        let operator = ["-", "?", ":-", ":?"].into_iter().find(|text| tail.starts_with(text));
        let Some(operator) = operator.filter(|_| self.dialect == Dialect::Swarm) else {
            return name_len;
        };

        self.out.unbraced_defaults.push((after_dollar[..name_len].to_owned(), operator.to_owned()));
        after_dollar.find('}').unwrap_or(after_dollar.len())
    }

    /// Evaluates a placeholder body such as `VAR` or `VAR:-default`.
    fn evaluate(
        &mut self,
        body: &str,
        placeholder: &str,
        depth: usize,
    ) -> Result<String, InterpolateError> {
        let (name, rest) = body.split_at(name_length(body));
        if name.is_empty() || depth > MAX_DEPTH {
            return Err(invalid_template(placeholder));
        }
        self.out.references.push(name.to_owned());

        // As in the shell, a colon before the operator makes an empty variable count as unset.
        let (empty_is_unset, operator) = match rest.strip_prefix(':') {
            Some(operator) => (true, operator),
            None => (false, rest),
        };
        let value = self.env.get(name).filter(|value| !(empty_is_unset && value.is_empty()));
        let argument = operator.get(1..).unwrap_or_default();

        match (operator.chars().next(), value) {
            (None, _) if empty_is_unset => Err(invalid_template(placeholder)),
            (None, Some(value)) | (Some('-' | '?'), Some(value)) => Ok(value.clone()),
            (None, None) => {
                self.out.unset_variables.push(name.to_owned());
                Ok(String::new())
            }
            (Some('-'), None) => self.expand_default(argument, depth + 1),
            (Some('+'), Some(_)) => self.expand(argument, depth + 1),
            (Some('+'), None) => Ok(String::new()),
            (Some('?'), None) => Err(InterpolateError::RequiredMissing {
                name: name.to_owned(),
                message: argument.to_owned(),
            }),
            (Some(_), _) => Err(invalid_template(placeholder)),
        }
    }
}

/// Creates a syntax error, truncating the placeholder if it is long.
fn invalid_template(placeholder: &str) -> InterpolateError {
    let line = placeholder.lines().next().unwrap_or_default();
    let mut excerpt: String = line.chars().take(MAX_EXCERPT_CHARS).collect();
    if excerpt.len() < placeholder.len() {
        excerpt.push('…');
    }
    InterpolateError::InvalidTemplate(excerpt)
}

/// Returns the length of the variable name at the start of `text`.
pub(crate) fn name_length(text: &str) -> usize {
    let is_name = |c: char| c == '_' || c.is_ascii_alphanumeric();
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        return 0;
    }
    text.find(|c| !is_name(c)).unwrap_or(text.len())
}

fn check_length(text: &str) -> Result<(), InterpolateError> {
    if text.len() > MAX_LENGTH { Err(InterpolateError::TooLong) } else { Ok(()) }
}

/// Error for placeholders nested deeper than `MAX_DEPTH`.
struct TooDeep;

/// Returns the offset of the `}` that closes a placeholder. As in Compose, a default can have pairs
/// of braces, as in `${OPTIONS:-{}}`. A single `{` is literal.
fn find_closing_brace(text: &str) -> Result<Option<usize>, TooDeep> {
    match scan_braces(text, true) {
        Ok(Some(end)) => Ok(Some(end)),
        Ok(None) | Err(TooDeep) => scan_braces(text, false),
    }
}

/// Returns the offset of the first `}` that closes no nested placeholder, and no plain brace if
/// `pairs_plain_braces` is set. The depth limit prevents quadratic scanning of input that contains
/// many unclosed placeholders.
fn scan_braces(text: &str, pairs_plain_braces: bool) -> Result<Option<usize>, TooDeep> {
    let mut nesting_depth = 0_usize;
    let mut bytes = text.bytes().enumerate().peekable();
    while let Some((index, byte)) = bytes.next() {
        match (byte, bytes.peek()) {
            // `$$` is an escaped dollar sign, so `$${` opens nothing.
            (b'$', Some((_, b'$'))) => {
                bytes.next();
            }
            (b'$', Some((_, b'{'))) => {
                nesting_depth += 1;
                bytes.next();
            }
            (b'{', _) if pairs_plain_braces => nesting_depth += 1,
            (b'}', _) if nesting_depth == 0 => return Ok(Some(index)),
            (b'}', _) => nesting_depth -= 1,
            _ => {}
        }
        if nesting_depth > MAX_DEPTH {
            return Err(TooDeep);
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn env() -> BTreeMap<String, String> {
        [("TAG", "v9"), ("EMPTY", "")].map(|(k, v)| (k.into(), v.into())).into()
    }

    /// The first nine cases are from the Compose conformance suite.
    #[test]
    fn interpolates_all_placeholder_forms() {
        for (template, expected) in [
            ("img:${EMPTY}", "img:"),
            ("${NOPE-d1}", "d1"),
            ("${EMPTY:-d1}", "d1"),
            ("${EMPTY:-/a:-b}", "/a:-b"),
            ("$${TAG}", "${TAG}"),
            ("a-$TAG-b", "a-v9"),
            ("$TAG", "v9"),
            ("${TAG}-b", "v9-b"),
            ("x$NOPE/y", "x/y"),
            ("$NOPE-b", "b"),
            ("$NOPE:-b}c", "b}c"),
            ("$TAG:80", "v9:80"),
            ("${EMPTY-d1}", ""),
            ("${NOPE:-{}}", "{}"),
            ("${TAG:-{{.Node.Hostname}}}", "v9"),
            ("${NOPE:-a{b}", "a{b"),
            ("${NOPE:-${TAG}}", "v9"),
            ("${NOPE:-a${NOPE:-b${TAG}c}d}", "abv9cd"),
            ("${TAG:+set}${EMPTY:+set}${EMPTY+there}${NOPE+there}", "setthere"),
            ("${TAG:?must}", "v9"),
            ("$$", "$"),
            ("${NOPE:-me:$2y$05$abc/def}", "me:$2y$05$abc/def"),
            ("${NOPE:-$TAG$$x$${TAG}}", "$TAG$$x$${TAG}"),
            ("${NOPE:-a${b}", "a${b"),
            ("${TAG:+-$TAG}", "-v9"),
            ("no variables", "no variables"),
            ("ü$TAG", "üv9"),
        ] {
            assert_eq!(interpolate(template, &env()).unwrap().text, expected, "{template}");
        }
    }

    #[test]
    fn dollar_sign_without_a_name_is_literal() {
        for template in ["$", "a$ b", "$5", "$(date)", "^a$|b"] {
            assert_eq!(interpolate(template, &env()).unwrap().text, template);
        }
    }

    #[test]
    fn default_that_is_only_a_defined_variable_is_expanded() {
        let expand = |template| interpolate(template, &env()).unwrap().text;
        assert_eq!(expand("${NOPE:-$TAG}"), expand("$TAG"));
        assert_eq!(expand("${NOPE:-$GONE}"), "$GONE");
    }

    #[test]
    fn rejects_invalid_placeholders() {
        for template in ["${}", "${ TAG}", "${TAG", "${TAG!x}", "${TAG:}", "${1A}", "${TAGé}"] {
            let error = interpolate(template, &env()).unwrap_err();
            assert!(matches!(error, InterpolateError::InvalidTemplate(_)), "{template}: {error}");
        }
    }

    #[test]
    fn required_variable_error_includes_custom_message() {
        for (template, name, message) in
            [("${EMPTY:?set EMPTY}", "EMPTY", "set EMPTY"), ("${NOPE?gone}", "NOPE", "gone")]
        {
            let error = interpolate(template, &env()).unwrap_err();
            let expected = format!("required variable {name} is missing a value: {message}");
            assert_eq!(error.to_string(), expected);
        }

        let error = interpolate("${NOPE:?}", &env()).unwrap_err();
        assert_eq!(error.to_string(), "required variable NOPE is missing a value");
    }

    #[test]
    fn reports_missing_variables_and_unbraced_defaults() {
        let result = interpolate("$NOPE ${GONE} $TAG-x", &env()).unwrap();
        assert_eq!(result.unset_variables, ["NOPE", "GONE"]);
        assert_eq!(result.unbraced_defaults, [("TAG".to_owned(), "-".to_owned())]);
        let result = interpolate("${NOPE:-$TAG $GONE $$}", &env()).unwrap();
        assert_eq!(result.unexpanded, ["$TAG", "$$"]);
    }

    #[test]
    fn truncates_invalid_placeholder_in_error() {
        let template = format!("${{(a\n{}", "b\n".repeat(1000));
        let message = interpolate(&template, &env()).unwrap_err().to_string();
        assert!(message.starts_with("invalid interpolation format: \"${(a…\"; you"), "{message}");
    }

    #[test]
    fn rejects_excessive_nesting_quickly() {
        let nested = format!("{}x{}", "${A:-".repeat(5000), "}".repeat(5000));
        for template in [nested, "${A:-${b}".repeat(100_000), "${".repeat(1 << 20)] {
            assert!(interpolate(&template, &env()).is_err());
        }
        let template = format!("${{A:-{}}}", "${A:-x}".repeat(100_000));
        assert!(interpolate(&template, &env()).is_ok());
        let cpu_time = nix::time::ClockId::CLOCK_THREAD_CPUTIME_ID.now().unwrap();
        assert!(cpu_time.tv_sec() < 5, "used {cpu_time} of CPU time");
    }

    #[test]
    fn limits_size_of_interpolated_value() {
        let env = [("A".to_owned(), "x".repeat(1 << 20))].into();
        for template in ["$A".repeat(1 << 20), format!("${{B:-{}}}", "${A}".repeat(1 << 20))] {
            assert_eq!(interpolate(&template, &env), Err(InterpolateError::TooLong));
        }
    }
}
