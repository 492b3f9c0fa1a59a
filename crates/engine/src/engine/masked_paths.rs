//! Computes the container paths to mask so that bind mounts do not expose hidden host paths.

use std::path::{Path, PathBuf};

use crate::plan::{MaskedPath, PlanMount};

/// Returns the paths to mask so that no directory bind mount exposes one of `hidden_paths`.
/// Explicitly bound files and paths replaced by another mount are not masked. Volumes under
/// `engine_root` remain visible even if `engine_root` is inside a hidden path. Performs blocking
/// I/O.
pub fn masked_paths(
    mounts: &[PlanMount],
    hidden_paths: &[PathBuf],
    engine_root: &Path,
) -> Vec<MaskedPath> {
    if hidden_paths.is_empty() {
        return Vec::new();
    }

    let hidden_paths: Vec<PathBuf> =
        hidden_paths.iter().filter_map(|path| path.canonicalize().ok()).collect();
    let engine_root = engine_root.canonicalize().unwrap_or_else(|_| engine_root.to_owned());

    let mut masked = Vec::new();
    for mount in mounts {
        let PlanMount::Bind { source, target, .. } = mount else { continue };
        let Ok(source) = source.canonicalize() else { continue };
        if !source.is_dir() || source.starts_with(&engine_root) {
            continue;
        }

        for hidden_path in &hidden_paths {
            let Some(mask) = mask_for(&source, target, hidden_path) else { continue };
            let is_replaced =
                mask.target != *target && mounts.iter().any(|other| *other.target() == mask.target);
            if !is_replaced {
                masked.push(mask);
            }
        }
    }
    masked
}

/// Returns the mask for `hidden_path` in a bind mount of the directory `source`, or `None` if the
/// mount does not expose it.
fn mask_for(source: &Path, target: &Path, hidden_path: &Path) -> Option<MaskedPath> {
    if source.starts_with(hidden_path) {
        return Some(MaskedPath { target: target.to_owned() });
    }
    let relative = hidden_path.strip_prefix(source).ok()?;
    Some(MaskedPath { target: target.join(relative) })
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;
    use crate::spec::Propagation;

    #[test]
    fn masks_hidden_paths_exposed_by_bind_mounts() {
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
                options: Default::default(),
            };
            let mounts: Vec<PlanMount> = binds.iter().map(bind).collect();
            let masked = masked_paths(&mounts, &hidden, &path("state"));
            let display = |c: MaskedPath| c.target.display().to_string();
            masked.into_iter().map(display).collect::<Vec<_>>()
        };
        let both = |prefix: &str| vec![format!("{prefix}/own"), format!("{prefix}/a.sock")];
        assert_eq!(targets(&[("run", "/x")]), both("/x"));
        assert_eq!(targets(&[("link", "/x")]), both("/x"), "symlinked source should be resolved");
        assert_eq!(targets(&[("", "/x")]), both("/x/run"));
        assert_eq!(targets(&[("run/own/sub", "/x")]), ["/x"]);
        let unaffected = [("other", "/x"), ("run/own/b.sock", "/y"), ("run/a.sock", "/z")];
        assert!(targets(&unaffected).is_empty());
        let replaced = targets(&[("run", "/x"), ("run/a.sock", "/x/a.sock")]);
        assert_eq!(replaced, ["/x/own"]);
    }
}
