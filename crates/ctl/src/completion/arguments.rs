//! Attaches completers to arguments, using the value name to determine the object kind.

use std::ffi::OsStr;

use clap::{Arg, Command, ValueHint};
use clap_complete::engine::ValueCompleter;
use clap_complete::{ArgValueCompleter, CompletionCandidate, PathCompleter};

use super::names::{self, Kind};
use crate::client::target::DaemonTarget;

/// Commands that take new names as positional arguments. Their flags still refer to existing
/// objects.
const CREATE_COMMANDS: [&str; 2] = ["create", "import"];
/// Command that gets no completers, because its node arguments name lab hosts rather than objects
/// known to a daemon.
const LAB_COMMAND: &str = "lab";

/// Adds completers that fetch object names from the daemon selected by `target`.
pub fn with_completers(mut command: Command, target: &DaemonTarget) -> Command {
    // Deferred arguments exist only after the build.
    command.build();

    let parent = command.get_name().to_owned();
    add_completers(command, &parent, target)
}

fn add_completers(command: Command, parent: &str, target: &DaemonTarget) -> Command {
    if command.get_name() == LAB_COMMAND {
        return command;
    }
    let name = command.get_name().to_owned();
    let command = command.mut_args(|arg| add_completer(arg, parent, &name, target));
    command.mut_subcommands(|subcommand| add_completers(subcommand, &name, target))
}

/// Adds a completer to an argument of the subcommand `name` of `parent`.
fn add_completer(arg: Arg, parent: &str, name: &str, target: &DaemonTarget) -> Arg {
    let value_name =
        arg.get_value_names().and_then(<[_]>::first).map(|value_name| value_name.to_string());
    let value_name = value_name.unwrap_or_default();
    let target = target.clone();

    if arg.get_id() == "filter" {
        let keys = filter_keys(&arg);
        let kinds = listed_kinds(parent, name);
        return arg.add(ArgValueCompleter::new(move |prefix: &OsStr| {
            complete_filter(prefix, &keys, kinds, &target)
        }));
    }
    if name == "cp" && arg.is_positional() {
        return arg
            .add(ArgValueCompleter::new(move |prefix: &OsStr| complete_cp_path(prefix, &target)));
    }

    if ["DEST", "DIR", "FILE", "PATH"].iter().any(|path| value_name.starts_with(path)) {
        return arg.value_hint(ValueHint::AnyPath);
    }

    let kinds = match (parent, value_name.as_str()) {
        ("migrate", "STACK") => &[Kind::DockerStack],
        _ => value_kinds(&value_name),
    };
    // The argument of `volume backup create` is an existing volume.
    let is_create = CREATE_COMMANDS.contains(&name) && parent != "backup";
    let names_new_object = arg.is_positional() && is_create && kinds != [Kind::Image];
    if kinds.is_empty() || names_new_object {
        return arg;
    }

    // Arguments such as `SERVICE=REPLICAS` complete up to the `=`; the user types the number.
    let suffix = if value_name.contains('=') { "=" } else { "" };
    arg.add(ArgValueCompleter::new(move |prefix: &OsStr| {
        let candidates = names::list(kinds, &target).into_iter().map(|name| name + suffix);
        candidates_with_prefix(candidates, prefix)
    }))
}

/// Completes `cp` arguments with local paths and `CONTAINER:` prefixes.
fn complete_cp_path(prefix: &OsStr, target: &DaemonTarget) -> Vec<CompletionCandidate> {
    let containers = names::list(&[Kind::Container, Kind::Task], target).into_iter();
    let mut candidates = candidates_with_prefix(containers.map(|name| name + ":"), prefix);
    candidates.extend(PathCompleter::any().complete(prefix));
    candidates
}

fn candidates_with_prefix(
    names: impl Iterator<Item = String>,
    prefix: &OsStr,
) -> Vec<CompletionCandidate> {
    let prefix = prefix.to_string_lossy();
    names.filter(|name| name.starts_with(&*prefix)).map(CompletionCandidate::new).collect()
}

