//! Each command, flag, Compose key, label and environment variable of the last release still
//! exists, or has an upgrade step in the changelog. Configuration files always remain valid.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use support::{Outcome, binary, workspace};

const STEPS_HEADING: &str = "### Upgrade steps";

/// The flags of `swarmd` that are not keys of its configuration file.
const COMMAND_LINE_ONLY: [&str; 6] = [
    "config",
    "default-docker-api-socket",
    "force-new-cluster",
    "import-docker-config",
    "validate",
    "version",
];

/// Returns the upgrade steps of the versions after `release`. A step is a paragraph, a list item or
/// a table row, and is represented by its code spans.
fn upgrade_steps(changelog: &str, release: &str) -> Vec<Vec<String>> {
    let (newer, _) = changelog
        .split_once(&format!("\n## {release}"))
        .expect("the changelog should have a section for the last release");

    let mut steps: Vec<String> = Vec::new();
    let mut heading = "";
    for line in newer.lines() {
        if line.starts_with("## ") || line.starts_with("### ") {
            heading = line;
        } else if heading == STEPS_HEADING {
            let starts_step = line.is_empty() || line.starts_with("- ") || line.starts_with('|');
            match steps.last_mut() {
                Some(step) if !starts_step => *step = format!("{step} {}", line.trim()),
                _ => steps.push(line.to_owned()),
            }
        }
    }

    let code_spans =
        |step: &String| step.split('`').skip(1).step_by(2).map(str::to_owned).collect();
    steps.iter().map(code_spans).collect()
}

/// Returns whether the code spans of a step mention `name`, which is a line of `interface.txt`.
fn mentions(step: &[String], name: &str) -> bool {
    let has =
        |words: &str| step.iter().any(|span| format!(" {span} ").contains(&format!(" {words} ")));

    let (kind, rest) = name.split_once(' ').unwrap();
    let without_program = rest.strip_prefix("swarmctl ").unwrap_or(rest);
    match (kind, without_program.rsplit_once(' ')) {
        ("flag", Some((command, flag))) => has(command) && has(flag),
        _ => has(without_program),
    }
}

/// Returns the names of `released` that `current` lacks, and that no step mentions. The step of a
/// command covers its flags and its subcommands.
fn unexplained<'a>(released: &'a str, current: &str, steps: &[Vec<String>]) -> Vec<&'a str> {
    let current: BTreeSet<&str> = current.lines().collect();
    let is_parent_gone = |name: &str| {
        let path = name.strip_prefix("flag ").or_else(|| name.strip_prefix("command "));
        let parent = path.and_then(|path| path.rsplit_once(' '));
        parent.is_some_and(|(parent, _)| !current.contains(format!("command {parent}").as_str()))
    };

    let gone = released.lines().filter(|name| !current.contains(name) && !is_parent_gone(name));
    gone.filter(|name| !steps.iter().any(|step| mentions(step, name))).collect()
}

fn released_interface() -> String {
    fs::read_to_string(super::path("interface.txt")).unwrap()
}

#[test]
fn removed_names_have_an_upgrade_step() {
    let mut xtask = Command::new(binary("xtask"));
    xtask.arg("interface").arg(binary("swarmctl").parent().unwrap()).current_dir(workspace());
    let current = Outcome::run(&mut xtask).ok();

    let changelog = fs::read_to_string(workspace().join("CHANGELOG.md")).unwrap();
    let steps = upgrade_steps(&changelog, &super::version());

    let released = released_interface();
    let missing = unexplained(&released, &current, &steps);
    assert!(
        missing.is_empty(),
        "restore these, or add upgrade steps to CHANGELOG.md: {missing:#?}"
    );
}

#[test]
fn only_a_newer_step_with_the_whole_name_explains_a_removal() {
    let current = "command swarmctl\ncommand swarmctl ps";
    let released = "command swarmctl ca\nflag swarmctl ca --rotate\nflag swarmctl ps --all\n\
                    label swarm.sharing";
    let check = |newer: &str, older: &str| {
        let changelog = format!("\n## 1.1.0\n{newer}\n## 1.0.0\n{older}");
        unexplained(released, current, &upgrade_steps(&changelog, "1.0.0"))
    };
    let all = ["command swarmctl ca", "flag swarmctl ps --all", "label swarm.sharing"];
    let steps = "### Upgrade steps\n- `swarmctl ps` has no\n  `--all`.\n| `ca` | `swarm.sharing` |";

    assert!(check(steps, "").is_empty());
    assert_eq!(check("", steps), all);
    assert_eq!(check(&steps.replace("Upgrade steps", "Added"), ""), all);
    assert_eq!(check("### Upgrade steps\n- `ps --all-nodes`, `cache`\n- `--all`", ""), all);
}

#[test]
fn configuration_file_of_every_release_is_valid() {
    let dir = workspace().join("tests/fixtures/config");
    for file in fs::read_dir(&dir).unwrap() {
        let mut swarmd = Command::new(binary("swarmd"));
        Outcome::run(swarmd.args(["--validate", "--config"]).arg(file.unwrap().path())).ok();
    }

    let path = dir.join(format!("{}.toml", super::version()));
    let latest = fs::read_to_string(&path).expect("the last release should have a file");
    for key in released_interface().lines().filter_map(|name| name.strip_prefix("flag swarmd --")) {
        let is_set = latest.contains(&format!("\n{key} = "));
        assert!(is_set || COMMAND_LINE_ONLY.contains(&key), "add {key} to {}", path.display());
    }
}
