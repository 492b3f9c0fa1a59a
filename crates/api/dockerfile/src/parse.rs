//! Parser for individual instructions.

use std::time::Duration;

use crate::glob::{Glob, GlobError};
use crate::instruction::{Argument, Command, CopySpec, Healthcheck, Instruction, Run, Source};
use crate::lexer::tokenize;
use crate::lines::{Heredoc, Line};

/// Maximum number of flags per instruction.
const MAX_FLAGS: usize = 1000;
/// Flags that can be specified more than once.
const REPEATABLE_FLAGS: [&str; 2] = ["mount", "exclude"];
/// Flags whose quotes are removed later, when their variables are expanded.
const EXPANDED_FLAGS: [&str; 6] = ["checksum", "chmod", "chown", "exclude", "mount", "platform"];
/// Maximum number of arguments per instruction.
const MAX_ARGS: usize = 100_000;

/// An invalid instruction. A `keyword` is the name of the instruction in uppercase.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InstructionError {
    #[error("unknown instruction: {keyword}")]
    Unknown { keyword: String },
    #[error("{keyword} requires at least one argument")]
    NoArguments { keyword: String },
    #[error("{keyword} has more than {MAX_ARGS} arguments")]
    TooManyArguments { keyword: String },
    #[error("JSON array must contain only strings, not {0}")]
    NotAString(serde_json::Value),

    #[error("unknown flag for {keyword}: --{flag}")]
    UnknownFlag { keyword: String, flag: String },
    #[error("duplicate flag: --{0}")]
    DuplicateFlag(String),
    #[error("too many flags: more than {MAX_FLAGS}")]
    TooManyFlags,
    #[error("expecting boolean value for flag {flag}, not: {value}")]
    InvalidBool { flag: &'static str, value: String },
    #[error("invalid --{flag} '{value}': expected a duration such as 1m30s")]
    InvalidDuration { flag: &'static str, value: String },
    #[error("--{flag} cannot be less than 1ms")]
    DurationTooShort { flag: &'static str },

    #[error("FROM requires either one or three arguments")]
    FromArguments,
    #[error("invalid name for build stage: \"{0}\" is reserved")]
    ReservedStageName(String),
    #[error(
        "invalid name for build stage: \"{0}\", name can't start with a number or contain symbols"
    )]
    InvalidStageName(String),

    #[error("{keyword} names can not be blank")]
    BlankName { keyword: String },
    #[error("{keyword} must have two arguments")]
    MissingValue { keyword: String },
    #[error("can't find = in \"{0}\". Must be of the form: name=value")]
    NotAPair(String),

    #[error("{keyword} requires at least two arguments, but only one was provided")]
    MissingTarget { keyword: String },
    #[error("{keyword} cannot accept a heredoc as a destination")]
    HeredocTarget { keyword: String },
    #[error(
        "variable expansion is not supported for --from, define a new stage with FROM using ARG \
         from global scope as a workaround"
    )]
    VariableInFrom,
    #[error(transparent)]
    Exclude(#[from] GlobError),

    #[error("HEALTHCHECK NONE takes no arguments")]
    HealthcheckNoneArguments,
    #[error("missing command after HEALTHCHECK CMD")]
    MissingHealthcheckCommand,
    #[error("unknown type \"{0}\" in HEALTHCHECK (try CMD)")]
    UnknownHealthcheckType(String),
    #[error("invalid --retries '{0}': expected a non-negative integer")]
    InvalidRetries(String),

    #[error("chaining ONBUILD via `ONBUILD ONBUILD` isn't allowed")]
    ChainedOnbuild,
    #[error("{keyword} isn't allowed as an ONBUILD trigger")]
    ForbiddenTrigger { keyword: String },
    #[error("SHELL requires the arguments to be in JSON form")]
    ShellNotJson,
    #[error("VOLUME specified can not be an empty string")]
    EmptyVolume,
}

type Result<T> = std::result::Result<T, InstructionError>;

