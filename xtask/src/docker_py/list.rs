//! List of required tests. Each `[AREA]` header is followed by one pytest node ID per line.

use anyhow::{Result, bail};

const MUST_PASS_LIST: &str = include_str!("../../../tests/docker-py/must-pass.txt");

/// A named group of tests.
#[derive(Debug, PartialEq)]
pub struct Area {
    pub name: String,
    /// Test IDs in the form `FILE.py::CLASS::TEST`.
    pub tests: Vec<String>,
}

/// Returns the named areas, or all areas if `names` is empty.
pub fn read(names: &[String]) -> Result<Vec<Area>> {
    select(parse(MUST_PASS_LIST), names)
}

fn parse(text: &str) -> Vec<Area> {
    let mut areas: Vec<Area> = Vec::new();
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let name = line.strip_prefix('[').and_then(|line| line.strip_suffix(']'));
        if let Some(name) = name {
            areas.push(Area { name: name.to_owned(), tests: Vec::new() });
        } else if let Some(area) = areas.last_mut() {
            area.tests.push(line.to_owned());
        }
    }
    areas
}

fn select(mut areas: Vec<Area>, names: &[String]) -> Result<Vec<Area>> {
    if let Some(unknown) = names.iter().find(|name| !areas.iter().any(|a| a.name == **name)) {
        let available: Vec<&str> = areas.iter().map(|area| area.name.as_str()).collect();
        bail!("unknown area {unknown}: expected one of {}", available.join(", "));
    }
    areas.retain(|area| names.is_empty() || names.contains(&area.name));
    Ok(areas)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_areas_by_name() {
        let text =
            "# Tests.\n[swarm]\na.py::A::test_a\na.py::A::test_b\n\n[nodes]\nb.py::B::test_c\n";
        let selected = select(parse(text), &["nodes".into()]).unwrap();
        let nodes = Area { name: "nodes".into(), tests: vec!["b.py::B::test_c".into()] };
        assert_eq!(selected, [nodes]);
        assert_eq!(select(parse(text), &[]).unwrap().len(), 2);
        let error = select(parse(text), &["x".into()]).unwrap_err().to_string();
        assert_eq!(error, "unknown area x: expected one of swarm, nodes");
    }

    #[test]
    fn list_entries_are_valid_and_unique() {
        let areas = parse(MUST_PASS_LIST);
        let mut tests: Vec<&String> = areas.iter().flat_map(|area| &area.tests).collect();
        assert!(tests.iter().all(|test| test.split("::").count() == 3), "{tests:?}");
        let total = tests.len();
        tests.sort();
        tests.dedup();
        assert_eq!(tests.len(), total);
    }
}
