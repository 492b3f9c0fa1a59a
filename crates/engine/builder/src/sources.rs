//! Resolves the source paths and glob patterns of `COPY` and `ADD`.

use std::collections::{HashMap, HashSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use swarm_dockerfile::Glob;
use swarm_image::{Node, Tree};

use crate::error::{BuildError, Result};

/// Maximum number of files that a pattern may match.
const MAX_MATCHES: usize = 1_000_000;
/// Maximum number of search states per pattern, which bounds memory use. A path can be visited once
/// for every suffix of the pattern.
const MAX_VISITS: usize = 5_000_000;
/// Maximum length of a path or pattern in bytes, matching the kernel's limit.
const MAX_PATH: usize = 4096;
/// Matches any number of nested directories.
const GLOBSTAR: &str = "**";

/// A file or directory to copy.
#[derive(Debug, Clone)]
pub struct SourceMatch {
    pub node: Node,
    /// The requested path, without the prefix before `/./`.
    pub path: PathBuf,
}

/// The meaning of a source, which `--parents` changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Matching {
    /// `**` matches one name, like `*`. A symlink that matches is followed.
    Plain,
    /// `**` matches any number of directories. A symlink that matches is copied.
    Parents,
}

/// Returns the matches of a path or pattern, never escaping `tree`. Performs blocking I/O.
pub fn find(tree: &Tree, pattern: &str, matching: Matching) -> Result<Vec<SourceMatch>> {
    if pattern.len() > MAX_PATH {
        let length = pattern.len();
        return Err(BuildError::Rejected(format!(
            "source path is too long: {length} bytes, the maximum is {MAX_PATH}"
        )));
    }

    let context = || format!("find {pattern}");
    let root = tree.root().map_err(BuildError::io(context()))?;
    let (base, relative) = pattern.split_once("/./").unwrap_or(("", pattern));
    let mut matches = Vec::new();
    if let Some(root) = root {
        let mut components = split_components(base);
        let stripped_components = components.len();
        components.extend(split_components(relative));
        if matching == Matching::Plain {
            for name in components.iter_mut().filter(|name| name.as_str() == GLOBSTAR) {
                *name = "*".to_owned();
            }
        }

        let mut search = Search {
            tree,
            matching,
            matches: Vec::new(),
            path_ids: HashMap::new(),
            stripped_components,
        };
        search.run(root, &components).map_err(BuildError::io(context()))?;
        matches = search.matches;
    }

    if matches.is_empty() && !Glob::has_wildcards(pattern) {
        let message = format!(
            "\"{pattern}\": not found or excluded by .dockerignore (stat {pattern}: file does not \
             exist)"
        );
        return Err(BuildError::Rejected(message));
    }
    Ok(matches)
}

fn split_components(path: &str) -> Vec<String> {
    let clean = crate::image_state::normalize_path(&Path::new("/").join(path));
    clean.iter().skip(1).map(|name| name.to_string_lossy().into_owned()).collect()
}

struct Search<'a> {
    tree: &'a Tree,
    matching: Matching,
    matches: Vec<SourceMatch>,
    /// IDs of the visited paths, used for deduplication because a pattern can reach a path many
    /// times.
    path_ids: HashMap<PathBuf, usize>,
    /// Number of leading components to strip from matched paths.
    stripped_components: usize,
}

