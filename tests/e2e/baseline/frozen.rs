//! The files that a release has written never change. A test that reads a regenerated file would
//! compare this build with itself.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use support::{Outcome, workspace};

/// The directories below `tests/fixtures` whose files are frozen, except for [`EDITABLE`].
const DIRECTORIES: [&str; 4] = ["baseline", "baseline/helpers", "config", "state"];
const EDITABLE: [&str; 3] = ["README.md", "create.sh", "exemptions.txt"];

#[test]
fn files_of_releases_are_unchanged() {
    let fixtures = workspace().join("tests/fixtures");
    let mut check = Command::new("sha256sum");
    Outcome::run(
        check.args(["--check", "--strict", "--quiet", "SHA256SUMS"]).current_dir(&fixtures),
    )
    .ok();

    let mut frozen = BTreeSet::new();
    for dir in DIRECTORIES {
        for entry in fs::read_dir(fixtures.join(dir)).unwrap().map(Result::unwrap) {
            let name = entry.file_name().into_string().unwrap();
            if entry.path().is_file() && !EDITABLE.contains(&name.as_str()) {
                frozen.insert(format!("{dir}/{name}"));
            }
        }
    }

    let sums = fs::read_to_string(fixtures.join("SHA256SUMS")).unwrap();
    let listed = sums.lines().map(|line| line.split_once("  ").unwrap().1.to_owned());
    assert_eq!(listed.collect::<BTreeSet<_>>(), frozen, "SHA256SUMS should list each frozen file");
}
