//! Tidy rules, one per module. Each rule is a pure function from parsed input to violations.
//!
//! A rule belongs here only if it protects the architecture, safety or wording, and neither rustc,
//! Clippy nor rustdoc has it. Their lints are enabled in the workspace's `Cargo.toml`.

mod code_map;
mod early_returns;
mod errors;
mod guides;
mod imports;
mod logs;
mod messages;
mod names;
mod paths;
mod purity;
mod sleeps;
mod third_party;
mod threat_model;
mod typed_json;
mod unsafety;
mod vocabulary;
mod workflows;

use super::source::Source;
use super::tree::Tree;
use super::violation::Violation;
use crate::workspace::Package;

/// A rule that checks a single Rust file.
type SourceRule = fn(&Source) -> Vec<Violation>;

const SOURCE_RULES: &[SourceRule] = &[
    early_returns::check,
    errors::check,
    logs::check,
    messages::check,
    names::check,
    purity::check,
    sleeps::check,
    typed_json::check,
    unsafety::check,
];

/// Returns all violations, in unspecified order.
pub fn check(tree: &Tree, packages: &[Package]) -> Vec<Violation> {
    let mut violations = Vec::new();
    for rule in SOURCE_RULES {
        violations.extend(tree.sources.iter().flat_map(rule));
    }
    for file in &tree.files {
        violations.extend(paths::check(file));
        violations.extend(vocabulary::check(file));
    }
    violations.extend(imports::check(packages));
    violations.extend(third_party::check(packages));
    violations.extend(code_map::check(tree, packages));
    violations.extend(threat_model::check(tree));
    violations.extend(guides::check(tree));
    violations.extend(workflows::check(tree));
    violations
}

/// Returns the path of a package's manifest, where package-level violations are reported.
fn manifest_path(package: &Package) -> String {
    match package.dir.as_str() {
        "" => "Cargo.toml".into(),
        dir => format!("{dir}/Cargo.toml"),
    }
}

#[cfg(test)]
mod fixture {
    //! Test fixtures for the rules.

    use super::*;
    use crate::workspace::Dependency;

    /// Parses `text` as a source file of an arbitrary crate.
    pub fn source(text: &str) -> Source {
        source_at("crates/api/src/a.rs", text)
    }

    /// Parses `text` as a source file at `path`.
    pub fn source_at(path: &str, text: &str) -> Source {
        Source::parse(path, text).unwrap()
    }

    /// Returns the line numbers of the violations.
    pub fn lines(violations: &[Violation]) -> Vec<usize> {
        violations.iter().map(|violation| violation.line).collect()
    }

    /// Returns a package with these dependencies. A `+` prefix marks a dev-dependency.
    pub fn package(name: &str, dependencies: &[&str]) -> Package {
        let dependencies = dependencies.iter().map(|spec| Dependency {
            name: spec.trim_start_matches('+').to_owned(),
            is_dev: spec.starts_with('+'),
        });
        let short = name.strip_prefix("swarm-").unwrap_or(name);
        Package {
            name: name.into(),
            dir: format!("crates/{short}"),
            dependencies: dependencies.collect(),
        }
    }
}
