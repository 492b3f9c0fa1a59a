//! The function symbols and the linker of an executable, as reported by `readelf`.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use crate::process;

/// Symbol names by their offset from the load address. Identical functions share an offset.
pub type Functions = BTreeMap<u64, Vec<String>>;

/// Reads the functions that `executable` defines.
pub fn read(executable: &Path) -> Result<Functions> {
    let table = process::capture(Command::new("readelf").args(["--syms", "-W"]).arg(executable))?;
    let functions = parse(&table);
    ensure!(!functions.is_empty(), "{} has no function symbols", executable.display());
    Ok(functions)
}

fn parse(table: &str) -> Functions {
    let mut functions = Functions::new();
    for line in table.lines() {
        let fields: Vec<&str> = line.split_whitespace().collect();
        if let [_, offset, _, "FUNC", _, _, section, name] = fields[..]
            && section != "UND"
            && let Ok(offset) = u64::from_str_radix(offset, 16)
        {
            functions.entry(offset).or_default().push(name.to_owned());
        }
    }
    functions
}

/// Returns whether LLD linked `executable`. It identifies itself in the `.comment` section.
pub fn is_linked_with_lld(executable: &Path) -> Result<bool> {
    let comments = process::capture(Command::new("readelf").arg("-p.comment").arg(executable))?;
    Ok(comments.contains("Linker: LLD"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_defined_functions() {
        let table = "   Num:    Value          Size Type    Bind   Vis      Ndx Name
             1: 0000000000000000     0 FUNC    GLOBAL DEFAULT  UND malloc
             2: 0000000000001f00    12 FUNC    LOCAL  DEFAULT   15 first
             3: 0000000000001f00    12 FUNC    LOCAL  HIDDEN    15 alias
             4: 0000000000002000     8 OBJECT  LOCAL  DEFAULT   11 table";
        assert_eq!(parse(table), [(0x1f00, vec!["first".into(), "alias".into()])].into());
    }
}
