//! Tests against a fake hierarchy of regular files. Writes to `cgroup.procs` and
//! `cgroup.subtree_control` are stored verbatim and move no processes. These tests do not cover
//! real kernel behavior.

use std::fs;
use std::path::Path;

use super::*;

/// Creates a fake hierarchy with the specified controllers. `groups` lists each cgroup and its
/// processes.
fn fake_hierarchy(controllers: &str, groups: &[(&str, &str)]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let root = [("", "1\n2\n")];
    for (group, processes) in root.iter().chain(groups) {
        let path = dir.path().join(group);
        fs::create_dir_all(&path).unwrap();
        fs::write(path.join("cgroup.controllers"), controllers).unwrap();
        fs::write(path.join("cgroup.subtree_control"), "").unwrap();
        fs::write(path.join("cgroup.procs"), processes).unwrap();
        if !group.is_empty() {
            fs::write(path.join("cgroup.type"), "domain\n").unwrap();
        }
    }
    dir
}

fn read_file(root: &Path, file: &str) -> String {
    fs::read_to_string(root.join(file)).unwrap()
}

#[test]
fn enables_controllers_down_to_parent() {
    let dir = fake_hierarchy("cpu memory", &[("a", ""), ("a/b", "")]);
    prepare(dir.path(), "/system.slice/d.service", "/a/b").unwrap();
    // The file contains only the last write.
    for group in ["", "a", "a/b"] {
        assert_eq!(
            read_file(&dir.path().join(group), "cgroup.subtree_control"),
            "+memory",
            "{group}"
        );
    }
}

#[test]
fn skips_already_enabled_controllers() {
    let dir = fake_hierarchy("cpuset cpu memory", &[("a", "")]);
    for group in ["", "a"] {
        let file = dir.path().join(group).join("cgroup.subtree_control");
        fs::write(file, "cpuset cpu memory\n").unwrap();
    }
    prepare(dir.path(), "/", "a").unwrap();
    assert_eq!(read_file(dir.path(), "a/cgroup.subtree_control"), "cpuset cpu memory\n");
}

#[test]
fn moves_daemon_into_leaf_cgroup() {
    let dir = fake_hierarchy("memory", &[("own", "77\n"), ("own/containers", "")]);
    let err = prepare(dir.path(), "/own", "own/containers").unwrap_err();
    assert_eq!(read_file(dir.path(), "own/daemon/cgroup.procs"), "77");
    // Unlike a real `cgroup.procs`, the fake file never becomes empty.
    assert!(err.to_string().contains("new processes keep appearing"), "{err}");
}

#[test]
fn rejects_cgroup_with_foreign_processes() {
    let dir = fake_hierarchy("memory", &[("taken", "78\n79\n"), ("taken/containers", "")]);
    let err = prepare(dir.path(), "/own", "taken/containers").unwrap_err();
    let group = dir.path().join("taken").display().to_string();
    let expected = format!(
        "cannot enable controllers in cgroup {group} because it contains processes (78): choose \
         a different parent cgroup for containers"
    );
    assert_eq!(err.to_string(), expected);
    assert!(!dir.path().join("taken/daemon").exists());
}

#[test]
fn does_not_move_processes_outside_pid_namespace() {
    let dir = fake_hierarchy("memory", &[("own", "0\n77\n"), ("own/containers", "")]);
    let err = prepare(dir.path(), "/own", "own/containers").unwrap_err();
    assert!(matches!(err, SubtreeError::Occupied { .. }), "{err}");
    assert!(!dir.path().join("own/daemon").exists());
}

#[test]
fn error_includes_unreadable_hierarchy_path() {
    let dir = tempfile::tempdir().unwrap();
    let err = prepare(dir.path(), "/", "a").unwrap_err();
    assert!(err.to_string().contains(&dir.path().display().to_string()), "{err}");
}
