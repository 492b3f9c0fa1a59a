//! Env files as `docker stack deploy` and `service create --env-file` read them: what stands after
//! the first `=` is the value, word for word, with its dollar signs, quotes, blanks and hashes.
//!
//! Pure; `files` reads them from disk. What is told of a line never holds its value: env files hold
//! passwords.

/// A line that is no variable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct EnvFileError {
    /// From 1.
    pub line: usize,
    /// What is wrong with it.
    pub message: String,
}

/// What a file says.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EnvFile {
    /// In the order of the lines.
    pub variables: Vec<(String, String)>,
    /// Lines that may mean something else than they do, as `line 3: …`.
    pub warnings: Vec<String>,
}

/// Reads the text. A name alone has the value that `own`, the caller's environment, has for it, and
/// is left out where that has none.
pub fn parse(text: &str, lookup: impl Fn(&str) -> Option<String>) -> Result<EnvFile, EnvFileError> {
    let mut file = EnvFile::default();
    let text = text.trim_start_matches('\u{feff}');
    for (index, line) in text.split('\n').enumerate() {
        let number = index + 1;
        let line = line.strip_suffix('\r').unwrap_or(line).trim_start_matches([' ', '\t']);
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (name, value) = match line.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (line, None),
        };
        check_name(name).map_err(|message| EnvFileError { line: number, message })?;
        let is_quoted = value.as_deref().is_some_and(is_quoted);
        match value.or_else(|| lookup(name)) {
            Some(value) if value.contains('\0') => {
                let message = format!("the value of {name} has a NUL character in it");
                return Err(EnvFileError { line: number, message });
            }
            Some(value) => file.variables.push((name.to_owned(), value)),
            // The line may be a piece of a key that spans several: it is not shown.
            None => file.warnings.push(format!(
                "line {number}: a name without a value, and the environment has none for it: it is \
                 left out"
            )),
        }
        if is_quoted {
            file.warnings.push(format!(
                "line {number}: the quotes around {name} are part of its value: remove them if \
                 they are not meant"
            ));
        }
    }
    Ok(file)
}

fn check_name(name: &str) -> Result<(), String> {
    let is_invalid = |c: char| c.is_whitespace() || c.is_control();
    match name.strip_prefix("export ") {
        Some(_) => Err("remove \"export\": want NAME=VALUE".into()),
        None if name.is_empty() => Err("a value without a name: want NAME=VALUE".into()),
        None if name.contains(is_invalid) => {
            Err("a name with a blank in it: want NAME=VALUE".into())
        }
        None => Ok(()),
    }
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
        assert!(file.warnings[1].starts_with("line 3: a name without"), "{:?}", file.warnings);
        assert!(!file.warnings.join("").contains("s3cret"));
    }

    #[test]
    fn errors_include_line_but_not_value() {
        for (text, expected) in [
            ("A=1\nB C=s3cret", "line 2: a name with a blank"),
            ("A=1\n\n=s3cret", "line 3: a value without a name"),
            ("export A=s3cret", "line 1: remove \"export\""),
            ("A=s3cret\0", "line 1: the value of A has a NUL"),
        ] {
            let message = parse(text, |_| None).unwrap_err().to_string();
            assert!(message.starts_with(expected), "{text:?}: {message}");
            assert!(!message.contains("s3cret"), "{message}");
        }
    }
}
