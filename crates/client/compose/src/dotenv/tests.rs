use super::*;

fn read(text: &str) -> Result<Vec<Entry>, Error> {
    let variable = |name: &str, value: &str| [(name.to_owned(), value.to_owned())].into();
    parse(text, &variable("HOST", "db"), &variable("EARLIER", "staging"))
}

fn last(text: &str) -> Entry {
    read(text).unwrap().pop().unwrap()
}

#[test]
fn parses_all_line_forms() {
    for (text, expected) in [
        ("A=b", Some("b")),
        ("  export A = b ", Some("b")),
        ("A: b", Some("b")),
        ("A=", Some("")),
        ("A", None),
        ("A=b # c", Some("b")),
        ("A=#x7k", Some("#x7k")),
        ("A=b#c", Some("b#c")),
        ("A='b # ${HOST}'", Some("b # ${HOST}")),
        ("A='it\\'s'", Some("it's")),
        ("A='C:\\data\\'", Some("C:\\data\\")),
        ("A=\"b # ${HOST}\" # c", Some("b # db")),
        ("A=\"x\\ty\\\"\\${HOST}\\q\"", Some("x\ty\"${HOST}\\q")),
        ("A='two\r\nlines'\r\n", Some("two\nlines")),
        ("B=c\rA=b\r", Some("b")),
        ("A=${HOST}:${PORT:-1}", Some("db:1")),
        ("A=${URL:-pg://$HOST/$$}", Some("pg://db/$")),
        ("A=${HOST:-{}}", Some("db")),
        ("A=$HOST-1$HOST", Some("db-1db")),
        ("A='$HOST$$'", Some("$HOST$$")),
        ("A=a$$HOST", Some("a$HOST")),
        ("A=$5 ${} ${ $", Some("$5 ${} ${ $")),
        ("A=a=b", Some("a=b")),
        ("# \u{fffd}\r\n\r\nA=b # \u{fffd}\r\n", Some("b")),
    ] {
        let entry = last(text);
        assert_eq!((&*entry.name, entry.value.as_deref()), ("A", expected), "{text:?}");
        assert_eq!(entry.remarks, [], "{text:?}");
    }
}

#[test]
fn value_that_differs_from_compose_has_a_remark() {
    for (text, value, remark) in [
        ("A=tiger$Forest9", "tiger$Forest9", Remark::LiteralDollar),
        ("A=\"$apr1$Qx7d$abc\"", "$apr1$Qx7d$abc", Remark::LiteralDollar),
        ("A=${NOPE:-me:$2y$05$x}", "me:$2y$05$x", Remark::LiteralDollar),
        ("A=x${NOPE}y", "x${NOPE}y", Remark::UnsetVariable("NOPE".into())),
        ("A=\"C:\\bin\"", "C:\\bin", Remark::LiteralBackslash),
        ("A= # optional", "", Remark::Comment),
        ("A=b\t# c", "b", Remark::Comment),
        ("A = #x7k", "", Remark::AmbiguousComment),
    ] {
        let entry = last(text);
        assert_eq!((entry.value.as_deref(), entry.remarks), (Some(value), vec![remark]), "{text}");
    }
}

#[test]
fn only_fixed_variables_outrank_the_latest_line() {
    for (text, expected) in [
        ("HOST=file\nA=${HOST}", "db"),
        ("A=${EARLIER}", "staging"),
        ("EARLIER=production\nA=${EARLIER}", "production"),
        ("B=1\nB=2\nA=$B", "2"),
    ] {
        assert_eq!(last(text).value.as_deref(), Some(expected), "{text}");
    }
}

#[test]
fn limits_exponential_expansion() {
    let mut text = "A0=0123456789\n".to_owned();
    (0..100).for_each(|n| text.push_str(&format!("A{}=$A{n}${{A{n}}}\n", n + 1)));
    let error = read(&text).unwrap_err();
    assert!(error.line < 30 && error.kind == ErrorKind::TooLong, "{error}");
}

#[test]
fn errors_name_the_line() {
    for (text, line, kind) in [
        ("A=1\nB C=s3cret", 2, ErrorKind::Name),
        ("A=1\n\n=s3cret", 3, ErrorKind::Name),
        ("Logging:Level=debug", 1, ErrorKind::Name),
        ("A='s3cret", 1, ErrorKind::Unterminated('\'')),
        ("A='x' s3cret", 1, ErrorKind::AfterQuote),
        ("A=1\r\nB=s3cr\u{fffd}t", 2, ErrorKind::NotText),
        ("A\0=\0b\0", 1, ErrorKind::NotText),
    ] {
        assert_eq!(read(text), Err(Error { line, kind }), "{text:?}");
    }
}