/// Parses any instruction except `FROM`. Errors do not include the line number.
pub fn instruction(line: &Line, escape: char) -> Result<Instruction> {
    let (keyword, rest) = split_keyword(&line.text);
    let parser = Parser { keyword: &keyword, escape };

    // Only these instructions accept flags.
    let (flags, body) = split_flags(rest, escape)?;
    match keyword.as_str() {
        "ADD" | "COPY" => return parser.parse_copy(flags, body, &line.heredocs),
        "HEALTHCHECK" => return parser.parse_healthcheck(flags, body),
        "RUN" => return parser.parse_run(flags, body, &line.heredocs),
        _ => flags.ensure_empty(&keyword)?,
    }

    match keyword.as_str() {
        "ARG" => parser.parse_arg(parser.required(rest)?),
        "CMD" => parse_command(rest).map(Instruction::Cmd),
        "ENTRYPOINT" => parse_command(rest).map(Instruction::Entrypoint),
        "ENV" => parser.parse_pairs(parser.required(rest)?).map(Instruction::Env),
        "EXPOSE" => parser.split_args(parser.required(rest)?).map(Instruction::Expose),
        "LABEL" => parser.parse_pairs(parser.required(rest)?).map(Instruction::Label),
        "MAINTAINER" => Ok(Instruction::Maintainer(parser.required(rest)?.to_owned())),
        "ONBUILD" => parse_onbuild(parser.required(rest)?, &line.heredocs),
        "SHELL" => match parse_json_array(rest)? {
            Some(args) if !args.is_empty() => Ok(Instruction::Shell(args)),
            _ => Err(InstructionError::ShellNotJson),
        },
        "STOPSIGNAL" => Ok(Instruction::StopSignal(parser.required(rest)?.to_owned())),
        "USER" => Ok(Instruction::User(parser.required(rest)?.to_owned())),
        "VOLUME" => {
            let paths = parser.parse_paths(parser.required(rest)?)?;
            if paths.iter().any(|path| path.trim().is_empty()) {
                return Err(InstructionError::EmptyVolume);
            }
            Ok(Instruction::Volume(paths))
        }
        "WORKDIR" => Ok(Instruction::Workdir(parser.required(rest)?.to_owned())),
        _ => Err(InstructionError::Unknown { keyword }),
    }
}

/// Splits an instruction into its uppercased keyword and its arguments.
pub fn split_keyword(text: &str) -> (String, &str) {
    let (name, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    (name.to_ascii_uppercase(), rest.trim())
}

fn parse_onbuild(text: &str, heredocs: &[Heredoc]) -> Result<Instruction> {
    let mut trigger = text.to_owned();
    for heredoc in heredocs {
        trigger += &format!("\n{}{}", heredoc.content, heredoc.delimiter);
    }

    let (keyword, _) = split_keyword(text);
    match keyword.as_str() {
        "ONBUILD" => Err(InstructionError::ChainedOnbuild),
        "FROM" | "MAINTAINER" => Err(InstructionError::ForbiddenTrigger { keyword }),
        _ => Ok(Instruction::Onbuild(trigger)),
    }
}

fn parse_command(text: &str) -> Result<Command> {
    match parse_json_array(text)? {
        Some(args) => Ok(Command::Exec(args)),
        None => Ok(Command::Shell(text.to_owned())),
    }
}

/// Parses a JSON array of strings. Returns `None` if `text` is not a JSON array, such as the shell
/// command `[ -f x ]`.
fn parse_json_array(text: &str) -> Result<Option<Vec<String>>> {
    if !text.starts_with('[') {
        return Ok(None);
    }
    let Ok(list) = serde_json::from_str::<Vec<serde_json::Value>>(text) else { return Ok(None) };

    let mut strings = Vec::new();
    for value in list {
        match value {
            serde_json::Value::String(string) => strings.push(string),
            other => return Err(InstructionError::NotAString(other)),
        }
    }
    Ok(Some(strings))
}

/// The leading `--NAME=VALUE` flags of an instruction.
pub struct Flags(Vec<(String, String)>);

impl Flags {
    /// Removes a flag and returns its value.
    pub fn take(&mut self, name: &str) -> Option<String> {
        let index = self.0.iter().position(|(key, _)| key == name)?;
        Some(self.0.remove(index).1)
    }

    fn take_all(&mut self, name: &str) -> Vec<String> {
        std::iter::from_fn(|| self.take(name)).collect()
    }

    /// Removes and parses a boolean flag. A flag without a value is true.
    fn take_bool(&mut self, name: &'static str) -> Result<Option<bool>> {
        match self.take(name).map(|value| value.to_lowercase()).as_deref() {
            None => Ok(None),
            Some("" | "true" | "1") => Ok(Some(true)),
            Some("false" | "0") => Ok(Some(false)),
            Some(other) => {
                Err(InstructionError::InvalidBool { flag: name, value: other.to_owned() })
            }
        }
    }

    /// Removes and parses a duration flag, which must be zero or at least a millisecond.
    fn take_duration(&mut self, flag: &'static str) -> Result<Option<Duration>> {
        let Some(value) = self.take(flag) else { return Ok(None) };
        let Some(duration) = parse_duration(&value) else {
            return Err(InstructionError::InvalidDuration { flag, value });
        };

        if !duration.is_zero() && duration < Duration::from_millis(1) {
            return Err(InstructionError::DurationTooShort { flag });
        }
        Ok(Some(duration))
    }

    /// Fails if a flag remains that the instruction `keyword` has not taken.
    pub fn ensure_empty(&self, keyword: &str) -> Result<()> {
        match self.0.first() {
            Some((flag, _)) => Err(InstructionError::UnknownFlag {
                keyword: keyword.to_owned(),
                flag: flag.clone(),
            }),
            None => Ok(()),
        }
    }
}

struct Parser<'a> {
    keyword: &'a str,
    escape: char,
}

