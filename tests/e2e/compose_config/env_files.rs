//! Compares the variables that we read from `.env` and from an `env_file` with those of Compose.
//! A value is either the same, or the user gets a message.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use support::{Outcome, find_tool};
use swarm_compose::{HostFiles, LoadOptions};

type Variables = BTreeMap<String, String>;

/// The environment of both programs.
const SHELL: [(&str, &str); 2] = [("HOST", "db"), ("EMPTY", "")];

/// The file that precedes the one under test.
const BASE: &str = "BASE=staging\nHOST=base\n";

/// Files that we read as Compose does, without a message.
const SAME: &[&str] = &[
    "A=b\nB=\nC=a=b==",
    "A=#x7k\nB=b#c\nC=b #c",
    "A=b  \nB=  b\nC=a  b",
    "A=b\u{a0}\nB=\u{a0}b\nC=größe €",
    "# comment\n\n  A = b\n\tB\t=\tb\n   # comment",
    "export A=b\nexport\tB=b\nexport  C='c'",
    "A: b\nB:\nC: \"c: d\"",
    "exported=1\nA=$exported",
    "a.b-c=1\nd[0]=2\n1E=3\nÄ=4",
    "\u{feff}A=b\r\nB='b'\r\nC=\"c\" # comment\r\n",
    "A='a # $HOST'\nB='${HOST} $$ \\n'\nC=''",
    "A='it\\'s'\nB='a\\\\b'\nC='\"c\"'",
    "A=\"a # $HOST\"\nB=\"it's \\\"b\\\"\"\nC=\"\"",
    "A=\"a\\nb\\tc\\rd\"\nB=\"\\$HOST \\\\$HOST\"\nC=\"\\d\\.\\\\\"",
    "A=\"a\"#c\nB='b' # it's\nC=c # \"c",
    "A='-----BEGIN KEY-----\nMII=\n\n# x\n-----END KEY-----'\nB=\"a\n  b\"",
    "A=it's\nB=a\"b\"\nC={\"a\": \"b\"}",
    "A=C:\\new\\bin\nB=a\\$HOST\nC=b\\",
    "A=`date`\nB=$(date)\nC=a;b&c|d",
    "A=$\nB=$1 a$ b\nC=$$HOST$$",
    "A=$HOST-x\nB=${HOST}x$HOST\nC=$HOST:80?x",
    "A=${NOPE:-a b}\nB=${EMPTY:-b}${EMPTY-c}\nC=${HOST:+y}${NOPE:+n}",
    "A=${NOPE:-$HOST}\nB=${NOPE:-pg://$HOST/x}\nC=${NOPE:-a$$b}",
    "A=${NOPE:-${HOST}}\nB=${HOST:+$HOST-x}\nC=\"${NOPE:-\\\"c\\\"}\"",
    "A=${NOPE:-{}}\nB=${HOST:-{}}\nC=${HOST:?required}",
    "A=1\nA=2\nB=$A\nA=${A}3",
    "A=$BASE\nBASE=production\nB=pg://${BASE}/shop",
    "HOST=file\nA=$HOST",
    "A=1\nA\nB\nHOST",
];

/// Files that both programs reject.
const INVALID: &[&str] =
    &["A='a", "A=\"a", "A B=c", "A='a''b'", "; comment", "A=${NOPE:?required}", "A # comment"];

/// Files for which the value in Compose cannot be what the author meant.
const DIFFERENT: &[&str] = &[
    "A= # optional",
    "A= #x7k",
    "A=b\t# comment",
    "A=tiger$Forest9",
    "A=\"$apr1$Qx7d$abc\"",
    "A=pg://${NOPE}/shop",
    "A=${NOPE:-me:$2y$05$x}",
    "A=\"C:\\bin\"",
    "A=\"a\"b",
    "Logging:Level=debug",
];

/// The way in which a project uses `base.env` and `test.env`.
#[derive(Debug, Clone, Copy)]
enum Use {
    /// `--env-file`, which replaces `.env`.
    Variables,
    EnvFile,
}

