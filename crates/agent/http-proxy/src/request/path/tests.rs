use proptest::prelude::*;

use super::*;

#[test]
fn normalizes_equivalent_spellings() {
    for (path, expected) in [
        ("/a/./b/../c", "/a/c"),
        ("/../../a", "/a"),
        ("/a/..", "/"),
        ("/a/b/.", "/a/b/"),
        ("//a///b//", "/a/b/"),
        ("/a//../b", "/b"),
        ("/a/%2e%2E/b", "/b"),
        ("/a/.%2e/b", "/b"),
        ("/%61dmin%7e", "/admin~"),
        ("/a%2fb%c3%a9", "/a%2Fb%C3%A9"),
        ("/a\\b", "/a%5Cb"),
        ("/%25%32%65", "/%252e"),
    ] {
        assert_eq!(normalize(path).as_deref(), Ok(expected), "{path}");
    }
}

#[test]
fn keeps_legitimate_paths() {
    for path in [
        "/",
        "/a/",
        "/.well-known/a..b/...",
        "/projects/group%2Fname/files/.gitignore",
        "/@scope%2Fpackage",
        "/cart;jsessionid=1",
        "/a%20b/100%25/%3F%23/é",
        "/fetch/https%3A%2F%2Fexample.com%2F",
    ] {
        assert!(matches!(normalize(path), Ok(Cow::Borrowed(same)) if same == path), "{path}");
    }
}

#[test]
fn rejects_malformed_paths_and_concealed_dot_segments() {
    let malformed = ["", "*", "a", "/%", "/%4", "/%zz", "/%%32%65", "/%+1", "/a%00", "/%u002e"];
    let concealed =
        ["/a/..%2fb", "/a%2F%2e%2e/b", "/a/..\\b", "/a/..%5cb", "/a/..;/b", "/a/.%3Bx/b", "/a%2F."];
    for path in malformed.into_iter().chain(concealed) {
        assert_eq!(normalize(path), Err(InvalidPath), "{path}");
    }
}

#[test]
fn interpretations_cover_both_orders_of_decoding() {
    assert!(interpretations("/a%20b").is_empty());
    let paths = interpretations("/;x%2Fa/b");
    assert!(paths.contains(&"/b".to_owned()) && paths.contains(&"/a/b".to_owned()), "{paths:?}");
}

#[test]
fn comparable_form_keeps_separators_encoded() {
    assert_eq!(&*comparable("/%40a%C3%A9%2F%252F"), "/@aé%2F%252F".as_bytes());
}

proptest! {
    #[test]
    fn result_is_stable_and_has_no_dot_segment(
        path in "/(/|\\.|\\.\\.|%2e|%2f|%5c|%3b|%25|\\\\|;|%|a|2|é){0,12}",
    ) {
        if let Ok(normalized) = normalize(&path) {
            prop_assert_eq!(normalize(&normalized).unwrap().into_owned(), normalized.to_string());
            prop_assert!(!normalized.contains("//"));
            let decoded = percent_encoding::percent_decode_str(&normalized).decode_utf8_lossy();
            for segment in decoded.split(['/', '\\']) {
                prop_assert!(!matches!(without_parameters(segment), "." | ".."));
            }
        }
    }
}