impl Parser<'_> {
    /// Returns the arguments, or an error if there are none.
    fn required<'t>(&self, arguments: &'t str) -> Result<&'t str> {
        if arguments.is_empty() {
            return Err(InstructionError::NoArguments { keyword: self.keyword.to_owned() });
        }
        Ok(arguments)
    }

    fn split_args(&self, text: &str) -> Result<Vec<String>> {
        let args: Vec<String> = tokenize(text, self.escape).take(MAX_ARGS + 1).collect();
        if args.len() > MAX_ARGS {
            return Err(InstructionError::TooManyArguments { keyword: self.keyword.to_owned() });
        }
        Ok(args)
    }

    /// Parses paths that form a JSON array or are separated by whitespace.
    fn parse_paths(&self, text: &str) -> Result<Vec<String>> {
        match parse_json_array(text)? {
            Some(paths) => Ok(paths),
            None => self.split_args(text),
        }
    }

    fn parse_arg(&self, text: &str) -> Result<Instruction> {
        let mut arguments = Vec::new();
        for token in self.split_args(text)? {
            let (name, default) = match token.split_once('=') {
                Some((name, default)) => (name.to_owned(), Some(default.to_owned())),
                None => (token, None),
            };
            if name.is_empty() {
                return Err(InstructionError::BlankName { keyword: self.keyword.to_owned() });
            }
            arguments.push(Argument { name, default });
        }
        Ok(Instruction::Arg(arguments))
    }

    /// Parses `NAME=VALUE …` or the legacy form `NAME VALUE`.
    fn parse_pairs(&self, text: &str) -> Result<Vec<(String, String)>> {
        let mut tokens = tokenize(text, self.escape);
        let first = tokens.next().unwrap_or_default();
        if !first.contains('=') {
            return match tokens.rest() {
                "" => Err(InstructionError::MissingValue { keyword: self.keyword.to_owned() }),
                value => Ok(vec![(first, value.to_owned())]),
            };
        }

        let mut pairs = Vec::new();
        for token in self.split_args(text)? {
            let Some((name, value)) = token.split_once('=') else {
                return Err(InstructionError::NotAPair(token));
            };
            if name.is_empty() {
                return Err(InstructionError::BlankName { keyword: self.keyword.to_owned() });
            }
            pairs.push((name.to_owned(), value.to_owned()));
        }
        Ok(pairs)
    }

    /// Parses `COPY` or `ADD`.
    fn parse_copy(
        &self,
        mut flags: Flags,
        text: &str,
        heredocs: &[Heredoc],
    ) -> Result<Instruction> {
        let paths = self.parse_paths(text)?;
        let Some((target, source_paths @ [_, ..])) = paths.split_last() else {
            return Err(InstructionError::MissingTarget { keyword: self.keyword.to_owned() });
        };

        if heredocs.iter().any(|heredoc| heredoc.marker == *target) {
            return Err(InstructionError::HeredocTarget { keyword: self.keyword.to_owned() });
        }

        let mut sources = Vec::new();
        for path in source_paths {
            match heredocs.iter().find(|heredoc| heredoc.marker == *path) {
                Some(heredoc) => sources.push(Source::Heredoc(heredoc.clone())),
                None => sources.push(Source::Path(path.clone())),
            }
        }

        let mut copy = CopySpec {
            sources,
            target: target.clone(),
            chown: flags.take("chown"),
            chmod: flags.take("chmod"),
            exclude: flags.take_all("exclude"),
            link: flags.take_bool("link")?.unwrap_or(false),
            ..CopySpec::default()
        };
        for pattern in &copy.exclude {
            Glob::parse_path_pattern(pattern)?;
        }

        if self.keyword == "ADD" {
            copy.checksum = flags.take("checksum");
            copy.unpack = flags.take_bool("unpack")?;
            copy.keep_git_dir = flags.take_bool("keep-git-dir")?.unwrap_or(false);
            flags.ensure_empty(self.keyword)?;
            return Ok(Instruction::Add(copy));
        }

        copy.from = flags.take("from").filter(|from| !from.is_empty());
        copy.parents = flags.take_bool("parents")?.unwrap_or(false);
        if copy.from.as_ref().is_some_and(|from| from.contains('$')) {
            return Err(InstructionError::VariableInFrom);
        }
        flags.ensure_empty(self.keyword)?;
        Ok(Instruction::Copy(copy))
    }

    fn parse_run(&self, mut flags: Flags, text: &str, heredocs: &[Heredoc]) -> Result<Instruction> {
        let text = self.required(text)?;

        let run = Run {
            command: if heredocs.is_empty() {
                parse_command(text)?
            } else {
                Command::Shell(text.to_owned())
            },
            heredocs: heredocs.to_vec(),
            mounts: flags.take_all("mount"),
            network: flags.take("network"),
            security: flags.take("security"),
        };
        flags.ensure_empty(self.keyword)?;
        Ok(Instruction::Run(run))
    }

    fn parse_healthcheck(&self, mut flags: Flags, text: &str) -> Result<Instruction> {
        let (kind, command) = split_keyword(text);
        match kind.as_str() {
            "NONE" if command.is_empty() => {
                flags.ensure_empty(self.keyword)?;
                return Ok(Instruction::Healthcheck(None));
            }
            "NONE" => return Err(InstructionError::HealthcheckNoneArguments),
            "CMD" if command.is_empty() => return Err(InstructionError::MissingHealthcheckCommand),
            "CMD" => {}
            "" => return Err(InstructionError::NoArguments { keyword: self.keyword.to_owned() }),
            _ => return Err(InstructionError::UnknownHealthcheckType(kind)),
        }

        let interval = flags.take_duration("interval")?;
        let timeout = flags.take_duration("timeout")?;
        let start_period = flags.take_duration("start-period")?;
        let start_interval = flags.take_duration("start-interval")?;
        let retries = match flags.take("retries") {
            Some(text) => Some(text.parse().map_err(|_| InstructionError::InvalidRetries(text))?),
            None => None,
        };
        flags.ensure_empty(self.keyword)?;

        let command = parse_command(command)?;
        if command == Command::Exec(Vec::new()) {
            return Err(InstructionError::MissingHealthcheckCommand);
        }
        Ok(Instruction::Healthcheck(Some(Healthcheck {
            command,
            interval,
            timeout,
            start_period,
            start_interval,
            retries,
        })))
    }
}

