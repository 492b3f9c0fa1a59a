//! BuildKit's [build checks](https://docs.docker.com/reference/build-checks/), which fail a build if
//! the Dockerfile has `# check=error=true`.
//!
//! Only the checks that need neither variables nor the base image are implemented. A file that
//! BuildKit accepts must never fail, so a doubtful case passes.

use std::mem::discriminant;

use crate::error::{ParseError, ParseErrorKind};
use crate::file::{Dockerfile, Stage, Step};
use crate::instruction::{Command, Instruction};
use crate::plan::{Base, Plan};

/// Words that mark the name of a variable as that of a secret, and words that cancel the mark.
const SECRET_WORDS: [&str; 10] = [
    "apikey",
    "auth",
    "credential",
    "credentials",
    "key",
    "password",
    "pword",
    "passwd",
    "secret",
    "token",
];
const PUBLIC_WORDS: [&str; 3] = ["public", "file", "version"];

/// The name of a check, and what a Dockerfile must do to pass it.
type Rule = (&'static str, &'static str);

const STAGE_NAME_CASING: Rule = ("StageNameCasing", "write the stage name in lowercase");
const FROM_AS_CASING: Rule = ("FromAsCasing", "write FROM and AS in the same case");
const DUPLICATE_STAGE: Rule = ("DuplicateStageName", "give each stage its own name");
const REDUNDANT_PLATFORM: Rule = ("RedundantTargetPlatform", "remove --platform=$TARGETPLATFORM");
const CONSTANT_PLATFORM: Rule =
    ("FromPlatformFlagConstDisallowed", "select the platform in the build command");
const INSTRUCTION_CASING: Rule =
    ("ConsistentInstructionCasing", "write all instructions in the same case");
const MAINTAINER: Rule = ("MaintainerDeprecated", "use a LABEL instead");
const JSON_ARGS: Rule = ("JSONArgsRecommended", "write the command as a JSON array");
const REPEATED: Rule = ("MultipleInstructionsDisallowed", "use this instruction once per stage");
const LEGACY_PAIR: Rule = ("LegacyKeyValueFormat", "write NAME=VALUE");
const RELATIVE_WORKDIR: Rule = ("WorkdirRelativePath", "make the first WORKDIR absolute");
const SECRET_NAME: Rule = ("SecretsUsedInArgOrEnv", "pass secrets with RUN --mount=type=secret");

/// Fails at the first violation in the planned stages of `file`, whose source is `text`, if
/// violations are errors. `options` replaces the value of the `check` directive.
pub fn check(
    file: &Dockerfile,
    text: &str,
    plan: &Plan,
    options: Option<&str>,
) -> Result<(), ParseError> {
    let options = options.or(file.check.as_deref()).unwrap_or_default();
    let is_true = |value: &str| ["1", "t", "true"].contains(&value.to_lowercase().as_str());
    if !values(options, "error").any(is_true) {
        return Ok(());
    }

    // A comment such as `# check=skip=NAME` above an instruction counts for the whole file.
    let comments = text.lines().filter_map(|line| line.trim().strip_prefix('#'));
    let comments = comments.filter_map(|comment| comment.trim().strip_prefix("check="));
    let skipped: Vec<&str> =
        comments.chain([options]).flat_map(|options| values(options, "skip")).collect();

    for (line, (name, remedy)) in violations(file, plan) {
        if !skipped.contains(&name) && !skipped.contains(&"all") {
            return Err(ParseError::new(line, ParseErrorKind::FailedCheck { name, remedy }));
        }
    }
    Ok(())
}

/// Returns the values of `key` in options such as `skip=A,B;error=true`.
fn values<'a>(options: &'a str, key: &'a str) -> impl Iterator<Item = &'a str> {
    let pairs = options.split(';').filter_map(|option| option.split_once('='));
    let lists = pairs.filter(move |(name, _)| name.trim() == key);
    lists.flat_map(|(_, list)| list.split(',')).map(str::trim)
}

/// Returns each violation with its line.
fn violations(file: &Dockerfile, plan: &Plan) -> Vec<(usize, Rule)> {
    let steps = || file.stages.iter().flat_map(|stage| &stage.steps);
    let texts = file.stages.iter().map(|stage| &stage.text).chain(steps().map(|step| &step.text));
    let (lower, other): (Vec<&String>, Vec<&String>) =
        texts.partition(|text| is_lowercase(word(text, 0)));
    let is_usual_case = if lower.len() > other.len() { is_lowercase } else { is_uppercase };
    // A stage inherits `SHELL`, which shows that the shell form is intended.
    let has_shell = steps().any(|step| matches!(step.instruction, Instruction::Shell(_)));

    let mut found = Vec::new();
    for planned in &plan.stages {
        let stage = &file.stages[planned.index];
        let mut rules = stage_violations(stage, &file.stages[..planned.index]);
        rules.extend((!is_usual_case(word(&stage.text, 0))).then_some(INSTRUCTION_CASING));
        found.extend(rules.into_iter().map(|rule| (stage.line, rule)));

        for (index, step) in stage.steps.iter().enumerate() {
            let mut rules = step_violations(step, &stage.steps[..index]);
            rules.extend((!is_usual_case(word(&step.text, 0))).then_some(INSTRUCTION_CASING));
            if has_shell {
                rules.retain(|rule| *rule != JSON_ARGS);
            }
            if matches!(planned.base, Base::Stage(_)) {
                rules.retain(|rule| *rule != RELATIVE_WORKDIR);
            }
            found.extend(rules.into_iter().map(|rule| (step.lines.0, rule)));
        }
    }
    found
}

