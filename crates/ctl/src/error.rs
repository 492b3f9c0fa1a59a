//! User-facing error reporting: single-line messages and exit codes.

mod unsupported;

use std::error::Error as _;
use std::fmt::{Display, Formatter};
use std::io;
use std::num::{IntErrorKind, ParseIntError};
use std::process::ExitCode;

use anyhow::{Error, Result};
use clap::error::{ContextKind, ContextValue};
use hyper::StatusCode;
use swarm_client::engine::EngineError;
use tonic::Code;

/// Exit code after SIGINT, following shell convention.
pub(crate) const EXIT_INTERRUPTED: u8 = 130;
/// Exit code after SIGTERM, following shell convention.
const EXIT_TERMINATED: u8 = 143;
/// Exit code for invalid command-line usage.
const EXIT_USAGE: u8 = 2;

/// Exit code of `run` if the container could not be run, matching Docker.
pub const EXIT_RUN_FAILED: u8 = 125;

/// Error status returned by the daemon.
#[derive(Debug, PartialEq, Eq)]
pub struct DaemonError {
    /// The gRPC status code.
    pub code: Code,
    /// Error message.
    pub message: String,
}

impl Display for DaemonError {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for DaemonError {}

impl From<tonic::Status> for DaemonError {
    fn from(status: tonic::Status) -> Self {
        let message = match status.message() {
            "" => format!("daemon returned {:?} without an error message", status.code()),
            message => message.to_owned(),
        };
        DaemonError { code: status.code(), message }
    }
}

/// Error that exits with this code without printing a message, because the failure has already been
/// reported.
#[derive(Debug)]
pub struct SilentExit(pub u8);

impl Display for SilentExit {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        write!(f, "exit code {}", self.0)
    }
}

impl std::error::Error for SilentExit {}

/// Returns the error for a command interrupted by SIGINT.
pub fn interrupted() -> Error {
    SilentExit(EXIT_INTERRUPTED).into()
}

/// Returns the error for a command terminated by SIGTERM.
pub fn terminated() -> Error {
    SilentExit(EXIT_TERMINATED).into()
}

/// Returns whether the daemon reported that the object does not exist.
pub fn is_not_found(error: &Error) -> bool {
    error.downcast_ref::<DaemonError>().is_some_and(|error| error.code == Code::NotFound)
}

/// Returns whether an engine rejected a request with this status.
pub fn has_status(error: &Error, status: StatusCode) -> bool {
    error.downcast_ref::<EngineError>().is_some_and(|error| error.status() == Some(status))
}

/// Fails if an unsupported Docker flag is set.
pub fn reject_unsupported(flag: &str, is_set: bool) -> Result<()> {
    if is_set { Err(anyhow::anyhow!("{flag} is not supported yet")) } else { Ok(()) }
}

/// Combines errors into one, with a line per error. Returns `Ok` if there are none.
pub fn join_errors(errors: Vec<Error>) -> Result<()> {
    if errors.is_empty() {
        return Ok(());
    }
    let lines: Vec<String> = errors.iter().map(|error| format!("{error:#}")).collect();
    Err(anyhow::anyhow!(lines.join("\n")))
}

/// Prints a usage error on one line and returns the exit code. `run` uses a distinct code, so that
/// it is not mistaken for the container's exit code.
pub fn report_usage_error(error: &clap::Error, is_run: bool) -> ExitCode {
    crate::output::diagnostic(usage_message(error));
    ExitCode::from(if is_run { EXIT_RUN_FAILED } else { EXIT_USAGE })
}

fn usage_message(error: &clap::Error) -> String {
    let Some(ContextValue::String(command)) = error.get(ContextKind::InvalidSubcommand) else {
        return prefer_add_flag(error, condense_to_one_line(&simplify_int_error(error)));
    };

    if let Some(message) = unsupported::message(command) {
        return format!("error: {message}");
    }

    let suggestions = match error.get(ContextKind::SuggestedSubcommand) {
        Some(ContextValue::Strings(names)) => names.as_slice(),
        _ => &[],
    };
    // Never suggest `leave`, which is destructive.
    if suggestions.iter().any(|name| name == "leave") {
        format!("error: unrecognized command '{command}': see 'swarmctl --help'")
    } else {
        condense_to_one_line(&error.to_string())
    }
}

/// Suggests `--X-add` for the unknown flag `--X`. clap selects `--X-rm`, because the shorter name
/// is more similar.
fn prefer_add_flag(error: &clap::Error, message: String) -> String {
    match error.get(ContextKind::InvalidArg) {
        Some(ContextValue::String(flag)) if error.get(ContextKind::SuggestedArg).is_some() => {
            message.replace(&format!("'{flag}-rm'"), &format!("'{flag}-add'"))
        }
        _ => message,
    }
}