/// Returns the object kinds that a value name refers to.
fn value_kinds(value_name: &str) -> &'static [Kind] {
    match value_name {
        "BACKUP_TARGET" => &[Kind::BackupTarget],
        "NOTIFICATION_TARGET" => &[Kind::NotificationTarget],
        "CERTIFICATE" => &[Kind::Certificate],
        "CLIENT" => &[Kind::Client],
        "CONFIG" => &[Kind::Config],
        "CONTAINER" | "CONTAINER|TASK" | "CONTAINER[:NAME]" | "CONTAINER[:ro]" => {
            &[Kind::Container, Kind::Task]
        }
        "CONTEXT" => &[Kind::Context],
        "IMAGE" | "IMAGE [COMMAND] [ARG]" | "NAME[:TAG]" | "REPOSITORY[:TAG]" | "SOURCE[:TAG]" => {
            &[Kind::Image]
        }
        "NETWORK" => &[Kind::Network],
        "OBJECT" => &[
            Kind::Container,
            Kind::Task,
            Kind::Image,
            Kind::Network,
            Kind::Volume,
            Kind::Service,
            Kind::Node,
            Kind::Secret,
            Kind::Config,
        ],
        "NODE" => &[Kind::Node],
        "HOST[/PATH]" => &[Kind::Route],
        "ROUTE|SERVICE" => &[Kind::Route, Kind::Service],
        "SECRET" => &[Kind::Secret],
        "SERVICE" | "SERVICE=N" | "SERVICE=REPLICAS" => &[Kind::Service],
        "SERVICE|CONTAINER" | "CONTAINER|TASK|SERVICE" => {
            &[Kind::Service, Kind::Container, Kind::Task]
        }
        "SERVICE|TASK" | "TASK|SERVICE" => &[Kind::Service, Kind::Task],
        "STACK" => &[Kind::Stack],
        "TASK" => &[Kind::Task],
        "TRUST_KEY" => &[Kind::TrustKey],
        "TRUST_RULE" => &[Kind::TrustRule],
        "VOLUME" => &[Kind::Volume],
        _ => &[],
    }
}

/// Returns the object kinds that a command lists, for completing filter values.
fn listed_kinds(parent: &str, name: &str) -> &'static [Kind] {
    match (parent, name) {
        ("node" | "service" | "stack", "ps") => &[Kind::Task],
        ("service", _) | (_, "services") => &[Kind::Service],
        ("node", _) => &[Kind::Node],
        ("network", _) => &[Kind::Network],
        ("secret", _) => &[Kind::Secret],
        ("config", _) => &[Kind::Config],
        ("volume", _) => &[Kind::Volume],
        ("image", _) | (_, "images") => &[Kind::Image],
        ("container", _) | (_, "ps") => &[Kind::Container, Kind::Task],
        _ => &[],
    }
}

/// Returns the filter keys of `arg` and the fixed values of each key. The values are parsed from
/// the key's help text.
fn filter_keys(arg: &Arg) -> Vec<(String, Vec<String>)> {
    let mut keys = Vec::new();
    for key in arg.get_value_parser().possible_values().into_iter().flatten() {
        let help = key.get_help().map(ToString::to_string).unwrap_or_default();
        let values = help.split(", ").filter(|value| !value.is_empty()).map(str::to_owned);
        keys.push((key.get_name().to_owned(), values.collect()));
    }
    keys
}

fn complete_filter(
    prefix: &OsStr,
    keys: &[(String, Vec<String>)],
    kinds: &'static [Kind],
    target: &DaemonTarget,
) -> Vec<CompletionCandidate> {
    let text = prefix.to_string_lossy();
    let Some((key, _)) = text.split_once('=') else {
        return candidates_with_prefix(keys.iter().map(|(key, _)| format!("{key}=")), prefix);
    };
    let Some((_, fixed_values)) = keys.iter().find(|(name, _)| name == key) else {
        return Vec::new();
    };

    let values = match key {
        _ if !fixed_values.is_empty() => fixed_values.clone(),
        "before" | "name" | "since" => names::list(kinds, target),
        "ancestor" | "image" | "reference" => names::list(&[Kind::Image], target),
        "config" => names::list(&[Kind::Config], target),
        "container" => names::list(&[Kind::Container], target),
        "network" => names::list(&[Kind::Network], target),
        "node" => names::list(&[Kind::Node], target),
        "secret" => names::list(&[Kind::Secret], target),
        "service" => names::list(&[Kind::Service], target),
        "volume" => names::list(&[Kind::Volume], target),
        _ => Vec::new(),
    };
    candidates_with_prefix(values.into_iter().map(|value| format!("{key}={value}")), prefix)
}