/// Checks a `FROM` instruction.
fn stage_violations(stage: &Stage, earlier: &[Stage]) -> Vec<Rule> {
    let mut rules = Vec::new();
    if stage.name.is_some() {
        let mut words = stage.text.split_whitespace().rev();
        let name = words.next().unwrap_or_default();
        let (from, keyword) = (word(&stage.text, 0), words.next().unwrap_or_default());

        if !is_lowercase(name) {
            rules.push(STAGE_NAME_CASING);
        }
        if (from == "FROM" && keyword != "AS") || (from == "from" && keyword != "as") {
            rules.push(FROM_AS_CASING);
        }
        if earlier.iter().any(|other| other.name == stage.name) {
            rules.push(DUPLICATE_STAGE);
        }
    }

    let name = stage.name.as_deref().unwrap_or_default();
    let is_in_name = |platform: &str| platform.split('/').any(|part| name.contains(part));
    match stage.platform.as_deref() {
        Some("$TARGETPLATFORM" | "${TARGETPLATFORM}") => rules.push(REDUNDANT_PLATFORM),
        Some(text) if text.starts_with("linux/") && !text.contains('$') && !is_in_name(text) => {
            rules.push(CONSTANT_PLATFORM);
        }
        _ => {}
    }
    rules
}

/// Checks an instruction, which follows `earlier` in its stage.
fn step_violations(step: &Step, earlier: &[Step]) -> Vec<Rule> {
    let kind = discriminant(&step.instruction);
    let is_first = || earlier.iter().all(|other| discriminant(&other.instruction) != kind);

    let mut rules = Vec::new();
    match &step.instruction {
        Instruction::Cmd(command) | Instruction::Entrypoint(command) => {
            rules.extend(matches!(command, Command::Shell(_)).then_some(JSON_ARGS));
            rules.extend((!is_first()).then_some(REPEATED));
        }
        Instruction::Healthcheck(_) if !is_first() => rules.push(REPEATED),
        Instruction::Maintainer(_) => rules.push(MAINTAINER),
        Instruction::Workdir(path) if !path.starts_with(['/', '$', '"', '\'']) && is_first() => {
            rules.push(RELATIVE_WORKDIR);
        }
        Instruction::Env(pairs) if pairs.iter().any(|(name, _)| is_secret(name)) => {
            rules.push(SECRET_NAME);
        }
        Instruction::Arg(args) if args.iter().any(|arg| is_secret(&arg.name)) => {
            rules.push(SECRET_NAME);
        }
        _ => {}
    }

    let has_pairs = matches!(step.instruction, Instruction::Env(_) | Instruction::Label(_));
    let first = word(&step.text, 1);
    if has_pairs && !first.contains(['=', '"', '\'']) {
        rules.push(LEGACY_PAIR);
    }
    rules
}

fn is_secret(name: &str) -> bool {
    let name = name.to_lowercase();
    let has_any = |words: &[&str]| name.split('_').any(|word| words.contains(&word));
    has_any(&SECRET_WORDS) && !has_any(&PUBLIC_WORDS)
}

fn word(text: &str, index: usize) -> &str {
    text.split_whitespace().nth(index).unwrap_or_default()
}

fn is_lowercase(text: &str) -> bool {
    !text.contains(char::is_uppercase)
}

fn is_uppercase(text: &str) -> bool {
    !text.contains(char::is_lowercase)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the name of the first check that fails.
    fn failure(text: &str, options: Option<&str>) -> Option<&'static str> {
        let file = Dockerfile::parse(text).unwrap();
        let plan = file.plan(None, &|_| None).unwrap();
        match check(&file, text, &plan, options).err()?.kind {
            ParseErrorKind::FailedCheck { name, .. } => Some(name),
            other => panic!("{other}"),
        }
    }

    #[test]
    fn finds_what_buildkit_finds() {
        for (text, expected) in [
            ("FROM a AS b\nWORKDIR /a\nWORKDIR b\nENV KEY_FILE=x\nCMD [\"x\"]", None),
            ("from a as b\nshell [\"sh\"]\ncmd x", None),
            ("FROM a AS B", Some("StageNameCasing")),
            ("FROM a as b", Some("FromAsCasing")),
            ("FROM a AS b\nFROM a AS b", Some("DuplicateStageName")),
            ("FROM --platform=linux/amd64 a", Some("FromPlatformFlagConstDisallowed")),
            ("FROM a\nrun x", Some("ConsistentInstructionCasing")),
            ("FROM a\nMAINTAINER x", Some("MaintainerDeprecated")),
            ("FROM a\nCMD x", Some("JSONArgsRecommended")),
            ("FROM a\nCMD []\nCMD []", Some("MultipleInstructionsDisallowed")),
            ("FROM a\nENV A b", Some("LegacyKeyValueFormat")),
            ("FROM a\nWORKDIR b", Some("WorkdirRelativePath")),
            ("FROM a\nARG API_TOKEN", Some("SecretsUsedInArgOrEnv")),
        ] {
            assert_eq!(failure(&format!("# check=error=true\n{text}"), None), expected, "{text}");
        }
    }

    #[test]
    fn options_select_the_checks_that_fail_a_build() {
        for (directive, options, fails) in [
            ("", None, false),
            ("", Some("error=true"), true),
            ("# check=error=true", Some("skip=all"), false),
            ("# check=skip=StageNameCasing,FromAsCasing;error=true", None, false),
            ("# check=skip=StageNameCasing;error=true", None, true),
        ] {
            let text = format!("{directive}\nFROM a as b");
            assert_eq!(failure(&text, options).is_some(), fails, "{directive} {options:?}");
        }
    }
}
