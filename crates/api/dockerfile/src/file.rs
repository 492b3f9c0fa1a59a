//! Parser for a complete Dockerfile.

use crate::error::{ParseError, ParseErrorKind};
use crate::instruction::{Argument, Instruction};
use crate::lines::{self, Line};
use crate::parse::{self, InstructionError};

/// Maximum number of instructions per file. Generated Dockerfiles contain a few hundred.
pub(crate) const MAX_STEPS: usize = 5000;
/// Maximum number of stages. Each stage's configuration is retained until the build finishes.
pub(crate) const MAX_STAGES: usize = 1000;
/// Number of context lines printed before and after an error.
const CONTEXT_LINES: usize = 3;

/// A parsed Dockerfile.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dockerfile {
    /// Escape character.
    pub escape: char,
    /// Value of the `check` directive, such as `error=true`.
    pub check: Option<String>,
    /// Global `ARG` declarations, available in `FROM`. A stage can import one by redeclaring its
    /// name.
    pub arguments: Vec<Argument>,
    /// Build stages; never empty.
    pub stages: Vec<Stage>,
}

/// A build stage: a `FROM` instruction and the steps that follow it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stage {
    /// Line number of the `FROM` instruction (1-based).
    pub line: usize,
    /// Source text of the `FROM` instruction.
    pub text: String,
    pub name: Option<String>,
    /// Base image or stage name, before variable expansion.
    pub base: String,
    pub platform: Option<String>,
    pub steps: Vec<Step>,
}

/// An instruction with its source location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// First and last line number. `ONBUILD` triggers from a base image use the line of the `FROM`
    /// instruction.
    pub lines: (usize, usize),
    /// Source text of the instruction.
    pub text: String,
    pub instruction: Instruction,
}

impl Dockerfile {
    /// Parses a Dockerfile.
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        let lines::Lines { escape, check, lines } = lines::parse(text)?;
        if let Some(line) = lines.get(MAX_STEPS) {
            return Err(ParseError::new(line.line_range.0, ParseErrorKind::TooManySteps));
        }

        let mut file = Self { escape, check, arguments: Vec::new(), stages: Vec::new() };
        for line in &lines {
            let number = line.line_range.0;
            let (keyword, rest) = parse::split_keyword(&line.text);
            if keyword == "FROM" {
                if file.stages.len() == MAX_STAGES {
                    return Err(ParseError::new(number, ParseErrorKind::TooManyStages));
                }
                let stage = parse_stage(line, rest, escape)
                    .map_err(|error| ParseError::new(number, error))?;
                file.stages.push(stage);
                continue;
            }

            let step = parse_step(line, escape)?;
            match (file.stages.last_mut(), step.instruction) {
                (Some(stage), instruction) => stage.steps.push(Step { instruction, ..step }),
                (None, Instruction::Arg(arguments)) => file.arguments.extend(arguments),
                (None, _) => return Err(ParseError::new(number, ParseErrorKind::NoStage)),
            }
        }

        if file.stages.is_empty() {
            return Err(ParseError::new(1, ParseErrorKind::NoInstructions));
        }
        Ok(file)
    }
}

/// Parses an `ONBUILD` trigger inherited from a base image. `line` is the line that references the
/// image.
pub fn parse_trigger(text: &str, line: usize) -> Result<Step, ParseError> {
    let parsed = lines::parse(text).map_err(|error| ParseError::new(line, error.kind))?;
    match parsed.lines.as_slice() {
        [single] => parse_step(&Line { line_range: (line, line), ..single.clone() }, parsed.escape),
        _ => Err(ParseError::new(line, ParseErrorKind::InvalidTrigger(text.to_owned()))),
    }
}

/// Formats the source lines around a step for an error report.
pub fn excerpt(text: &str, file_name: &str, (first, last): (usize, usize)) -> String {
    let mut output = format!("{file_name}:{first}\n--------------------\n");
    let start = first.saturating_sub(CONTEXT_LINES).max(1);
    let end = last.min(first.saturating_add(CONTEXT_LINES * 4)) + CONTEXT_LINES;

    for (index, line) in text.lines().enumerate().take(end).skip(start - 1) {
        let number = index + 1;
        let marker = if (first..=last).contains(&number) { ">>>" } else { "   " };
        output.push_str(format!("{number:4} | {marker} {line}").trim_end());
        output.push('\n');
    }
    output + "--------------------\n"
}

