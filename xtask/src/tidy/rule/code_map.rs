//! The code map must list every package.

use crate::tidy::tree::Tree;
use crate::tidy::violation::Violation;
use crate::workspace::Package;

const CODE_MAP: &str = "docs/design/code-map.md";

pub fn check(tree: &Tree, packages: &[Package]) -> Vec<Violation> {
    let code_map = tree.file(CODE_MAP).map(|file| file.text.as_str()).unwrap_or_default();

    let mut violations = Vec::new();
    for package in packages {
        if !code_map.contains(&format!("`{}`", package.dir)) {
            violations.push(Violation {
                path: CODE_MAP.into(),
                line: 0,
                rule: "code-map",
                message: format!("code map is missing `{}` ({})", package.dir, package.name),
            });
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::super::fixture::package;
    use super::*;
    use crate::tidy::tree::TextFile;

    #[test]
    fn reports_unlisted_crate() {
        let file = TextFile { path: CODE_MAP.into(), text: "| `crates/api` | types |".into() };
        let tree = Tree::from_files(vec![file]).unwrap();

        let violations = check(&tree, &[package("swarm-api", &[]), package("swarm-dns", &[])]);

        assert_eq!(violations.len(), 1);
        assert_eq!(violations[0].message, "code map is missing `crates/dns` (swarm-dns)");
    }
}
