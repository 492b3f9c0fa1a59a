//! Compares `stack config` with `docker compose config`. Their defaults differ, so both outputs are
//! converted to specs.

mod env_files;
mod generated;
mod written;

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use support::{Outcome, binary, find_tool};
use swarm_compose::{HostFiles, LoadOptions, Source, Stack};

/// A project and the way it is loaded.
#[derive(Debug, Default)]
struct Case {
    title: String,
    /// Contents by path.
    files: Vec<(String, String)>,
    /// Flags of `stack config`.
    args: String,
    /// Environment variables, as `NAME=value` words.
    env: String,
    /// Working directory, relative to the project.
    cwd: String,
    /// If set, both tools must fail, and our error must contain this text.
    error: Option<String>,
}

#[test]
#[ignore = "needs root, cli-plugins-new"]
fn merge_rules_agree_with_docker_compose() {
    assert_agree(&generated::cases());
}

#[test]
#[ignore = "needs root, cli-plugins-new"]
fn loading_agrees_with_docker_compose() {
    assert_agree(&written::cases());
}

fn assert_agree(cases: &[Case]) {
    assert!(cases.len() >= 50, "only {} cases", cases.len());
    let failures = cases.iter().filter_map(|case| {
        compare(case).err().map(|difference| format!("== {}\n{difference}", case.title))
    });
    let failures: Vec<String> = failures.collect();
    assert!(failures.is_empty(), "{} cases differ:\n{}", failures.len(), failures.join("\n"));
}

fn compare(case: &Case) -> Result<(), String> {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path().join("My Shop");
    for (name, text) in &case.files {
        std::fs::create_dir_all(dir.join(name).parent().unwrap()).unwrap();
        std::fs::write(dir.join(name), text).unwrap();
    }
    let args = || case.args.split_whitespace();
    let ours = run(case, &dir, &binary("swarmctl"), ["stack", "config"].into_iter().chain(args()));
    let compose_args = args().map(|arg| if arg == "-c" { "-f" } else { arg }).chain(["config"]);
    let compose = find_tool("cli-plugins-new/compose/docker-compose");
    let theirs = run(case, &dir, &compose, compose_args);
    match (&case.error, ours.code, theirs.code) {
        (None, Some(0), Some(0)) if meaning(&ours.stdout)? == meaning(&theirs.stdout)? => Ok(()),
        (Some(error), Some(1), Some(1..)) if ours.stderr.contains(error) => Ok(()),
        _ => Err(format!(
            "-- swarmctl\n{}{}-- Compose\n{}{}",
            ours.stdout, ours.stderr, theirs.stdout, theirs.stderr
        )),
    }
}

fn run<'a>(
    case: &Case,
    dir: &Path,
    program: &Path,
    args: impl Iterator<Item = &'a str>,
) -> Outcome {
    let mut command = Command::new(program);
    command.args(args).current_dir(dir.join(&case.cwd)).env_clear().env("HOME", dir.join("home"));
    Outcome::run(command.envs(case.env.split_whitespace().filter_map(|pair| pair.split_once('='))))
}

/// Converts a rendered document, and removes the information that the output of Compose does not
/// preserve.
fn meaning(text: &str) -> Result<Stack, String> {
    let (files, profiles) = (vec![Source::Stdin(text.to_owned())], vec!["*".to_owned()]);
    let options = LoadOptions { files, profiles, ..LoadOptions::new(HostFiles) };
    let mut stack = swarm_compose::load(&options).map_err(|error| format!("{error}\n{text}"))?;
    let mut used = BTreeSet::<String>::new();
    for service in &mut stack.services {
        // Compose prints the default condition, and sorts networks and hosts.
        service.spec.depends_on.iter_mut().for_each(|dependency| dependency.ordering_only = false);
        let task = service.spec.task.as_mut().unwrap();
        task.networks.sort_by(|a, b| a.target.cmp(&b.target));
        let container = task.container.as_mut().unwrap();
        container.hosts.sort();
        // It also prints the default target of a secret as an absolute path.
        for file in container.secrets.iter_mut().filter_map(|secret| secret.file.as_mut()) {
            file.name = file.name.trim_start_matches("/run/secrets/").to_owned();
        }
        container.secrets.sort_by_key(|secret| secret.file.as_ref().map(|file| file.name.clone()));
        used.extend(container.secrets.iter().map(|secret| secret.secret_name.clone()));
        used.extend(container.configs.iter().map(|config| config.config_name.clone()));
    }
    // Compose omits unused secrets and configs, whereas Docker Swarm creates them.
    stack.secrets.retain(|secret| used.contains(&secret.name));
    stack.configs.retain(|config| used.contains(&config.name));
    stack.positions.clear();
    // Compose prints the variables of env files instead of their names.
    stack.inputs = swarm_api::StackInputs::default();
    Ok(Stack { warnings: Vec::new(), warning_causes: Vec::new(), sources: Vec::new(), ..stack })
}
