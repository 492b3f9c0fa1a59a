//! Top-level command definitions and dispatch.
//!
//! Subcommand enums have `#[command(defer = true)]`, so that clap defines only the arguments of the
//! invoked command. This has two consequences:
//!
//! - Code that inspects or changes arguments must call [`clap::Command::build`] first.
//! - A struct that derives `Args` must have no doc comment and no `after_help`, because they would
//!   replace the help text of its command.

mod examples;
mod experimental;
mod flag_groups;
mod help;

use std::ffi::OsString;

use anyhow::Result;
use clap::error::ErrorKind;
use clap::{Arg, ArgAction, CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::client::Client;
use crate::client::target::DaemonTarget;
use crate::commands::acme::AcmeCommand;
use crate::commands::api_client::ApiClientCommand;
use crate::commands::audit::AuditFlags;
use crate::commands::backup_target::BackupTargetCommand;
use crate::commands::certificate::CertificateCommand;
use crate::commands::cluster::{ClusterCommand, ClusterGroupCommand, SetupCommand};
use crate::commands::config::ConfigCommand;
use crate::commands::container::one_off::DebugFlags;
use crate::commands::container::{ContainerCommand, ContainerGroupCommand, PortForwardFlags};
use crate::commands::context::ContextCommand;
use crate::commands::events::EventsFlags;
use crate::commands::image::{ImageCommand, ImageShortcut};
use crate::commands::inspect_any::InspectFlags;
use crate::commands::lab::LabCommand;
use crate::commands::man_pages::ManualFlags;
use crate::commands::manifest::ManifestCommand;
use crate::commands::migrate::MigrateCommand;
use crate::commands::network::NetworkCommand;
use crate::commands::node::NodeCommand;
use crate::commands::notification::NotificationCommand;
use crate::commands::plugin::PluginCommand;
use crate::commands::registry::RegistryCommand;
use crate::commands::route::RouteCommand;
use crate::commands::scan::ScanFlags;
use crate::commands::secret::SecretCommand;
use crate::commands::service::ServiceCommand;
use crate::commands::sso::SsoCommand;
use crate::commands::stack::StackCommand;
use crate::commands::system::SystemCommand;
use crate::commands::template::TemplateCommand;
use crate::commands::trust::TrustCommand;
use crate::commands::ui::UiFlags;
use crate::commands::user::UserCommand;
use crate::commands::version::VersionFlags;
use crate::commands::volume::VolumeCommand;
use crate::completion::CompletionFlags;
use crate::registry_auth::{LoginFlags, LogoutFlags};

/// Manage clusters of nodes, services and containers
#[derive(Parser, Debug)]
#[command(name = "swarmctl", version = swarm_api::cluster::version::binary(), disable_help_subcommand = true)]
pub struct Cli {
    #[command(flatten)]
    target: DaemonTarget,
    #[command(subcommand)]
    command: Command,
}

// Not deferred, because the subcommands of `scan` must exist when their examples are added.
#[derive(Subcommand, Debug)]
enum Command {
    #[command(flatten)]
    Setup(SetupCommand),
    #[command(flatten)]
    Cluster(ClusterCommand),
    /// Manage the settings, join tokens, upgrades and snapshots of the cluster
    #[command(subcommand, name = "cluster", alias = "swarm")]
    ClusterGroup(ClusterGroupCommand),
    /// Move the stacks of a Docker Swarm on the same hosts to this cluster
    #[command(subcommand)]
    Migrate(MigrateCommand),
    /// Manage nodes
    #[command(subcommand)]
    Node(NodeCommand),
    /// Manage services
    #[command(subcommand)]
    Service(Box<ServiceCommand>),
    #[command(flatten)]
    Container(ContainerCommand),
    /// Manage containers
    #[command(subcommand, name = "container")]
    ContainerGroup(ContainerGroupCommand),
    /// Run debugging tools next to a task, or in a copy of one that keeps crashing
    Debug(Box<DebugFlags>),
    /// Forward local ports to a container or service
    PortForward(PortForwardFlags),
    /// Show details of objects by name or ID
    Inspect(InspectFlags),
    /// Manage stacks
    #[command(subcommand)]
    Stack(StackCommand),
    /// Install applications from templates
    #[command(subcommand)]
    Template(TemplateCommand),
    /// Show the HTTP routes of services
    #[command(subcommand, after_help = crate::commands::route::SYNTAX)]
    Route(RouteCommand),
    /// Manage networks
    #[command(subcommand)]
    Network(NetworkCommand),
    /// Manage secrets
    #[command(subcommand)]
    Secret(SecretCommand),
    /// Manage configs
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Manage API clients for remote access
    #[command(subcommand)]
    Client(ApiClientCommand),
    /// Manage the users of the web UI
    #[command(subcommand)]
    User(UserCommand),
    /// Manage single sign-on for people and CI jobs
    #[command(subcommand)]
    Sso(SsoCommand),
    /// Show the audit log
    Audit(AuditFlags),
    /// Stream real-time events from a node and, on a manager, from the cluster
    Events(EventsFlags),
    /// Open the web UI in a browser
    Ui(UiFlags),
    /// Manage contexts
    #[command(subcommand)]
    Context(ContextCommand),
    #[command(flatten)]
    ImageShortcut(ImageShortcut),
    /// Manage images
    #[command(subcommand)]
    Image(ImageCommand),
    /// Manage multi-platform manifest lists
    #[command(subcommand)]
    Manifest(ManifestCommand),
    /// Manage volume plugins
    #[command(subcommand)]
    Plugin(PluginCommand),
    /// Manage the built-in image registry
    #[command(subcommand)]
    Registry(RegistryCommand),
    /// Manage, move and back up volumes
    #[command(subcommand)]
    Volume(VolumeCommand),
    /// Manage the locations that store backups
    #[command(subcommand)]
    BackupTarget(BackupTargetCommand),
    /// Manage the certificates of routes
    #[command(subcommand)]
    Certificate(CertificateCommand),
    /// Manage automatic certificates from Let's Encrypt or another ACME server
    #[command(subcommand)]
    Acme(AcmeCommand),
    /// Manage signing keys and the policy that decides which images may run
    #[command(subcommand)]
    Trust(TrustCommand),
    /// List the vulnerabilities of services, and manage the image scanners
    Scan(ScanFlags),
    /// Manage the targets that receive notifications of failures
    #[command(subcommand)]
    Notification(NotificationCommand),
    /// Manage disk usage and stream events on a node
    #[command(subcommand)]
    System(SystemCommand),
    /// Log in to a registry
    Login(LoginFlags),
    /// Remove the stored credentials for a registry
    Logout(LogoutFlags),
    /// Manage a local multi-node test cluster
    #[command(subcommand)]
    Lab(LabCommand),
    /// Show the client and daemon version information
    Version(VersionFlags),
    /// Generate a shell completion script
    Completion(CompletionFlags),
    /// Generate man pages in a directory
    #[command(hide = true)]
    Manual(ManualFlags),
}

impl Cli {
    /// Returns the command tree, with grouped help and examples.
    fn definition() -> clap::Command {
        help::customize(experimental::mark(Self::command(), ""))
    }

    /// Parses command-line arguments, starting with the binary name.
    pub fn parse_args(
        args: impl IntoIterator<Item = impl Into<OsString>>,
    ) -> Result<Self, clap::Error> {
        let args: Vec<OsString> = args.into_iter().map(Into::into).collect();

        // Only help and errors need the full definition, which takes a tenth of a short command's time.
        if let Ok(matches) = Self::command().try_get_matches_from(&args) {
            return Self::from_arg_matches(&matches);
        }

        let command = flag_groups::apply(Self::definition());
        let matches = match command.clone().try_get_matches_from(&args) {
            // Retry in case a boolean flag has a value, such as `--rm=false`.
            Err(error) if error.kind() == ErrorKind::TooManyValues => {
                with_bool_values(command).try_get_matches_from(args)
            }
            result => result,
        };

        Self::from_arg_matches(&matches?)
    }
}

/// Returns whether `args`, starting with the binary name, invoke `run`, even if the remaining
/// arguments are invalid.
pub fn is_run_command(args: &[OsString]) -> bool {
    let mut args = command_args(args).peekable();
    let _ = args.next_if_eq(&"container");
    args.next() == Some("run")
}

/// Returns the arguments that follow the binary name and the global options.
fn command_args(args: &[OsString]) -> impl Iterator<Item = &str> {
    let mut args = args.iter().skip(1).map(|arg| arg.to_str().unwrap_or_default()).peekable();
    while let Some(flag) = args.next_if(|arg| arg.starts_with('-')) {
        if matches!(flag, "-H" | "--host" | "-c" | "--context") {
            args.next();
        }
    }
    args
}

/// Allows boolean flags to accept `=true` and `=false`, as in Docker. Used only for parsing,
/// because the help output would list the values for every flag.
fn with_bool_values(command: clap::Command) -> clap::Command {
    command.mut_args(with_bool_value).mut_subcommands(with_bool_values)
}

fn with_bool_value(arg: Arg) -> Arg {
    if !matches!(arg.get_action(), ArgAction::SetTrue) {
        return arg;
    }

    arg.action(ArgAction::Set)
        .num_args(0..=1)
        .require_equals(true)
        .default_value("false")
        .default_missing_value("true")
}

/// Runs the parsed command to completion.
pub async fn run(cli: Cli) -> Result<()> {
    let target = &cli.target;
    match cli.command {
        Command::Lab(command) => command.run().await,
        Command::Stack(StackCommand::Config(flags)) => flags.run().await,
        #[cfg(target_os = "linux")]
        Command::Stack(StackCommand::Convert(flags)) => flags.run().await,
        Command::Logout(flags) => flags.run().await,
        Command::Version(flags) => flags.run(target).await,
        Command::Completion(flags) => flags.run(Cli::command()),
        Command::Manual(flags) => flags.run(Cli::definition()),
        Command::Setup(command) => command.run(target).await,
        Command::ClusterGroup(command) => command.run(target).await,
        Command::Migrate(command) => command.run(target).await,
        Command::Context(command) => command.run().await,
        Command::Ui(flags) => flags.run(target).await,
        #[cfg(target_os = "linux")]
        Command::System(SystemCommand::DialStdio(flags)) => flags.run(target).await,
        command => run_with_client(command, &Client::connect(target).await?).await,
    }
}

async fn run_with_client(command: Command, client: &Client) -> Result<()> {
    match command {
        Command::Cluster(command) => command.run(client).await,
        Command::Node(command) => command.run(client).await,
        Command::Service(command) => command.run(client).await,
        Command::Container(command) => command.run(client).await,
        Command::ContainerGroup(command) => command.run(client).await,
        Command::Debug(flags) => flags.run(client).await,
        Command::PortForward(flags) => flags.run(client).await,
        Command::Inspect(flags) => flags.run(client).await,
        Command::Stack(command) => command.run(client).await,
        Command::Template(command) => command.run(client).await,
        Command::Network(command) => command.run(client).await,
        Command::Secret(command) => command.run(client).await,
        Command::Config(command) => command.run(client).await,
        Command::Client(command) => command.run(client).await,
        Command::User(command) => command.run(client).await,
        Command::Sso(command) => command.run(client).await,
        Command::Audit(flags) => flags.run(client).await,
        Command::Events(flags) => flags.run(client).await,
        Command::ImageShortcut(command) => ImageCommand::from(command).run(client).await,
        Command::Image(command) => command.run(client).await,
        Command::Manifest(command) => command.run(client).await,
        Command::Registry(command) => command.run(client).await,
        Command::System(command) => command.run(client).await,
        Command::Plugin(command) => command.run(client).await,
        Command::Volume(command) => command.run(client).await,
        Command::BackupTarget(command) => command.run(client).await,
        Command::Route(command) => command.run(client).await,
        Command::Certificate(command) => command.run(client).await,
        Command::Acme(command) => command.run(client).await,
        Command::Trust(command) => command.run(client).await,
        Command::Scan(flags) => flags.run(client).await,
        Command::Notification(command) => command.run(client).await,
        Command::Login(flags) => flags.run(client).await,
        // Handled in `run`, because these commands do not always require a daemon.
        Command::Lab(_)
        | Command::Logout(_)
        | Command::Version(_)
        | Command::Setup(_)
        | Command::ClusterGroup(_)
        | Command::Migrate(_)
        | Command::Context(_)
        | Command::Ui(_)
        | Command::Completion(_)
        | Command::Manual(_) => Ok(()),
    }
}

#[cfg(test)]
mod doc_examples;
#[cfg(test)]
mod message_examples;
#[cfg(test)]
mod reference;

#[cfg(test)]
mod tests {
    use super::*;

    /// clap checks this only with debug assertions, which no profile has.
    #[test]
    fn no_command_has_two_arguments_with_one_name() {
        let mut root = Cli::command();
        root.build();

        let mut pending = vec![&root];
        while let Some(command) = pending.pop() {
            let mut names = std::collections::BTreeSet::new();
            for argument in command.get_arguments() {
                let long = argument.get_long().map(|long| format!("--{long}"));
                let short = argument.get_short().map(|short| format!("-{short}"));
                for name in [Some(argument.get_id().to_string()), long, short].into_iter().flatten()
                {
                    assert!(
                        names.insert(name.clone()),
                        "{:?} repeats {name}",
                        command.get_bin_name()
                    );
                }
            }
            pending.extend(command.get_subcommands());
        }
    }

    #[test]
    fn arguments_are_deferred_and_do_not_replace_help_text() {
        let deferred = Cli::definition();
        assert_eq!(deferred.find_subcommand("run").unwrap().get_arguments().count(), 0);

        let mut built = deferred.clone();
        built.build();
        assert_same_help_text(&deferred, &built);
    }

    fn assert_same_help_text(deferred: &clap::Command, built: &clap::Command) {
        assert_eq!(deferred.get_about(), built.get_about());
        assert_eq!(deferred.get_after_help(), built.get_after_help());
        for (deferred, built) in deferred.get_subcommands().zip(built.get_subcommands()) {
            assert_same_help_text(deferred, built);
        }
    }

    #[test]
    fn detects_run_despite_invalid_arguments() {
        let is_run_command =
            |line: &str| is_run_command(&line.split(' ').map(OsString::from).collect::<Vec<_>>());
        for line in
            ["x run --nonsense", "x -H unix:///s run", "x --host=a container run -p", "x -c a run"]
        {
            assert!(is_run_command(line), "{line}");
        }
        assert!(
            !is_run_command("x exec run") && !is_run_command("x") && !is_run_command("x -H run ps")
        );
    }

    #[test]
    fn boolean_flags_accept_true_and_false() {
        let parse = |line: &str| Cli::parse_args(line.split(' ')).map(|cli| format!("{cli:?}"));
        let create = |flags: &str| parse(&format!("swarmctl network create {flags} net")).unwrap();
        assert_eq!(create("--attachable=true"), create("--attachable"));
        assert_eq!(create("--attachable=false --internal"), create("--internal"));
        assert!(parse("swarmctl network create --attachable=maybe net").is_err());
        assert!(parse("swarmctl network create --driver=a=b net more=false").is_err());
        // Arguments after the image are passed to the container unchanged.
        let service = parse("swarmctl service create busybox app --force=false").unwrap();
        assert!(service.contains("--force=false"), "{service}");
    }
}
