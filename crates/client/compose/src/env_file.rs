//! Env file parser compatible with `docker stack deploy` and `service create --env-file`. The value
//! is the verbatim text after the first `=`, including dollar signs, quotes, whitespace and `#`.
//!
//! This module performs no I/O; `files` reads the files. Errors and warnings never include values,
//! because env files contain passwords.

/// An invalid line in an env file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct EnvFileError {
    /// Line number, starting at 1.
    pub line: usize,
    /// Description of the error.
    pub message: String,
}

/// A parsed env file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EnvFile {
    /// Variables in file order.
    pub variables: Vec<(String, String)>,
    /// Warnings about likely mistakes, formatted as `line 3: …`.
    pub warnings: Vec<String>,
}

/// Parses an env file. A name without a value is resolved with `lookup`, the caller's environment,
/// and is skipped if unset.
pub fn parse(text: &str, lookup: impl Fn(&str) -> Option<String>) -> Result<EnvFile, EnvFileError> {
    let mut file = EnvFile::default();
    // Some Windows editors start a file with a byte order mark.
    let text = text.trim_start_matches('\u{feff}');
    for (index, line) in text.split('\n').enumerate() {
        let line_number = index + 1;
        let line = line.strip_suffix('\r').unwrap_or(line).trim_start_matches([' ', '\t']);
        if line.is_empty() || line.starts_with('#') {
            continue;
        }

        let (name, value) = match line.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (line, None),
        };
        check_name(name)
            .map_err(|error| EnvFileError { line: line_number, message: error.to_string() })?;

        let is_quoted = value.as_deref().is_some_and(is_quoted);
        match value.or_else(|| lookup(name)) {
            Some(value) if value.contains('\0') => {
                let message = format!("value of {name} contains a NUL character");
                return Err(EnvFileError { line: line_number, message });
            }
            Some(value) => file.variables.push((name.to_owned(), value)),
            // Omit the name, because the line may be part of a multi-line private key.
            None => file.warnings.push(format!(
                "line {line_number}: variable has no value and is not set in the environment: \
                 skipping it"
            )),
        }

        if is_quoted {
            file.warnings.push(format!(
                "line {line_number}: the quotes around {name} are part of its value: remove them \
                 if this is not intended"
            ));
        }
    }

    Ok(file)
}

/// The reason why the text before `=` is not a variable name.
#[derive(Debug, thiserror::Error)]
enum NameError {
    #[error("remove \"export\": expected NAME=VALUE")]
    Export,
    #[error("missing variable name: expected NAME=VALUE")]
    Missing,
    #[error("variable name contains whitespace: expected NAME=VALUE")]
    Whitespace,
}

fn check_name(name: &str) -> Result<(), NameError> {
    if name.starts_with("export ") {
        return Err(NameError::Export);
    }
    if name.is_empty() {
        return Err(NameError::Missing);
    }
    if name.contains(|c: char| c.is_whitespace() || c.is_control()) {
        return Err(NameError::Whitespace);
    }
    Ok(())
}

fn is_quoted(value: &str) -> bool {
    ['"', '\''].into_iter().any(|q| value.len() > 1 && value.starts_with(q) && value.ends_with(q))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> EnvFile {
        parse(text, |name| (name == "HOST").then(|| "db".to_owned())).unwrap()
    }

    #[test]
    fn values_are_read_verbatim() {
        for value in [
            "tiger$Forest9",
            "$apr1$Qx7d$abcDEF",
            "$$",
            "${HOST}",
            "a # b",
            "#",
            "trailing  ",
            "\tx",
            "'x'y",
            "a=b==",
            "x\\n",
            "ü€\u{200b}",
            "",
            "010",
            "yes",
            "{\"a\": \"b\"}",
        ] {
            for end in ["", "\n", "\r\n", "\r"] {
                let file = read(&format!("# c\n\n  A={value}{end}"));
                assert_eq!(file.variables, [("A".to_owned(), value.to_owned())], "{value:?}");
                assert!(file.warnings.is_empty(), "{:?}", file.warnings);
            }
        }
    }

    #[test]
    fn warnings_do_not_include_values() {
        let file = read("\u{feff}A=\"s3cret\"\r\nHOST\r\nMIIEs3cret+/\r\n");
        let expected = [("A", "\"s3cret\""), ("HOST", "db")].map(|(k, v)| (k.into(), v.into()));
        assert_eq!(file.variables, expected);
        assert_eq!(file.warnings.len(), 2, "{:?}", file.warnings);
        assert!(file.warnings[0].starts_with("line 1: the quotes around A"), "{:?}", file.warnings);
        assert!(
            file.warnings[1].starts_with("line 3: variable has no value"),
            "{:?}",
            file.warnings
        );
        assert!(!file.warnings.join("").contains("s3cret"));
    }

    #[test]
    fn errors_include_line_but_not_value() {
        for (text, expected) in [
            ("A=1\nB C=s3cret", "line 2: variable name contains whitespace"),
            ("A=1\n\n=s3cret", "line 3: missing variable name"),
            ("export A=s3cret", "line 1: remove \"export\""),
            ("A=s3cret\0", "line 1: value of A contains a NUL"),
        ] {
            let message = parse(text, |_| None).unwrap_err().to_string();
            assert!(message.starts_with(expected), "{text:?}: {message}");
            assert!(!message.contains("s3cret"), "{message}");
        }
    }
}