/// Parses the leading flags of `text` and returns them with the remaining input.
pub fn split_flags(text: &str, escape: char) -> Result<(Flags, &str)> {
    let mut flags = Vec::new();
    let mut rest = text;
    while let Some(after) = rest.strip_prefix("--") {
        // A bare `--` ends the flags.
        if after.is_empty() || after.starts_with(char::is_whitespace) {
            return Ok((Flags(flags), after.trim_start()));
        }
        if flags.len() == MAX_FLAGS {
            return Err(InstructionError::TooManyFlags);
        }

        let mut tokens = tokenize(rest, escape);
        let token = tokens.next().unwrap_or_default();
        let (name, value) = token[2..].split_once('=').unwrap_or((&token[2..], ""));
        if !REPEATABLE_FLAGS.contains(&name) && flags.iter().any(|(key, _)| key == name) {
            return Err(InstructionError::DuplicateFlag(name.to_owned()));
        }

        let value = if EXPANDED_FLAGS.contains(&name) {
            value.to_owned()
        } else {
            value.replace(['"', '\''], "")
        };
        flags.push((name.to_owned(), value));
        rest = tokens.rest();
    }
    Ok((Flags(flags), rest))
}

/// Parses a duration such as `1m30s` or `500ms`.
fn parse_duration(text: &str) -> Option<Duration> {
    if text == "0" {
        return Some(Duration::ZERO);
    }

    let mut total_seconds = 0.0;
    let mut rest = text;
    while !rest.is_empty() {
        let number_end = rest.find(|ch: char| !ch.is_ascii_digit() && ch != '.')?;
        let number: f64 = rest[..number_end].parse().ok()?;
        rest = &rest[number_end..];

        let unit_end = rest.find(|ch: char| ch.is_ascii_digit()).unwrap_or(rest.len());
        let unit_seconds = match &rest[..unit_end] {
            "h" => 3600.0,
            "m" => 60.0,
            "s" => 1.0,
            "ms" => 1e-3,
            "us" | "µs" => 1e-6,
            "ns" => 1e-9,
            _ => return None,
        };
        total_seconds += number * unit_seconds;
        rest = &rest[unit_end..];
    }
    Duration::try_from_secs_f64(total_seconds).ok()
}

#[cfg(test)]
mod tests;