/// Formats the error, replacing Rust's integer parsing messages with simpler text.
fn simplify_int_error(error: &clap::Error) -> String {
    let text = error.to_string();
    let Some(reason) = error.source().and_then(|source| source.downcast_ref::<ParseIntError>())
    else {
        return text;
    };

    let message = match reason.kind() {
        IntErrorKind::PosOverflow | IntErrorKind::NegOverflow => "number is out of range",
        _ => "expected an integer",
    };
    text.replace(&reason.to_string(), message)
}

/// Condenses a clap error to one line, with tips in parentheses and without the usage text.
fn condense_to_one_line(message: &str) -> String {
    let (error, rest) = message.split_once("\n\n").unwrap_or((message, ""));
    let mut line = join_lines(error).trim_end().to_owned();

    for paragraph in rest.split("\n\n") {
        for tip in paragraph.split("tip: ").skip(1) {
            let tip = join_lines(tip.trim_end());
            // Omit the tip about passing a flag as a value, which does not help with typos.
            if !tip.starts_with("to pass ") {
                line += &format!(" ({tip})");
            }
        }
    }
    line
}

fn join_lines(text: &str) -> String {
    text.lines().map(str::trim).collect::<Vec<_>>().join(" ")
}

/// Prints the error on stderr and returns its exit code.
pub fn report(error: &Error) -> ExitCode {
    if let Some(SilentExit(code)) = error.downcast_ref::<SilentExit>() {
        return ExitCode::from(*code);
    }

    // Exit silently if the reader closed the pipe, as in `swarmctl … | head`.
    let is_broken_pipe = error
        .chain()
        .filter_map(|cause| cause.downcast_ref::<io::Error>())
        .any(|cause| cause.kind() == io::ErrorKind::BrokenPipe);
    if is_broken_pipe {
        return ExitCode::SUCCESS;
    }

    for line in format!("{error:#}").lines() {
        // An indented line belongs to the error above it.
        let prefix = if line.starts_with("    ") { "" } else { "error: " };
        crate::output::diagnostic(format_args!("{prefix}{line}"));
    }
    ExitCode::FAILURE
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joins_multiple_errors() {
        let joined = join_errors(vec![anyhow::anyhow!("no a"), anyhow::anyhow!("no b")]);
        assert_eq!(joined.unwrap_err().to_string(), "no a\nno b");
        assert!(join_errors(vec![]).is_ok());
    }

    #[test]
    fn condenses_usage_errors_to_one_line() {
        let message =
            "error: invalid value 'x'\n  [possible values: a, b]\n\nFor more, try --help\n";
        assert_eq!(
            condense_to_one_line(message),
            "error: invalid value 'x' [possible values: a, b]"
        );
        let message = "error: unrecognized 'nod'\n\n  tip: there is 'node'\n\nUsage: swarmctl\n";
        assert_eq!(condense_to_one_line(message), "error: unrecognized 'nod' (there is 'node')");
        let message = "error: no '-x'\n\n  tip: to pass '-x' as a value, use '-- -x'\n\nUsage: x\n";
        assert_eq!(condense_to_one_line(message), "error: no '-x'");
    }

    #[test]
    fn simplifies_integer_parse_errors() {
        let message = |text: &str| {
            let args = ["swarmctl", "service", "create", "--replicas", text, "busybox"];
            usage_message(&crate::Cli::parse_args(args).unwrap_err())
        };
        assert_eq!(
            message("two"),
            "error: invalid value 'two' for '--replicas <N>': expected an integer"
        );
        assert!(message("99999999999999999999").ends_with("number is out of range"));
    }

    #[test]
    fn suggests_the_add_flag_of_a_list() {
        for (flag, expected) in [("--route", "'--route-add'"), ("--route-rn", "'--route-rm'")] {
            let args = ["swarmctl", "service", "update", flag, "a.test", "web"];
            let message = usage_message(&crate::Cli::parse_args(args).unwrap_err());
            assert!(message.contains(expected), "{message}");
        }
    }

    #[test]
    fn explains_docker_commands_and_never_suggests_leave() {
        let message = |args: &[&str]| {
            let argv = std::iter::once("swarmctl").chain(args.iter().copied());
            usage_message(&crate::Cli::parse_args(argv).unwrap_err())
        };
        let actual = message(&["scale", "web=2"]);
        assert!(actual.contains("'swarmctl service scale SERVICE=N'"), "{actual}");
        assert!(message(&["join-token"]).ends_with("use 'swarmctl cluster join-token'"));
        assert_eq!(message(&["search"]), "error: 'search' is not supported yet");
        for args in [&["search"][..], &["cluster", "leav"], &["swarm", "leaves"]] {
            let actual = message(args);
            assert!(!actual.contains("'leave'") && !actual.contains("tip"), "{actual}");
        }
        assert!(message(&["nod", "ls"]).contains("'node'"), "{}", message(&["nod", "ls"]));
    }
}
