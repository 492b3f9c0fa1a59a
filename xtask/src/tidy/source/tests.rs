//! Tests for source file parsing.

use super::*;

const TEXT: &str = r#"//! Doc.
#![forbid(unsafe_code)]

mod inner;

/// Doc of a function.
fn long(
    a: u8,
) -> u8 {
    let b = "x.unwrap()"; // and y.unwrap()
    #[expect(clippy::unwrap_used, reason = "it is there")]
    let c = a.checked_add(1).unwrap();
    unsafe { c }
}

#[derive(Debug, thiserror::Error)]
enum E {
    #[error("no such {0}")]
    Missing(String),
}

#[cfg(test)]
mod tests {
    mod bed;
    #[inline]
    #[test]
    fn t() { x.unwrap() }
}
"#;

fn source() -> Source {
    Source::parse("crates/a/src/b.rs", TEXT).unwrap()
}

#[test]
fn detects_inner_attributes() {
    let outline = source().outline;
    assert!(outline.has_module_doc && outline.forbids_unsafe);
    let bare = Source::parse("b.rs", "/// Not of the module.\nfn f() {}").unwrap().outline;
    assert!(!bare.has_module_doc && !bare.forbids_unsafe);
}

#[test]
fn finds_unsafe_blocks() {
    let outline = source().outline;
    assert_eq!(outline.unsafe_blocks, [13]);
}

#[test]
fn ignores_strings_and_comments() {
    assert_eq!(source().find_tokens(&[".", "unwrap", "("]), [12, 27]);
}

#[test]
fn detects_tests_by_attribute() {
    let source = source();
    assert!(!source.in_test(10) && source.in_test(27));
    assert_eq!(source.test_modules(), ["crates/a/src/b/tests/bed"]);
}

#[test]
fn extracts_error_messages() {
    let outline = source().outline;
    assert_eq!((outline.errors[0].text.as_str(), outline.errors[0].line), ("no such {0}", 18));
}

#[test]
fn cfg_not_test_is_not_test_code() {
    let source = Source::parse("a.rs", "#[cfg(not(test))]\nfn f() {}").unwrap();
    assert!(!source.in_test(2));
}
