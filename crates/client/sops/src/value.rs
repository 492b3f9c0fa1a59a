//! Typed scalar values.

/// A scalar of a document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// A string, which is not necessarily UTF-8.
    Text(Vec<u8>),
    /// A number or timestamp in the canonical form that the MAC covers.
    Literal(String),
    Bool(bool),
    Null,
    Comment(String),
    /// A mapping or list without entries.
    Empty,
}

impl Value {
    pub fn text(text: &str) -> Self {
        Self::Text(text.as_bytes().to_vec())
    }

    /// Parses an unquoted JSON or YAML scalar. Timestamps remain text, because the MAC covers them
    /// as written.
    pub fn from_plain(text: &str) -> Self {
        match text {
            "" | "~" | "null" | "Null" | "NULL" => Self::Null,
            "true" | "True" | "TRUE" => Self::Bool(true),
            "false" | "False" | "FALSE" => Self::Bool(false),
            ".inf" => Self::Literal("+Inf".into()),
            "-.inf" => Self::Literal("-Inf".into()),
            ".nan" => Self::Literal("NaN".into()),
            _ => match canonical_number(text) {
                Some(number) => Self::Literal(number),
                None => Self::text(text),
            },
        }
    }

    /// Returns the bytes that the value contributes to the MAC.
    pub fn mac_bytes(&self) -> &[u8] {
        match self {
            Self::Text(bytes) => bytes,
            Self::Literal(text) => text.as_bytes(),
            Self::Bool(true) => b"True",
            Self::Bool(false) => b"False",
            Self::Null | Self::Comment(_) | Self::Empty => b"",
        }
    }

    /// Returns the value without quotes.
    pub fn to_bytes(&self) -> Vec<u8> {
        match self {
            Self::Bool(value) => value.to_string().into_bytes(),
            other => other.mac_bytes().to_vec(),
        }
    }
}

/// Formats a decimal number without an exponent or redundant digits.
pub fn canonical_number(text: &str) -> Option<String> {
    // As an integer, negative zero would lose its sign.
    if text != "-0"
        && let Ok(integer) = text.parse::<i64>()
    {
        return Some(integer.to_string());
    }

    let is_numeric = text.bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte));
    let float: f64 = text.parse().ok()?;
    (is_numeric && float.is_finite()).then(|| float.to_string())
}
