//! `.dockerignore`: the files of a folder that no build sees.

use crate::glob::Glob;

/// Most patterns of a file. Each path is compared with all of them.
const MAX_PATTERNS: usize = 10_000;

/// What is left out. The last pattern that fits a path or a folder above it decides.
#[derive(Debug, Clone, Default)]
pub struct Ignore(Vec<Rule>);

#[derive(Debug, Clone)]
struct Rule {
    pattern: Glob,
    /// Whether it takes back what the patterns before it say.
    is_exception: bool,
}

impl Ignore {
    /// Reads a file. Lines that begin with `#` say nothing.
    pub fn parse(text: &str) -> Result<Self, String> {
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        Self::from_patterns(text.lines().filter(|line| !line.starts_with('#')))
    }

    /// What single patterns leave out.
    pub fn from_patterns<'a>(patterns: impl IntoIterator<Item = &'a str>) -> Result<Self, String> {
        let mut rules = Vec::new();
        for line in patterns {
            let line = line.trim();
            let (is_exception, path) =
                line.strip_prefix('!').map_or((false, line), |path| (true, path.trim()));
            let path = clean(path);
            if path.is_empty() {
                continue;
            }
            if rules.len() == MAX_PATTERNS {
                return Err(format!("more than {MAX_PATTERNS} patterns"));
            }
            rules.push(Rule { pattern: Glob::parse_path_pattern(&path)?, is_exception });
        }
        Ok(Self(rules))
    }

    /// Whether there is no pattern.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a path, relative to the folder, is left out.
    pub fn ignores(&self, path: &str) -> bool {
        let path = clean(path);
        // A pattern for a folder fits all that is in it.
        let is_component_end =
            |end: &usize| path[*end..].is_empty() || path[*end..].starts_with('/');
        let is_match =
            |rule: &&Rule| rule.pattern.prefix_matches(path.chars()).iter().any(is_component_end);
        self.0.iter().rev().find(is_match).is_some_and(|rule| !rule.is_exception)
    }
}

/// A path without what means nothing in it.
fn clean(path: &str) -> String {
    let mut components: Vec<&str> = Vec::new();
    for component in path.split('/') {
        match component {
            "" | "." => {}
            ".." => drop(components.pop()),
            component => components.push(component),
        }
    }
    components.join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_matching_pattern_wins() {
        let text =
            "# all notes\n*.md\n!README.md\n/target/\n  node_modules  \n**/*.log\n! keep/a.log\n";
        let ignore = Ignore::parse(text).unwrap();
        for path in ["a.md", "target", "target/debug/x", "node_modules/a", "a/b/c.log", "./a.md"] {
            assert!(ignore.ignores(path), "{path}");
        }
        for path in ["README.md", "sub/a.md", "src/target", "keep/a.log", "all notes"] {
            assert!(!ignore.ignores(path), "{path}");
        }
    }

    #[test]
    fn matching_deep_path_is_fast() {
        let ignore = Ignore::parse("**/*.log\n").unwrap();
        let start = std::time::Instant::now();
        assert!(!ignore.ignores(&"a/".repeat(100_000)));
        assert!(ignore.ignores(&format!("a.log/{}", "a/".repeat(100_000))));
        assert!(start.elapsed().as_secs() < 5, "{:?}", start.elapsed());
    }

    #[test]
    fn exceptions_reinclude_excluded_paths() {
        let ignore = Ignore::parse("*\n!src\n!Cargo.toml\nsrc/secret").unwrap();
        assert!(ignore.ignores("README") && ignore.ignores("src/secret/key"));
        assert!(!ignore.ignores("src/main.rs") && !ignore.ignores("Cargo.toml"));
        assert!(Ignore::parse("\n  \n\t\n").unwrap().is_empty());
        assert!(Ignore::parse("[").is_err());
    }
}
