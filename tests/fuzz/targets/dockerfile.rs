//! Fuzzes the Dockerfile and `.dockerignore` parsers. Any text can either be planned and expanded,
//! or yields one error with a line number.

use swarm_dockerfile::{Dockerfile, Ignore, excerpt, parse_trigger};

/// Length in bytes of the longest variable value.
const MAX_VALUE_LEN: usize = 4000;

/// Checks one input, and panics on a violation.
pub fn check(text: &str) {
    let lookup = |name: &str| match name {
        "" => None,
        "long" => Some("a/b.".repeat(MAX_VALUE_LEN / 4)),
        name => name.len().is_multiple_of(2).then(|| name.repeat(2)),
    };
    match Dockerfile::parse(text) {
        Ok(file) => {
            let _ = file.plan(None, &lookup);
            let steps: Vec<_> = file.stages.into_iter().flat_map(|stage| stage.steps).collect();
            let _ = steps.last().map(|step| excerpt(text, "Dockerfile", step.lines));
            for step in steps {
                let _ = step.instruction.expand(file.escape, &lookup);
            }
        }
        Err(error) => assert!(error.line > 0 && !error.kind.to_string().is_empty()),
    }

    let (patterns, path) = text.rsplit_once('\n').unwrap_or((text, "a/b"));
    let _ = parse_trigger(path, 1);
    if let Ok(ignore) = Ignore::parse(patterns) {
        let _ = ignore.is_ignored(path);
    }
}
