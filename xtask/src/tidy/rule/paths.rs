//! Forbids machine-specific absolute paths.

use crate::tidy::tree::TextFile;
use crate::tidy::violation::Violation;

/// Forbidden path prefixes, split in two because this file is also checked.
const PREFIXES: [&str; 3] = [concat!("/wo", "rk/"), concat!("/ro", "ot/"), concat!("/home", "/")];

/// Exempt directory. Paths inside images are identical on all machines.
const DOCKERFILES_DIR: &str = "tests/e2e/dockerfiles/";

pub fn check(file: &TextFile) -> Vec<Violation> {
    let mut violations = Vec::new();
    if file.path.starts_with(DOCKERFILES_DIR) {
        return violations;
    }
    for (index, line) in file.text.lines().enumerate() {
        for prefix in PREFIXES.into_iter().filter(|prefix| has_absolute_path(line, prefix)) {
            violations.push(Violation {
                path: file.path.clone(),
                line: index + 1,
                rule: "paths",
                message: format!("{prefix} is a machine-specific path"),
            });
        }
    }
    violations
}

/// Returns whether `prefix` starts an absolute path, as opposed to continuing another path.
fn has_absolute_path(line: &str, prefix: &str) -> bool {
    line.match_indices(prefix).any(|(start, _)| {
        let before = line[..start].chars().next_back();
        !before.is_some_and(|c| c.is_alphanumeric() || "_-.$}/".contains(c))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_only_absolute_paths() {
        let [one, two, _] = PREFIXES;
        let text = format!("cd {one}main\ncd net{one}x\ncp a $dir{two}b\nroot:x:0:0:root:/r\n");
        let violations = check(&TextFile { path: "a.sh".into(), text });
        assert_eq!(super::super::fixture::lines(&violations), [1]);
    }
}
