//! Location of a container's cgroup within each hierarchy.

/// The daemon's default parent cgroup.
pub const DEFAULT_PARENT: &str = "swarmd";
/// Parent of the containers that do not request one. Monitoring tools recognize containers by
/// `docker/<ID>`.
pub(super) const CONTAINER_PARENT: &str = "docker";
/// The argument of [`for_container`] for a container that requests no parent.
pub(super) const NO_CONTAINER_PARENT: &str = "";

/// Returns the absolute cgroup path of the container `id`. `requested` is the container's parent
/// cgroup, or empty.
///
/// As in Docker, a requested parent is relative to the root of the hierarchy, so that it can name a
/// cgroup that the administrator has configured. If the daemon has a custom parent, such as a
/// delegated cgroup, that parent is the root.
pub fn for_container(daemon_parent: &str, requested: &str, id: &str) -> String {
    let mut path = components(daemon_parent);
    if requested.is_empty() {
        path.push(CONTAINER_PARENT);
    } else {
        // The default parent is not a custom one, so start at the root of the hierarchy.
        if path == [DEFAULT_PARENT] {
            path.clear();
        }
        path.extend(components(requested));
    }

    path.push(id);
    format!("/{}", path.join("/"))
}

/// Splits a path and resolves `.` and `..`, which cannot leave the root.
fn components(path: &str) -> Vec<&str> {
    let mut names = Vec::new();
    for name in path.split('/') {
        match name {
            "" | "." => {}
            ".." => drop(names.pop()),
            name => names.push(name),
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requested_parent_stays_below_custom_daemon_parent() {
        for (daemon_parent, requested, expected) in [
            ("swarmd", "", "/swarmd/docker/id"),
            ("swarmd", "/docker/buildx", "/docker/buildx/id"),
            ("/swarmd/", "../../limited", "/limited/id"),
            ("lab/m1", "", "/lab/m1/docker/id"),
            ("lab/m1", "/docker/buildx", "/lab/m1/docker/buildx/id"),
            ("lab/m1", "a/../../m2/./b", "/lab/m1/m2/b/id"),
            ("lab/m1", "/", "/lab/m1/id"),
        ] {
            assert_eq!(for_container(daemon_parent, requested, "id"), expected);
        }
    }
}
