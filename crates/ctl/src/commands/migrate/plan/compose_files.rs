//! Writes the Compose files of a plan. They can contain credentials, and their names come from
//! Docker's labels, which can be any text.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use swarm_api::text::sanitize::escape_single_line;
use swarm_platform::fs::owner_only_dir_builder;
use swarm_rpc::StackPlan;

use crate::output;
use crate::output::partial_file::PartialFile;

/// Writes one file for each stack, readable only by its owner, and returns the paths. Writes none
/// if one of them exists or cannot be written.
pub fn write(dir: &Path, stacks: &[StackPlan]) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for stack in stacks {
        if stack.compose_file.is_empty() {
            let name = escape_single_line(&stack.name);
            output::warning(format_args!("the plan has no Compose file for {name}"));
        } else {
            files.push((dir.join(file_name(&stack.name)?), &stack.compose_file));
        }
    }

    let created = owner_only_dir_builder().recursive(true).create(dir);
    created.with_context(|| format!("failed to create {}", dir.display()))?;

    let mut written = Vec::new();
    for (path, text) in files {
        if let Err(error) = write_new(&path, text) {
            for path in written {
                let _ = fs::remove_file(path);
            }
            return Err(error);
        }
        written.push(path);
    }
    Ok(written)
}

/// Returns the file name for a stack. The prefix rules out hidden files and the device names of
/// Windows.
fn file_name(stack: &str) -> Result<String> {
    if !stack.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c)) {
        bail!("stack name {stack:?} is not valid in a file name: specify only the other stacks");
    }
    Ok(format!("compose.{stack}.yaml"))
}

fn write_new(path: &Path, text: &str) -> Result<()> {
    if path.symlink_metadata().is_ok() {
        bail!("{} already exists: remove it, or specify another directory", path.display());
    }

    let mut file = PartialFile::create(path)?;
    file.write(text.as_bytes())?;
    file.finish(false).with_context(|| format!("failed to write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn stack(name: &str, text: &str) -> StackPlan {
        StackPlan { name: name.into(), compose_file: text.into(), ..StackPlan::default() }
    }

    #[test]
    fn writes_private_files_and_all_or_none() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("stacks");

        let paths = write(&dir, &[stack("shop", "first")]).unwrap();
        assert_eq!(paths, [dir.join("compose.shop.yaml")]);
        assert_eq!(fs::metadata(&paths[0]).unwrap().permissions().mode() & 0o777, 0o600);

        for name in ["shop", "x/../../y", "x\\y", "x:y"] {
            assert!(write(&dir, &[stack("blog", "new"), stack(name, "new")]).is_err(), "{name}");
            assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
        }
        assert_eq!(fs::read_to_string(&paths[0]).unwrap(), "first");
    }
}