fn parse_step(line: &Line, escape: char) -> Result<Step, ParseError> {
    let instruction = parse::instruction(line, escape)
        .map_err(|error| ParseError::new(line.line_range.0, error))?;
    Ok(Step { lines: line.line_range, text: line.text.clone(), instruction })
}

/// Parses `FROM [--platform=P] BASE [AS NAME]`. `arguments` is the text after the keyword.
fn parse_stage(line: &Line, arguments: &str, escape: char) -> Result<Stage, InstructionError> {
    let (mut flags, rest) = parse::split_flags(arguments, escape)?;
    let platform = flags.take("platform");
    flags.ensure_empty("FROM")?;

    let args: Vec<&str> = rest.split_whitespace().collect();
    let (base, name) = match args.as_slice() {
        [base] => (*base, None),
        [base, keyword, name] if keyword.eq_ignore_ascii_case("as") => {
            (*base, Some(parse_stage_name(name)?))
        }
        _ => return Err(InstructionError::FromArguments),
    };

    Ok(Stage {
        line: line.line_range.0,
        text: line.text.clone(),
        name,
        base: base.to_owned(),
        platform,
        steps: Vec::new(),
    })
}

fn parse_stage_name(name: &str) -> Result<String, InstructionError> {
    let name = name.to_ascii_lowercase();
    if name == "scratch" {
        return Err(InstructionError::ReservedStageName(name));
    }

    let is_valid = name.starts_with(|first: char| first.is_ascii_lowercase())
        && name.chars().all(|ch| ch.is_ascii_alphanumeric() || "-_.".contains(ch));
    if !is_valid {
        return Err(InstructionError::InvalidStageName(name));
    }
    Ok(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_global_args_and_stages() {
        let text = "ARG V=1\nFROM --platform=linux/amd64 a:$V AS Build\nRUN x\n\
                    from scratch\nCOPY --from=build /x /\n";
        let file = Dockerfile::parse(text).unwrap();
        assert_eq!(file.arguments[0].name, "V");
        let names: Vec<_> = file.stages.iter().map(|stage| stage.name.as_deref()).collect();
        assert_eq!(names, [Some("build"), None]);
        assert_eq!((file.stages[0].base.as_str(), file.stages[1].steps[0].lines), ("a:$V", (5, 5)));
    }

    #[test]
    fn parse_errors_include_line_number() {
        for (text, line, expected) in [
            ("", 1, "no instructions"),
            ("\nRUN a", 2, "must be FROM"),
            ("FROM a\n\nRUNN", 3, "unknown instruction: RUNN"),
            ("FROM a b", 1, "one or three"),
            ("FROM a AS 1b", 1, "invalid name"),
            ("FROM --x=y a", 1, "unknown flag for FROM: --x"),
            (&"RUN a\n".repeat(5001), 5001, "more than 5000"),
            (&"FROM a\n".repeat(1001), 1001, "more than 1000"),
        ] {
            let error = Dockerfile::parse(text).unwrap_err();
            assert_eq!(error.line, line, "{text}");
            assert!(error.kind.to_string().contains(expected), "{error}");
        }
    }

    #[test]
    fn excerpt_marks_failing_lines() {
        let output = excerpt("FROM a\nRUN b \\\n  c\nRUN d", "Dockerfile", (2, 3));
        assert!(output.starts_with("Dockerfile:2\n"), "{output}");
        assert!(
            output.contains("   1 |     FROM a\n   2 | >>> RUN b \\\n   3 | >>>   c\n"),
            "{output}"
        );
    }

    #[test]
    fn trigger_must_be_single_instruction() {
        assert_eq!(parse_trigger("RUN x", 7).unwrap().lines, (7, 7));
        assert_eq!(parse_trigger("RUN x\nRUN y", 7).unwrap_err().line, 7);
    }
}
