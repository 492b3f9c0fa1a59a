//! Property tests for the parser.

use proptest::prelude::*;

use crate::{Dockerfile, Glob, Ignore, expand};

/// Generates a random sequence of syntactically significant fragments.
fn arb_dockerfile() -> impl Strategy<Value = String> {
    let fragment = prop_oneof![
        6 => proptest::sample::select(vec![
            "\n", "\n", "\n", "\r\n", "\\\n", " ", " ", "\t", "\\", "`", "\"", "'", "$", "${", "}",
            ":-", "//", "#", "=", "[", "]", "[\"a\"]", ",", "<<A", "<<-'A'", "\nA\n", "\u{feff}",
            "# escape=`\n", "# syntax=docker/dockerfile:1\n", "\0", "--", "--from=0", "--mount=",
            "/", "*", "**", "\u{e4}",
        ]).prop_map(str::to_owned),
        3 => proptest::sample::select(vec![
            "FROM a\n", "FROM a AS b\n", "FROM ", "RUN ", "COPY ", "ADD ", "ENV ", "ARG ", "LABEL ",
            "CMD ", "ENTRYPOINT ", "HEALTHCHECK CMD ", "ONBUILD ", "SHELL ", "USER ", "VOLUME ",
            "WORKDIR ", "EXPOSE ", "STOPSIGNAL ", "MAINTAINER ", "x", "a b", "X=1",
        ]).prop_map(str::to_owned),
        1 => "\\PC{0,6}",
    ];
    let fragments = proptest::collection::vec(fragment, 0..60);
    (any::<bool>(), fragments).prop_map(|(starts_with_from, fragments)| {
        let text = fragments.concat();
        if starts_with_from { format!("FROM a\n{text}") } else { text }
    })
}

proptest! {
    #[test]
    fn line_numbers_are_within_file(text in arb_dockerfile()) {
        let last = text.lines().count().max(1);
        let lookup = |name: &str| (name == "X").then(|| "1".to_owned());
        let file = match Dockerfile::parse(&text) {
            Err(error) => {
                prop_assert!((1..=last).contains(&error.line), "{error}");
                return Ok(());
            }
            Ok(file) => file,
        };
        let _ = file.plan(None, &lookup);
        let mut previous_end = 0;
        for step in file.stages.into_iter().flat_map(|stage| stage.steps) {
            prop_assert!(previous_end < step.lines.0 && step.lines.0 <= step.lines.1);
            previous_end = step.lines.1;
            let _ = step.instruction.expand(file.escape, &lookup);
        }
        prop_assert!(previous_end <= last);
    }

    #[test]
    fn no_pattern_or_value_panics(text in arb_dockerfile(), path in "[a-c/.*\u{e4}]{0,20}") {
        let _ = expand(&text, '\\', &|name: &str| Some(format!("{name}{path}")));
        if let Ok(ignore) = Ignore::parse(&text) {
            let _ = ignore.is_ignored(&path);
        }
        if let Ok(glob) = Glob::parse_path_pattern(&text) {
            let _ = glob.matches(&path);
        }
    }
}