impl Search<'_> {
    /// Searches for `names` under `root`. Uses an explicit stack because deep directory trees could
    /// overflow the call stack.
    fn run(&mut self, root: Node, names: &[String]) -> std::io::Result<()> {
        let mut visited = HashSet::new();
        // Each item is a node, the names that remain to be matched below it, and its path.
        let mut stack = vec![(root, names, PathBuf::new())];
        while let Some((node, names, path)) = stack.pop() {
            let next = self.path_ids.len();
            let path_id = *self.path_ids.entry(path.clone()).or_insert(next);
            if !visited.insert((path_id, names.len())) {
                continue;
            }
            if visited.len() > MAX_VISITS {
                return Err(std::io::Error::other("pattern visits too many paths"));
            }

            let Some((name, remaining)) = names.split_first() else {
                self.add_match(node, &path)?;
                continue;
            };
            let Some(node) = self.follow(node)?.filter(Node::is_dir) else { continue };

            // Push in reverse, so that children are visited in order.
            for (child_name, child) in self.children(&node, name)?.into_iter().rev() {
                let path = path.join(child_name);
                if name != GLOBSTAR {
                    stack.push((child, remaining, path));
                } else if child.is_dir() {
                    // `**` does not follow symlinks, which could form a cycle.
                    stack.push((child, names, path));
                }
            }
            // `**` also matches zero directories.
            if name == GLOBSTAR {
                stack.push((node, remaining, path));
            }
        }
        Ok(())
    }

    fn add_match(&mut self, node: Node, path: &Path) -> std::io::Result<()> {
        if self.matches.len() >= MAX_MATCHES {
            let message = format!("pattern matches more than {MAX_MATCHES} files");
            return Err(std::io::Error::other(message));
        }
        let node = match self.matching {
            Matching::Plain => self.follow(node)?,
            Matching::Parents => Some(node),
        };
        let Some(node) = node else {
            let message = format!("\"{}\": not found: the symlink has no target", path.display());
            return Err(std::io::Error::other(message));
        };

        let path = path.iter().skip(self.stripped_components).collect();
        self.matches.push(SourceMatch { node, path });
        Ok(())
    }

    /// Returns the entries in a directory that match a name or pattern.
    fn children(&self, dir: &Node, name: &str) -> std::io::Result<Vec<(OsString, Node)>> {
        let names: Vec<OsString> = if Glob::has_wildcards(name) {
            let glob = Glob::parse_path_pattern(name).map_err(std::io::Error::other)?;
            let names = Tree::children(dir)?.into_keys();
            names.filter(|name| glob.matches(&name.to_string_lossy())).collect()
        } else {
            vec![name.into()]
        };

        let mut children = Vec::new();
        for name in names {
            if let Some(child) = Tree::child(dir, &name)? {
                children.push((name, child));
            }
        }
        Ok(children)
    }

    /// Returns the target of a symlink, or `node` itself if it is none.
    fn follow(&self, node: Node) -> std::io::Result<Option<Node>> {
        if !node.meta.is_symlink() {
            return Ok(Some(node));
        }
        Ok(self.tree.resolve(&node.path, true)?.target().cloned())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn matches_paths_and_globs_within_tree() {
        let dir = tempfile::tempdir().unwrap();
        for subdir in ["a/b", "c"] {
            fs::create_dir_all(dir.path().join(subdir)).unwrap();
        }
        for file in ["x.txt", "a/y.txt", "a/b/z.txt", "c/w.md"] {
            fs::write(dir.path().join(file), file).unwrap();
        }
        std::os::unix::fs::symlink("/a/../../etc/../x.txt", dir.path().join("link")).unwrap();
        std::os::unix::fs::symlink("/etc/passwd", dir.path().join("out")).unwrap();
        let tree = Tree::new(vec![dir.path().to_owned()]);
        let paths = |text: &str| {
            let matches = find(&tree, text, Matching::Parents).unwrap();
            matches
                .iter()
                .map(|entry| entry.path.to_string_lossy().into_owned())
                .collect::<Vec<_>>()
        };
        assert_eq!(paths("*.txt"), ["x.txt"]);
        assert_eq!(paths("../a/*"), ["a/b", "a/y.txt"]);
        assert_eq!(paths("**/*.txt"), ["x.txt", "a/y.txt", "a/b/z.txt"]);
        assert_eq!(paths("a/./b/z.txt"), ["b/z.txt"]);
        assert_eq!(paths("."), [""]);
        assert_eq!(paths("*.none"), Vec::<String>::new());
        let link = |matching| find(&tree, "link", matching).unwrap().remove(0).node.path;
        assert_eq!(link(Matching::Plain), Path::new("/x.txt"));
        assert_eq!(link(Matching::Parents), Path::new("/link"));
        // A naive search would take exponential time on this tree.
        let deep = vec!["d"; 60].join("/");
        fs::create_dir_all(dir.path().join(&deep)).unwrap();
        fs::write(dir.path().join(&deep).join("end"), "").unwrap();
        assert_eq!(paths(&format!("{}end", "**/".repeat(40))), [format!("{deep}/end")]);
        for missing in ["none", "out", "ou*", "x.txt/y"] {
            assert!(find(&tree, missing, Matching::Plain).is_err(), "{missing}");
        }
    }

    #[test]
    fn deep_tree_does_not_overflow_stack() {
        let dir = tempfile::tempdir().unwrap();
        let top = dir.path().join("top");
        let deep = "d/".repeat(1500);
        fs::create_dir(&top).unwrap();
        let mut path = top.clone();
        for name in deep.split_terminator('/') {
            path.push(name);
            fs::create_dir(&path).unwrap();
        }
        let tree = Tree::new(vec![top.clone()]);
        for text in [deep.as_str(), "**/d"] {
            let matches = find(&tree, text, Matching::Parents).unwrap();
            assert!(matches.iter().any(|entry| entry.path == Path::new(&deep)));
        }
        swarm_disk::remove_tree(&top).unwrap();
    }
}