struct Loaded {
    variables: Variables,
    has_warnings: bool,
}

#[test]
#[ignore = "needs root, cli-plugins-new"]
fn env_files_agree_with_docker_compose() {
    let mut failures = Vec::new();
    for text in [SAME, INVALID, DIFFERENT].concat() {
        for usage in [Use::Variables, Use::EnvFile] {
            if let Err(difference) = compare(text, usage) {
                failures.push(format!("{text:?} as {usage:?}: {difference}"));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn compare(text: &str, usage: Use) -> Result<(), String> {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    std::fs::write(dir.join("base.env"), BASE).unwrap();
    std::fs::write(dir.join("test.env"), format!("{text}\n")).unwrap();

    let theirs = run_compose(dir, usage);
    let ours = load(dir, usage, ", format: compose");
    let is_expected = match (&ours, &theirs) {
        (Ok(ours), Some(theirs)) if ours.variables == *theirs => {
            SAME.contains(&text) && !ours.has_warnings
        }
        (Ok(ours), Some(_)) => DIFFERENT.contains(&text) && ours.has_warnings,
        (Ok(_), None) => false,
        (Err(_), Some(_)) => DIFFERENT.contains(&text),
        (Err(_), None) => INVALID.contains(&text),
    };
    if !is_expected {
        return Err(format!("{:?}, but Compose has {theirs:?}", ours.map(|ours| ours.variables)));
    }

    // Without a format, Docker Swarm's reading must never replace that of Compose silently.
    match load(dir, usage, "") {
        Ok(ours) if !ours.has_warnings && Some(&ours.variables) != theirs.as_ref() => {
            Err(format!("{:?} without a format, but Compose has {theirs:?}", ours.variables))
        }
        _ => Ok(()),
    }
}

/// Writes the Compose file. `format` is appended to the entry of `test.env`.
fn write_project(dir: &Path, usage: Use, format: &str) {
    let keys = match usage {
        Use::Variables => "environment: [A, B, C, BASE, HOST, a.b-c]".to_owned(),
        Use::EnvFile => format!("env_file: [base.env, {{path: test.env{format}}}]"),
    };
    let text = format!("name: shop\nservices: {{web: {{image: i, {keys}}}}}");
    std::fs::write(dir.join("compose.yaml"), text).unwrap();
}

/// Returns the service's variables, or `None` if Compose rejects the project.
fn run_compose(dir: &Path, usage: Use) -> Option<Variables> {
    write_project(dir, usage, "");
    let mut command = Command::new(find_tool("cli-plugins-new/compose/docker-compose"));
    command.current_dir(dir).env_clear().env("HOME", dir).envs(SHELL);
    if let Use::Variables = usage {
        command.args(["--env-file", "base.env", "--env-file", "test.env"]);
    }

    let outcome = Outcome::run(command.args(["config", "--format", "json"]));
    if outcome.code != Some(0) {
        return None;
    }

    let config: serde_json::Value = serde_json::from_str(&outcome.stdout).unwrap();
    let environment = config["services"]["web"]["environment"].as_object().unwrap();
    // The output escapes dollar signs, and has null for an unset variable.
    let variables = environment
        .iter()
        .filter_map(|(name, value)| Some((name.clone(), value.as_str()?.replace("$$", "$"))));
    Some(variables.collect())
}

fn load(dir: &Path, usage: Use, format: &str) -> Result<Loaded, String> {
    write_project(dir, usage, format);
    let env_files = match usage {
        Use::Variables => vec![dir.join("base.env"), dir.join("test.env")],
        Use::EnvFile => Vec::new(),
    };
    let options = LoadOptions {
        variables: SHELL.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
        env_files,
        project_directory: Some(dir.to_owned()),
        ..LoadOptions::new(HostFiles)
    };

    let stack = swarm_compose::load(&options).map_err(|error| error.to_string())?;
    let entries = stack.services[0].spec.container().unwrap().env.iter();
    let pairs = entries.filter_map(|entry| entry.split_once('='));
    let variables = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    Ok(Loaded { variables, has_warnings: !stack.warnings.is_empty() })
}
