use super::*;

fn parse_ok(text: &str) -> Node {
    parse(&"f.yaml".into(), text).unwrap()
}

fn parse_error(text: &str) -> String {
    parse(&"f.yaml".into(), text).unwrap_err().to_string()
}

#[test]
fn records_key_and_value_positions() {
    let root = parse_ok("a:\n  b: c\n  d:\n    - e\n");
    let b = root.get("a").unwrap().get("b").unwrap();
    assert_eq!((b.position.line, b.position.column), (2, 6));
    let Value::Map(entries) = &root.get("a").unwrap().value else { panic!("expected a map") };
    assert_eq!((entries[1].position.line, entries[1].position.column), (3, 3));
}

#[test]
fn merge_keys_add_only_missing_entries() {
    let root = parse_ok(
        "x: &x {a: 1, b: 2}\ny: &y {b: 3, c: 4}\nz:\n  <<: [*x, *y]\n  a: own\nw:\n  b: w\n  <<: \
         *y\n",
    );
    let value_at =
        |map: &str, key: &str| root.get(map).unwrap().get(key).unwrap().scalar().unwrap();
    assert_eq!([value_at("z", "a"), value_at("z", "b"), value_at("z", "c")], ["own", "2", "4"]);
    assert_eq!([value_at("w", "b"), value_at("w", "c")], ["w", "4"]);
}

#[test]
fn quoted_merge_key_is_ordinary_key() {
    assert_eq!(parse_ok("\"<<\": a").get("<<").unwrap().scalar(), Some("a"));
}

#[test]
fn distinguishes_null_from_strings() {
    let root = parse_ok("a:\nb: ~\nc: ''\nd: 'null'\ne: !!str null\n");
    assert!(root.get("a").unwrap().is_null() && root.get("b").unwrap().is_null());
    for key in ["c", "d", "e"] {
        assert!(root.get(key).unwrap().scalar().is_some(), "{key}");
    }
}

#[test]
fn tags_set_merge_mode() {
    let root = parse_ok("a: !reset null\nb: !override [x]\n");
    assert_eq!(root.get("a").unwrap().merge_mode, MergeMode::Reset);
    assert_eq!(root.get("b").unwrap().merge_mode, MergeMode::Override);
}

#[test]
fn errors_include_position() {
    for (text, expected) in [
        ("a: 1\na: 2\n", "f.yaml:2:1: duplicate key \"a\""),
        ("<<: 3\n", "f.yaml:1:5: value of << must be a map or a list of maps"),
        ("? [a]\n: b\n", "f.yaml:1:3: map key must be a string, not a list"),
        (
            "a: !python/object x\n",
            "f.yaml:1:19: unknown tag !python/object: expected !reset or !override",
        ),
        (
            "a: &a [*a]\n",
            "f.yaml:1:8: recursive alias: an alias cannot appear inside its own anchor",
        ),
    ] {
        assert_eq!(parse_error(text), expected, "{text}");
    }
    assert_eq!(
        parse_error("a:\n  b:\n    c: 1\n   d: 2\n"),
        "f.yaml:4:4: invalid indentation: column 4 does not match any enclosing block"
    );
    assert!(parse_error("a: [1\nb: 2").starts_with("f.yaml:2:"), "{}", parse_error("a: [1\nb: 2"));
    assert!(
        parse_error("a: *nope\n").starts_with("f.yaml:1:4: invalid YAML"),
        "{}",
        parse_error("a: *nope")
    );
}

#[test]
fn rejects_alias_bomb() {
    let mut text = "a0: &a0 [x, x, x, x, x, x, x, x]\n".to_owned();
    for level in 1..12 {
        let previous = format!("*a{}", level - 1);
        let items = [previous.as_str(); 8].join(", ");
        text.push_str(&format!("a{level}: &a{level} [{items}]\n"));
    }
    assert!(
        parse_error(&text).ends_with("document is too large after expanding aliases"),
        "{}",
        parse_error(&text)
    );
}

#[test]
fn enforces_value_count_limit() {
    let list = |items: usize| format!("a:\n{}", "- x\n".repeat(items));
    assert!(parse_error(&list(100_000)).ends_with("more than 100000 values in one file"));
    let deep = format!("a: {{b: {{c: {{d: [{}]}}}}}}", "x, ".repeat(90_000));
    assert!(parse_ok(&deep).get("a").is_some(), "nested values should be counted only once");
}

#[test]
fn ignores_additional_empty_documents() {
    for text in ["a: 1\n---\n", "a: 1\n---\n# nothing\n\n", "---\n---\na: 1\n", "a: 1\n...\n"] {
        assert_eq!(parse_ok(text).get("a").and_then(Node::scalar), Some("1"), "{text:?}");
    }
}

#[test]
fn enforces_nesting_depth_limit() {
    let brackets = format!("{}{}", "[".repeat(100), "]".repeat(100));
    assert!(
        parse_error(&brackets).contains("nested deeper than 64 levels"),
        "{}",
        parse_error(&brackets)
    );
    assert!(parse_error(&"[".repeat(100_000)).contains("recursion limit"));
    let mut text = "a0: &a0 [x]\n".to_owned();
    for level in 1..100 {
        text.push_str(&format!("a{level}: &a{level} [*a{}]\n", level - 1));
    }
    assert!(parse_error(&text).ends_with("document is too large after expanding aliases"));
}

#[test]
fn empty_document_is_empty_map() {
    assert_eq!(parse_ok("# nothing\n").value, Value::Map(Vec::new()));
}
