//! Finds the places where a container's binds would show files and folders of the host that it does not get.

use std::path::{Path, PathBuf};

use crate::plan::{Cover, PlanMount};

/// What to cover so that no bind of a folder shows one of `hidden`. A file that is bound by its own path was asked for, and a
/// mount of its own at such a place stays. The engine's folder `root` may lie in a hidden one: its volumes are shown all the
/// same. Blocks on the disk.
pub fn covers(mounts: &[PlanMount], hidden: &[PathBuf], root: &Path) -> Vec<Cover> {
    if hidden.is_empty() {
        return Vec::new();
    }
    let hidden: Vec<PathBuf> = hidden.iter().filter_map(|path| path.canonicalize().ok()).collect();
    let root = root.canonicalize().unwrap_or_else(|_| root.to_owned());
    let mut covers = Vec::new();
    for mount in mounts {
        let PlanMount::Bind { source, target, .. } = mount else { continue };
        let Ok(source) = source.canonicalize() else { continue };
        if !source.is_dir() || source.starts_with(&root) {
            continue;
        }
        let found = hidden.iter().filter_map(|place| cover(&source, target, place));
        let is_replaced = |cover: &Cover| {
            mounts.iter().map(PlanMount::target).any(|at| at != target && *at == cover.target)
        };
        covers.extend(found.filter(|cover| !is_replaced(cover)));
    }
    covers
}

/// What hides `place` in a bind of the folder `source`; `None` if the bind does not show it.
fn cover(source: &Path, target: &Path, place: &Path) -> Option<Cover> {
    if source.starts_with(place) {
        return Some(Cover { target: target.to_owned() });
    }
    let below = place.strip_prefix(source).ok()?;
    Some(Cover { target: target.join(below) })
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;
    use crate::spec::Propagation;

    #[test]
    fn a_bind_of_a_folder_around_a_hidden_place_or_in_it_is_covered_there() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        for name in ["run/own/sub", "state/volume", "other"] {
            fs::create_dir_all(path(name)).unwrap();
        }
        fs::write(path("run/a.sock"), "").unwrap();
        fs::write(path("run/own/b.sock"), "").unwrap();
        symlink("run", path("link")).unwrap();
        let hidden = [path("run/own"), path("run/a.sock"), path("run/missing")];
        let targets = |binds: &[(&str, &str)]| {
            let bind = |(source, target): &(&str, &str)| PlanMount::Bind {
                source: path(source),
                target: target.into(),
                read_only: true,
                propagation: Propagation::Rprivate,
                recursive: true,
                copy_up: false,
                volume: None,
                flags: 0,
            };
            let mounts: Vec<PlanMount> = binds.iter().map(bind).collect();
            let covers = covers(&mounts, &hidden, &path("state"));
            let shown = |c: Cover| c.target.display().to_string();
            covers.into_iter().map(shown).collect::<Vec<_>>()
        };
        let both = |at: &str| vec![format!("{at}/own"), format!("{at}/a.sock")];
        assert_eq!(targets(&[("run", "/x")]), both("/x"));
        assert_eq!(targets(&[("link", "/x")]), both("/x"), "a link leads there too");
        assert_eq!(targets(&[("", "/x")]), both("/x/run"));
        assert_eq!(targets(&[("run/own/sub", "/x")]), ["/x"]);
        let elsewhere = [("other", "/x"), ("run/own/b.sock", "/y"), ("run/a.sock", "/z")];
        assert!(targets(&elsewhere).is_empty());
        let replaced = targets(&[("run", "/x"), ("run/a.sock", "/x/a.sock")]);
        assert_eq!(replaced, ["/x/own"]);
    }
}
