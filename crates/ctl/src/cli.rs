//! The whole command line: all commands, and which of them need a daemon.

use std::ffi::OsString;

use anyhow::Result;
use clap::error::ErrorKind;
use clap::{Arg, ArgAction, CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::api_client::ApiClientCommand;
use crate::audit::AuditFlags;
use crate::client::Client;
use crate::cluster::{ClusterCommand, ClusterGroupCommand, SetManagersFlags};
use crate::completion::CompletionFlags;
use crate::config::ConfigCommand;
use crate::container::{ContainerCommand, ContainerGroupCommand};
use crate::context::ContextCommand;
use crate::events::EventsFlags;
use crate::image::{ImageCommand, ImageShortcut};
use crate::inspect_any::InspectFlags;
use crate::lab::LabCommand;
use crate::man_pages::ManualFlags;
use crate::manifest::ManifestCommand;
use crate::network::NetworkCommand;
use crate::node::NodeCommand;
use crate::registry::RegistryCommand;
use crate::registry_auth::{LoginFlags, LogoutFlags};
use crate::secret::SecretCommand;
use crate::service::ServiceCommand;
use crate::stack::StackCommand;
use crate::system::SystemCommand;
use crate::target::Target;
use crate::ui::UiFlags;
use crate::version::VersionFlags;
use crate::volume::VolumeCommand;

/// Clusters of containers: hosts, services and stacks
#[derive(Parser, Debug)]
#[command(name = "swarmctl", version, disable_help_subcommand = true)]
pub struct Cli {
    #[command(flatten)]
    target: Target,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    #[command(flatten)]
    Cluster(ClusterCommand),
    /// All commands on the cluster: those above, snapshots and recovery
    #[command(subcommand, name = "cluster", alias = "swarm")]
    ClusterGroup(ClusterGroupCommand),
    /// The former name of 'cluster set-managers'
    #[command(hide = true)]
    Reach(SetManagersFlags),
    /// Nodes of the cluster
    #[command(subcommand)]
    Node(NodeCommand),
    /// Services
    #[command(subcommand)]
    Service(Box<ServiceCommand>),
    #[command(flatten)]
    Container(ContainerCommand),
    /// All commands on containers: those above, inspect, update and prune
    #[command(subcommand, name = "container")]
    ContainerGroup(ContainerGroupCommand),
    /// Show anything in full, by its name or id
    Inspect(InspectFlags),
    /// Stacks: the services of a compose file
    #[command(subcommand)]
    Stack(StackCommand),
    /// Networks between containers
    #[command(subcommand)]
    Network(NetworkCommand),
    /// Secrets
    #[command(subcommand)]
    Secret(SecretCommand),
    /// Configs
    #[command(subcommand)]
    Config(ConfigCommand),
    /// People and programs that use the cluster from other machines
    #[command(subcommand)]
    Client(ApiClientCommand),
    /// Show who changed what, from where, and with what outcome
    Audit(AuditFlags),
    /// Show what happens on a node and, if it is a manager, in the cluster
    Events(EventsFlags),
    /// Show the cluster in your browser, live
    Ui(UiFlags),
    /// Clusters that you use from this machine
    #[command(subcommand)]
    Context(ContextCommand),
    #[command(flatten)]
    ImageShortcut(ImageShortcut),
    /// All commands on images: also tag, rm, prune, inspect, history, save, load and import
    #[command(subcommand)]
    Image(ImageCommand),
    /// Names of images for several platforms
    #[command(subcommand)]
    Manifest(ManifestCommand),
    /// The cluster's own registry of images
    #[command(subcommand)]
    Registry(RegistryCommand),
    /// Volumes of this node
    #[command(subcommand)]
    Volume(VolumeCommand),
    /// Disk space of a node
    #[command(subcommand)]
    System(SystemCommand),
    /// Log in to a registry
    Login(LoginFlags),
    /// Log out from a registry
    Logout(LogoutFlags),
    /// Many hosts on this machine, to try things
    #[command(subcommand)]
    Lab(LabCommand),
    /// Version of swarmctl and of the daemon
    Version(VersionFlags),
    /// Write what a shell needs to complete commands
    Completion(CompletionFlags),
    /// Write the manual pages into a folder
    #[command(hide = true)]
    Manual(ManualFlags),
}

impl Cli {
    /// Reads a command line, the program's name first.
    pub fn parse_args(
        args: impl IntoIterator<Item = impl Into<OsString>>,
    ) -> Result<Self, clap::Error> {
        let args: Vec<OsString> = args.into_iter().map(Into::into).collect();
        match Self::try_parse_from(&args) {
            // The command may contain a switch with a value.
            Err(error) if error.kind() == ErrorKind::TooManyValues => {
                let matches = with_bool_values(Self::command()).try_get_matches_from(args);
                matches.and_then(|matches| Self::from_arg_matches(&matches))
            }
            result => result,
        }
    }
}

/// Whether a command line, the program's name first, is about `run`, however wrong the rest of it is.
pub fn is_run(args: &[OsString]) -> bool {
    let mut args = args.iter().skip(1).map(|arg| arg.to_str().unwrap_or_default()).peekable();
    while let Some(flag) = args.next_if(|arg| arg.starts_with('-')) {
        if matches!(flag, "-H" | "--host" | "-c" | "--context") {
            args.next();
        }
    }
    let _ = args.next_if_eq(&"container");
    args.next() == Some("run")
}

/// Lets switches also take `=true` and `=false`, as all of Docker's do. This is used only for parsing, because the help
/// would list these values at each switch.
fn with_bool_values(command: clap::Command) -> clap::Command {
    let allow_value = |arg: Arg| match arg.get_action() {
        ArgAction::SetTrue => arg
            .action(ArgAction::Set)
            .num_args(0..=1)
            .require_equals(true)
            .default_value("false")
            .default_missing_value("true"),
        _ => arg,
    };
    command.mut_args(allow_value).mut_subcommands(with_bool_values)
}

/// Runs one command to its end.
pub async fn run(cli: Cli) -> Result<()> {
    let target = &cli.target;
    match cli.command {
        Command::Lab(command) => command.run().await,
        Command::Stack(StackCommand::Config(flags)) => flags.run().await,
        Command::Logout(flags) => flags.run().await,
        Command::Version(flags) => flags.run(target).await,
        Command::Completion(flags) => flags.run(Cli::command()),
        Command::Manual(flags) => flags.run(Cli::command()),
        Command::ClusterGroup(command) => command.run(target).await,
        Command::Context(command) => command.run().await,
        Command::Ui(flags) => flags.run(target).await,
        Command::System(SystemCommand::DialStdio(flags)) => flags.run(target).await,
        command => run_with_client(command, &Client::connect(target).await?).await,
    }
}

async fn run_with_client(command: Command, client: &Client) -> Result<()> {
    match command {
        Command::Cluster(command) => command.run(client).await,
        Command::Reach(flags) => flags.run(client).await,
        Command::Node(command) => command.run(client).await,
        Command::Service(command) => command.run(client).await,
        Command::Container(command) => command.run(client).await,
        Command::ContainerGroup(command) => command.run(client).await,
        Command::Inspect(flags) => flags.run(client).await,
        Command::Stack(command) => command.run(client).await,
        Command::Network(command) => command.run(client).await,
        Command::Secret(command) => command.run(client).await,
        Command::Config(command) => command.run(client).await,
        Command::Client(command) => command.run(client).await,
        Command::Audit(flags) => flags.run(client).await,
        Command::Events(flags) => flags.run(client).await,
        Command::ImageShortcut(command) => ImageCommand::from(command).run(client).await,
        Command::Image(command) => command.run(client).await,
        Command::Manifest(command) => command.run(client).await,
        Command::Registry(command) => command.run(client).await,
        Command::System(command) => command.run(client).await,
        Command::Volume(command) => command.run(client).await,
        Command::Login(flags) => flags.run(client).await,
        // These commands need no daemon, or not always one.
        Command::Lab(_)
        | Command::Logout(_)
        | Command::Version(_)
        | Command::ClusterGroup(_)
        | Command::Context(_)
        | Command::Ui(_)
        | Command::Completion(_)
        | Command::Manual(_) => Ok(()),
    }
}

#[cfg(test)]
mod doc_examples;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_definitions_are_valid() {
        Cli::command().debug_assert();
        with_bool_values(Cli::command()).debug_assert();
    }

    #[test]
    fn detects_run_despite_invalid_arguments() {
        let is_run = |line: &str| is_run(&line.split(' ').map(OsString::from).collect::<Vec<_>>());
        for line in
            ["x run --nonsense", "x -H unix:///s run", "x --host=a container run -p", "x -c a run"]
        {
            assert!(is_run(line), "{line}");
        }
        assert!(!is_run("x exec run") && !is_run("x") && !is_run("x -H run ps"));
    }

    #[test]
    fn boolean_flags_accept_true_and_false() {
        let parse = |line: &str| Cli::parse_args(line.split(' ')).map(|cli| format!("{cli:?}"));
        let create = |flags: &str| parse(&format!("swarmctl network create {flags} net")).unwrap();
        assert_eq!(create("--attachable=true"), create("--attachable"));
        assert_eq!(create("--attachable=false --internal"), create("--internal"));
        assert!(parse("swarmctl network create --attachable=maybe net").is_err());
        assert!(parse("swarmctl network create --driver=a=b net more=false").is_err());
        // What follows the image is the container's.
        let service = parse("swarmctl service create busybox app --force=false").unwrap();
        assert!(service.contains("--force=false"), "{service}");
    }
}
