//! Media type and syntax checks for JSON request bodies, with Docker's error messages.
//!
//! In Docker: <https://github.com/moby/moby/blob/v28.5.2/api/server/httputils/httputils.go>.

use axum::http::HeaderValue;
use serde::Deserialize;
use serde_json::{Deserializer, Value};

use crate::error::{Error, Result};

/// Fails unless the media type is JSON. This also keeps browsers from sending a body without a CORS
/// preflight request.
pub fn check_content_type(header: Option<&HeaderValue>) -> Result<()> {
    let text = String::from_utf8_lossy(header.map_or(&[][..], HeaderValue::as_bytes));
    let problem = match text.split(';').next().unwrap_or_default().trim() {
        media_type if media_type.eq_ignore_ascii_case("application/json") => return Ok(()),
        "" => "malformed",
        _ => "unsupported",
    };
    let message = format!("{problem} Content-Type header ({text}): must be 'application/json'");
    Err(Error::invalid(message))
}

/// Parses exactly one JSON value.
pub fn parse(json: &[u8]) -> Result<Value> {
    let mut deserializer = Deserializer::from_slice(json);
    let value = Value::deserialize(&mut deserializer).map_err(|error| {
        Error::invalid(match unexpected_character(json, &error) {
            Some(summary) => format!("invalid JSON: {summary} ({error})"),
            None => format!("invalid JSON: {error}"),
        })
    })?;

    deserializer.end().map_err(|_| Error::invalid("unexpected content after JSON"))?;
    Ok(value)
}

/// Describes a character that cannot start the key or value that is expected at the position of
/// `error`.
fn unexpected_character(json: &[u8], error: &serde_json::Error) -> Option<String> {
    if !error.is_syntax() {
        return None;
    }

    // Lines and columns count from 1.
    let preceding_lines =
        json.split_inclusive(|byte| *byte == b'\n').take(error.line().checked_sub(1)?);
    let line_start: usize = preceding_lines.map(<[u8]>::len).sum();
    let offset = line_start + error.column().checked_sub(1)?;
    let character = char::from(*json.get(offset)?);

    let expected = match json[..offset].trim_ascii_end().last() {
        Some(b'{') => "object key string",
        None | Some(b':' | b'[') => "value",
        Some(_) => return None,
    };
    Some(format!("invalid character {character:?} looking for beginning of {expected}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn syntax_errors_name_the_problem() {
        for (json, expected) in [
            ("{\n invalid", "invalid character 'i' looking for beginning of object key string"),
            (r#"{"a": x}"#, "invalid character 'x' looking for beginning of value"),
            ("{", "invalid JSON: EOF"),
            ("{} trailing", "unexpected content after JSON"),
        ] {
            let message = parse(json.as_bytes()).unwrap_err().message;
            assert!(message.contains(expected), "{message}");
        }
    }

    #[test]
    fn media_type_parameters_and_case_are_ignored() {
        let check = |text| check_content_type(Some(&HeaderValue::from_static(text)));
        assert!(check("Application/JSON; charset=utf-8").is_ok());
        assert!(check("text/plain").is_err() && check_content_type(None).is_err());
    }
}
