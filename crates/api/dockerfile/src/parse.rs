//! Parser for individual instructions.

use std::time::Duration;

use crate::glob::Glob;
use crate::instruction::{Argument, Command, CopySpec, Healthcheck, Instruction, Run, Source};
use crate::lexer::tokenize;
use crate::lines::{Heredoc, Line};

/// Maximum number of flags per instruction.
const MAX_FLAGS: usize = 1000;
/// Flags that can be specified more than once.
const REPEATABLE_FLAGS: [&str; 2] = ["mount", "exclude"];
/// Maximum number of arguments per instruction.
const MAX_ARGS: usize = 100_000;

/// Parses any instruction except `FROM`. Errors do not include the line number.
pub fn instruction(line: &Line, escape: char) -> Result<Instruction, String> {
    let (keyword, rest) = split_keyword(&line.text);
    let parser = Parser { keyword: &keyword, escape };
    let require_args = |text: &str| match text {
        "" => Err(format!("{keyword} requires at least one argument")),
        text => Ok(text.to_owned()),
    };
    let (flags, body) = parser.parse_flags(rest)?;
    match keyword.as_str() {
        "ADD" | "COPY" => parser.parse_copy(flags, body, &line.heredocs),
        "HEALTHCHECK" => parser.parse_healthcheck(flags, body),
        "RUN" => parser.parse_run(flags, body, &line.heredocs),
        _ if !flags.0.is_empty() => Err(flags.unknown_flag_error(&keyword)),
        "ARG" => parser.parse_arg(&require_args(rest)?),
        "CMD" => Ok(Instruction::Cmd(parser.parse_command(rest)?)),
        "ENTRYPOINT" => Ok(Instruction::Entrypoint(parser.parse_command(rest)?)),
        "ENV" => Ok(Instruction::Env(parser.parse_pairs(&require_args(rest)?)?)),
        "EXPOSE" => Ok(Instruction::Expose(parser.split_args(&require_args(rest)?)?)),
        "LABEL" => Ok(Instruction::Label(parser.parse_pairs(&require_args(rest)?)?)),
        "MAINTAINER" => Ok(Instruction::Maintainer(require_args(rest)?)),
        "ONBUILD" => parse_onbuild(&require_args(rest)?),
        "SHELL" => match parse_json_array(rest)? {
            Some(args) if !args.is_empty() => Ok(Instruction::Shell(args)),
            _ => Err("SHELL requires the arguments to be in JSON form".to_owned()),
        },
        "STOPSIGNAL" => Ok(Instruction::StopSignal(require_args(rest)?)),
        "USER" => Ok(Instruction::User(require_args(rest)?)),
        "VOLUME" => {
            let text = require_args(rest)?;
            let paths = parse_json_array(&text)?.map_or_else(|| parser.split_args(&text), Ok)?;
            match paths.iter().any(|path| path.trim().is_empty()) {
                true => Err("VOLUME specified can not be an empty string".to_owned()),
                false => Ok(Instruction::Volume(paths)),
            }
        }
        "WORKDIR" => Ok(Instruction::Workdir(require_args(rest)?)),
        _ => Err(format!("unknown instruction: {keyword}")),
    }
}

/// Splits an instruction into its uppercased keyword and its arguments.
pub fn split_keyword(text: &str) -> (String, &str) {
    let (name, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    (name.to_ascii_uppercase(), rest.trim())
}

fn parse_onbuild(text: &str) -> Result<Instruction, String> {
    match split_keyword(text).0.as_str() {
        "ONBUILD" => Err("chaining ONBUILD via `ONBUILD ONBUILD` isn't allowed".to_owned()),
        name @ ("FROM" | "MAINTAINER") => {
            Err(format!("{name} isn't allowed as an ONBUILD trigger"))
        }
        _ => Ok(Instruction::Onbuild(text.to_owned())),
    }
}

/// Parses a JSON array of strings. Returns `None` if `text` is not a JSON array, such as the shell command `[ -f x ]`.
fn parse_json_array(text: &str) -> Result<Option<Vec<String>>, String> {
    if !text.starts_with('[') {
        return Ok(None);
    }
    let Ok(list) = serde_json::from_str::<Vec<serde_json::Value>>(text) else { return Ok(None) };
    let into_string = |value| match value {
        serde_json::Value::String(string) => Ok(string),
        other => Err(format!("JSON array must contain only strings, not {other}")),
    };
    list.into_iter().map(into_string).collect::<Result<_, _>>().map(Some)
}

/// The leading `--NAME=VALUE` flags of an instruction.
pub struct Flags(pub Vec<(String, String)>);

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
    fn take_bool(&mut self, name: &str) -> Result<Option<bool>, String> {
        match self.take(name).as_deref() {
            None => Ok(None),
            Some("" | "true" | "1") => Ok(Some(true)),
            Some("false" | "0") => Ok(Some(false)),
            Some(other) => Err(format!("expecting boolean value for flag {name}, not: {other}")),
        }
    }

    /// Returns the error message for the first unconsumed flag.
    pub fn unknown_flag_error(&self, instruction: &str) -> String {
        let first = self.0.first().map_or("", |(name, _)| name);
        format!("unknown flag for {instruction}: --{first}")
    }

    fn ensure_empty(&self, instruction: &str) -> Result<(), String> {
        if self.0.is_empty() { Ok(()) } else { Err(self.unknown_flag_error(instruction)) }
    }
}

