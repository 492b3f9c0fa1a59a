//! Sibling modules must not have cyclic imports. Shared items belong in a third module.
//!
//! An import between nested modules counts as an import between their ancestors that are siblings: if `a/x.rs` uses
//! `b::y::Z`, then `a` imports from `b`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::tidy::source::{Reference, Source};
use crate::tidy::violation::Violation;

/// The simulator is checked like production code, although it is under `tests`.
const SIMULATOR_DIR: &str = "tests/sim/src/";

/// Module path: the crate directory, followed by the module names.
type Module<'a> = Vec<&'a str>;

/// For each module, the siblings that it imports and the location of the first import.
type Imports<'a> = BTreeMap<Module<'a>, BTreeMap<Module<'a>, String>>;

pub fn check(sources: &[Source]) -> Vec<Violation> {
    let production = sources.iter().filter(|source| is_production(source));
    let modules: BTreeMap<Module<'_>, &Source> =
        production.filter_map(|source| Some((module_path(&source.path)?, source))).collect();
    let imports = sibling_imports(&modules);
    let mut violations = Vec::new();
    for (module, source) in &modules {
        let Some(cycle) = find_cycle(&imports, module) else { continue };
        let names = cycle.iter().chain([module]).filter_map(|module| module.last().copied());
        let names = names.collect::<Vec<_>>().join(" → ");
        let location = cycle.get(1).and_then(|next| imports.get(module)?.get(next));
        let location = location.map(String::as_str).unwrap_or_default();
        violations.push(Violation {
            path: source.path.clone(),
            line: 0,
            rule: "cycles",
            message: format!("import cycle: {names}, at {location}"),
        });
    }
    violations
}

fn is_production(source: &Source) -> bool {
    let relative = source.path.strip_prefix(SIMULATOR_DIR);
    relative.map_or(!source.is_test, |module| !module.contains("tests"))
}

/// Returns the module path of a file, or `None` if it is not part of a crate's library or main binary.
fn module_path(path: &str) -> Option<Module<'_>> {
    let (dir, relative) = path.split_once("/src/")?;
    let mut module = vec![dir];
    module.extend(relative.strip_suffix(".rs")?.split('/'));
    if matches!(module[1..], ["lib" | "main"]) {
        module.pop();
    }
    (module.get(1) != Some(&"bin")).then_some(module)
}

fn sibling_imports<'a>(modules: &BTreeMap<Module<'a>, &'a Source>) -> Imports<'a> {
    let mut imports = Imports::new();
    for (module, source) in modules {
        for reference in source.references.iter().filter(|r| !source.is_marked_test(r.line)) {
            let target = resolve_reference(module, reference);
            let common = module.iter().zip(&target).take_while(|(a, b)| a == b).count();
            let (Some(from), Some(to)) = (module.get(..=common), target.get(..=common)) else {
                // One module is an ancestor of the other.
                continue;
            };
            if modules.contains_key(to) {
                let location = || format!("{}:{}", source.path, reference.line);
                let siblings = imports.entry(from.to_vec()).or_default();
                siblings.entry(to.to_vec()).or_insert_with(location);
            }
        }
    }
    imports
}

/// Resolves a reference to a path from the crate root.
fn resolve_reference<'a>(module: &Module<'a>, reference: &'a Reference) -> Module<'a> {
    let mut target = module.clone();
    for segment in &reference.segments {
        match segment.as_str() {
            "crate" => target.truncate(1),
            "super" => drop(target.pop()),
            name => target.push(name),
        }
    }
    target
}

/// Returns the shortest import cycle through `start`, without repeating `start` at the end.
fn find_cycle<'a>(imports: &Imports<'a>, start: &Module<'a>) -> Option<Vec<Module<'a>>> {
    let mut paths = VecDeque::from([vec![start.clone()]]);
    let mut visited = BTreeSet::new();
    while let Some(path) = paths.pop_front() {
        for next in
            path.last().and_then(|last| imports.get(last)).into_iter().flat_map(|n| n.keys())
        {
            if next == start {
                return Some(path);
            }
            if visited.insert(next) {
                paths.push_back([path.as_slice(), std::slice::from_ref(next)].concat());
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::super::fixture::source_at;
    use super::*;

    fn messages(files: &[(&str, &str)]) -> Vec<String> {
        let sources: Vec<Source> = files
            .iter()
            .map(|(path, text)| source_at(&format!("crates/a/src/{path}"), text))
            .collect();
        check(&sources).into_iter().map(|violation| violation.message).collect()
    }

    #[test]
    fn reports_cycle_between_siblings() {
        let violations = messages(&[
            ("lib.rs", "mod task; mod node;"),
            ("task.rs", "mod slot;"),
            ("task/slot.rs", "use super::super::node::Node;"),
            ("node.rs", "fn f(task: &crate::task::Task) {}"),
        ]);
        let paths = [
            "node → task → node, at crates/a/src/node.rs:1",
            "task → node → task, at crates/a/src/task/slot.rs:1",
        ];
        assert_eq!(violations, paths.map(|path| format!("import cycle: {path}")));
    }

    #[test]
    fn checks_simulator_modules() {
        let file = |name: &str, text| source_at(&format!("tests/sim/src/{name}"), text);
        let violations = check(&[
            file("main.rs", "mod world; mod network;"),
            file("world.rs", "use crate::network::Link;"),
            file("network.rs", "use crate::world::World;"),
        ]);
        assert_eq!(violations.len(), 2);
    }

    #[test]
    fn allows_acyclic_parent_and_test_imports() {
        let violations = messages(&[
            ("lib.rs", "mod task; mod node; use task::Task;"),
            ("task.rs", "use crate::node::Node; mod slot; use slot::Slot;"),
            ("task/slot.rs", "use super::Task;"),
            ("node.rs", "#[cfg(test)]\nmod tests { use crate::task::Task; }"),
        ]);
        assert!(violations.is_empty(), "{violations:?}");
    }
}
