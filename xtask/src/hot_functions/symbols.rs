//! Function symbols of an executable, and patterns that match them in later builds.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use crate::process;

/// Prefix of the last path component of a Rust symbol, which is followed by a hash and `E`.
const HASH_PREFIX: &str = "17h";
const HASH_DIGITS: usize = 16;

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

/// Returns a linker script pattern for `symbol`. The hash is replaced with a wildcard, because it changes with the compiler
/// and the dependencies. The pattern therefore also matches the other instantiations of a generic function.
pub fn pattern(symbol: &str) -> String {
    let symbol = symbol.split_once(".llvm.").map_or(symbol, |(name, _)| name);
    let path = symbol.strip_suffix('E').and_then(|rest| {
        let (path, hash) = rest.split_at_checked(rest.len().checked_sub(HASH_DIGITS)?)?;
        (path.ends_with(HASH_PREFIX) && hash.bytes().all(|b| b.is_ascii_hexdigit())).then_some(path)
    });
    path.map_or_else(|| symbol.to_owned(), |path| format!("{path}*"))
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

    #[test]
    fn replaces_hash_with_wildcard() {
        for suffix in ["", ".llvm.123"] {
            assert_eq!(pattern(&format!("_ZN1a1b17h0123456789abcdefE{suffix}")), "_ZN1a1b17h*");
        }
        assert_eq!(pattern("OPENSSL_FREE"), "OPENSSL_FREE");
    }
}
