//! Resolves user and group names to IDs in an image.

use std::io::Read;
use std::path::Path;

use swarm_image::Tree;

use crate::error::{BuildError, Result};

/// Maximum number of bytes read from `/etc/passwd` or `/etc/group`.
const MAX_ACCOUNT_FILE_SIZE: u64 = 16 << 20;

/// Resolves `USER[:GROUP]`, specified as names or IDs. A numeric user without a group is also used
/// as the GID. Performs blocking I/O.
pub fn resolve_owner(tree: &Tree, text: &str) -> Result<(u32, u32)> {
    // Unset variables leave a part empty, which means root.
    let (user, group) = text.split_once(':').unwrap_or((text, ""));
    let user = if user.is_empty() { "0" } else { user };

    let (uid, primary_gid) = match user.parse() {
        Ok(uid) => (uid, uid),
        Err(_) => {
            let fields = find_entry(tree, "/etc/passwd", user)?;
            let ids = id_field(&fields, 2).zip(id_field(&fields, 3));
            ids.ok_or_else(|| unknown_name_error("user", user))?
        }
    };
    if group.is_empty() {
        return Ok((uid, if text.contains(':') { 0 } else { primary_gid }));
    }

    let gid = match group.parse() {
        Ok(gid) => gid,
        Err(_) => {
            let fields = find_entry(tree, "/etc/group", group)?;
            id_field(&fields, 2).ok_or_else(|| unknown_name_error("group", group))?
        }
    };
    Ok((uid, gid))
}

fn id_field(fields: &[String], index: usize) -> Option<u32> {
    fields.get(index)?.parse().ok()
}

fn unknown_name_error(kind: &str, name: &str) -> BuildError {
    BuildError::Rejected(format!("unable to find {kind} {name}: no matching entry in the image"))
}

/// Returns the fields of the entry for `name`, or an empty list if there is none.
fn find_entry(tree: &Tree, path: &str, name: &str) -> Result<Vec<String>> {
    let context = || format!("read {path} in the image");
    let walk = tree.resolve(Path::new(path), true).map_err(BuildError::io(context()))?;
    let Some(file) = walk.target().filter(|node| node.meta.is_file()) else {
        return Ok(Vec::new());
    };

    let mut bytes = Vec::new();
    let file = file.open().map_err(BuildError::io(context()))?;
    file.take(MAX_ACCOUNT_FILE_SIZE).read_to_end(&mut bytes).map_err(BuildError::io(context()))?;

    let text = String::from_utf8_lossy(&bytes);
    match text.lines().find(|line| line.split(':').next() == Some(name)) {
        Some(line) => Ok(line.split(':').map(str::to_owned).collect()),
        None => Ok(Vec::new()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolves_names_from_image() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("etc")).unwrap();
        std::fs::write(dir.path().join("etc/passwd"), "root:x:0:0::/:\nweb:x:7:8::/:\n").unwrap();
        std::fs::write(dir.path().join("etc/group"), "all:x:9:\n").unwrap();
        let tree = Tree::new(vec![dir.path().to_owned()]);
        for (text, ids) in [("web", (7, 8)), ("web:all", (7, 9)), ("5", (5, 5)), ("5:0", (5, 0))] {
            assert_eq!(resolve_owner(&tree, text).unwrap(), ids, "{text}");
        }
        for (text, ids) in [(":", (0, 0)), ("", (0, 0)), (":all", (0, 9)), ("web:", (7, 0))] {
            assert_eq!(resolve_owner(&tree, text).unwrap(), ids, "{text}");
        }
        assert!(resolve_owner(&tree, "none").unwrap_err().to_string().contains("user none"));
        assert!(
            resolve_owner(&Tree::default(), "0:all").unwrap_err().to_string().contains("group all")
        );
    }
}