struct Parser<'a> {
    keyword: &'a str,
    escape: char,
}

impl Parser<'_> {
    /// Parses the leading flags and returns them with the remaining input.
    fn parse_flags<'t>(&self, text: &'t str) -> Result<(Flags, &'t str), String> {
        split_flags(text, self.escape)
    }

    fn split_args(&self, text: &str) -> Result<Vec<String>, String> {
        let args: Vec<String> = tokenize(text, self.escape).take(MAX_ARGS + 1).collect();
        match args.len() {
            0..=MAX_ARGS => Ok(args),
            _ => Err(format!("{} has more than {MAX_ARGS} arguments", self.keyword)),
        }
    }

    fn parse_command(&self, text: &str) -> Result<Command, String> {
        Ok(parse_json_array(text)?.map_or_else(|| Command::Shell(text.to_owned()), Command::Exec))
    }

    fn parse_arg(&self, text: &str) -> Result<Instruction, String> {
        let parse_argument = |token: String| {
            let (name, default) = match token.split_once('=') {
                Some((name, default)) => (name.to_owned(), Some(default.to_owned())),
                None => (token, None),
            };
            match name.as_str() {
                "" => Err("ARG names can not be blank".to_owned()),
                _ => Ok(Argument { name, default }),
            }
        };
        let arguments: Result<_, String> =
            self.split_args(text)?.into_iter().map(parse_argument).collect();
        Ok(Instruction::Arg(arguments?))
    }

    /// Parses `NAME=VALUE …` or the legacy form `NAME VALUE`.
    fn parse_pairs(&self, text: &str) -> Result<Vec<(String, String)>, String> {
        let mut tokens = tokenize(text, self.escape);
        let first = tokens.next().unwrap_or_default();
        if !first.contains('=') {
            return match tokens.rest() {
                "" => Err(format!("{} must have two arguments", self.keyword)),
                value => Ok(vec![(first, value.to_owned())]),
            };
        }
        let parse_pair = |token: &String| match token.split_once('=') {
            Some(("", _)) => Err(format!("{} names can not be blank", self.keyword)),
            Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
            None => Err(format!("can't find = in \"{token}\". Must be of the form: name=value")),
        };
        self.split_args(text)?.iter().map(parse_pair).collect()
    }

    /// Parses `COPY` or `ADD`.
    fn parse_copy(
        &self,
        mut flags: Flags,
        text: &str,
        heredocs: &[Heredoc],
    ) -> Result<Instruction, String> {
        let is_add = self.keyword == "ADD";
        let mut paths = match parse_json_array(text)? {
            Some(args) => args,
            None => self.split_args(text)?,
        };
        let target = paths.pop().filter(|_| !paths.is_empty()).ok_or_else(|| {
            format!("{} requires at least two arguments, but only one was provided", self.keyword)
        })?;
        let to_source = |path: String| match heredocs.iter().find(|heredoc| heredoc.marker == path)
        {
            Some(heredoc) => Source::Heredoc(heredoc.clone()),
            None => Source::Path(path),
        };
        let mut copy = CopySpec {
            sources: paths.into_iter().map(to_source).collect(),
            target,
            chown: flags.take("chown"),
            chmod: flags.take("chmod"),
            exclude: flags.take_all("exclude"),
            link: flags.take_bool("link")?.unwrap_or(false),
            ..CopySpec::default()
        };
        for pattern in &copy.exclude {
            Glob::parse_path_pattern(pattern)?;
        }
        if is_add {
            copy.checksum = flags.take("checksum");
            copy.unpack = flags.take_bool("unpack")?;
            copy.keep_git_dir = flags.take_bool("keep-git-dir")?.unwrap_or(false);
            flags.ensure_empty(self.keyword)?;
            return Ok(Instruction::Add(copy));
        }
        copy.from = flags.take("from");
        copy.parents = flags.take_bool("parents")?.unwrap_or(false);
        if copy.from.as_ref().is_some_and(|from| from.contains('$')) {
            return Err("variable expansion is not supported for --from, define a new stage with \
                        FROM using ARG from global scope as a workaround"
                .to_owned());
        }
        flags.ensure_empty(self.keyword)?;
        Ok(Instruction::Copy(copy))
    }

    fn parse_run(
        &self,
        mut flags: Flags,
        text: &str,
        heredocs: &[Heredoc],
    ) -> Result<Instruction, String> {
        if text.is_empty() {
            return Err("RUN requires at least one argument".to_owned());
        }
        let run = Run {
            command: if heredocs.is_empty() {
                self.parse_command(text)?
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

    fn parse_healthcheck(&self, mut flags: Flags, text: &str) -> Result<Instruction, String> {
        let (kind, command) = split_keyword(text);
        match kind.as_str() {
            "NONE" if command.is_empty() => {
                flags.ensure_empty(self.keyword)?;
                return Ok(Instruction::Healthcheck(None));
            }
            "NONE" => return Err("HEALTHCHECK NONE takes no arguments".to_owned()),
            "CMD" if command.is_empty() => {
                return Err("missing command after HEALTHCHECK CMD".to_owned());
            }
            "CMD" => {}
            "" => return Err("HEALTHCHECK requires at least one argument".to_owned()),
            other => return Err(format!("unknown type \"{other}\" in HEALTHCHECK (try CMD)")),
        }
        let mut take_duration =
            |name: &str| flags.take(name).map(|text| parse_duration(name, &text)).transpose();
        let (interval, timeout) = (take_duration("interval")?, take_duration("timeout")?);
        let (start_period, start_interval) =
            (take_duration("start-period")?, take_duration("start-interval")?);
        let parse_retries = |text: String| {
            text.parse()
                .map_err(|_| format!("invalid --retries '{text}': expected a non-negative integer"))
        };
        let retries = flags.take("retries").map(parse_retries).transpose()?;
        flags.ensure_empty(self.keyword)?;
        let command = self.parse_command(command)?;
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
pub fn split_flags(text: &str, escape: char) -> Result<(Flags, &str), String> {
    let (mut flags, mut rest) = (Vec::new(), text);
    while let Some(after) = rest.strip_prefix("--") {
        if after.is_empty() || after.starts_with(char::is_whitespace) {
            return Ok((Flags(flags), after.trim_start()));
        }
        if flags.len() == MAX_FLAGS {
            return Err(format!("too many flags: more than {MAX_FLAGS}"));
        }
        let mut tokens = tokenize(rest, escape);
        let token = tokens.next().unwrap_or_default();
        let (name, value) = token[2..].split_once('=').unwrap_or((&token[2..], ""));
        if !REPEATABLE_FLAGS.contains(&name) && flags.iter().any(|(key, _)| key == name) {
            return Err(format!("duplicate flag: --{name}"));
        }
        flags.push((name.to_owned(), value.to_owned()));
        rest = tokens.rest();
    }
    Ok((Flags(flags), rest))
}

/// Parses a duration such as `1m30s` or `500ms`.
fn parse_duration(flag: &str, text: &str) -> Result<Duration, String> {
    let invalid = || format!("invalid --{flag} '{text}': expected a duration such as 1m30s");
    let (mut total_seconds, mut rest) = (0.0, text);
    while !rest.is_empty() {
        let number_end =
            rest.find(|c: char| !c.is_ascii_digit() && c != '.').ok_or_else(invalid)?;
        let number: f64 = rest[..number_end].parse().map_err(|_| invalid())?;
        let unit_end = rest[number_end..]
            .find(|c: char| c.is_ascii_digit())
            .map_or(rest.len(), |n| n + number_end);
        let unit_seconds = match &rest[number_end..unit_end] {
            "h" => 3600.0,
            "m" => 60.0,
            "s" => 1.0,
            "ms" => 1e-3,
            "us" | "µs" => 1e-6,
            "ns" => 1e-9,
            _ => return Err(invalid()),
        };
        total_seconds += number * unit_seconds;
        rest = &rest[unit_end..];
    }
    match Duration::try_from_secs_f64(total_seconds) {
        Ok(duration) if duration.is_zero() || duration >= Duration::from_millis(1) => Ok(duration),
        Ok(_) => Err(format!("--{flag} cannot be less than 1ms")),
        Err(_) => Err(invalid()),
    }
}

#[cfg(test)]
mod tests;
