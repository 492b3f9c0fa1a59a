//! Command-line flags of the daemon. The defaults are suitable for a host that runs a single
//! daemon.
//!
//! Each flag is also a key of the configuration file, unless `config/key.rs` lists it as an
//! exception.

mod docker_api;
mod network;
mod proxy;
mod runtime;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, Subcommand, ValueEnum};
use swarm_agent::describe::kernel_hostname;
use swarm_image::{CredentialHelper, InsecureRegistry, Mirror, RegistryAccess};

pub use docker_api::{PortArg, SocketArg};

use swarm_engine::image_gc::Watermarks;

/// Default directories of registry CA certificates, for swarmd and Docker.
const DEFAULT_REGISTRY_CERT_DIRS: [&str; 2] = ["/etc/swarmd/certs.d", "/etc/docker/certs.d"];

/// Node daemon that runs the manager and the agent in one process.
#[derive(Debug, Parser)]
#[command(name = "swarmd", version = swarm_api::cluster::version::binary(), about)]
pub struct Args {
    /// Configuration file in TOML format, whose keys are the names of these flags. Flags and
    /// environment variables override it (default: /etc/swarmd/config.toml, if it exists)
    #[arg(long, env = "SWARMD_CONFIG", value_name = "PATH")]
    pub config: Option<PathBuf>,
    /// Validate the configuration and exit
    #[arg(long)]
    pub validate: bool,
    /// Print the configuration file that corresponds to Docker's daemon.json and exit (default:
    /// /etc/docker/daemon.json)
    #[arg(long, value_name = "PATH", num_args = 0..=1, conflicts_with = "validate")]
    #[arg(default_missing_value = "/etc/docker/daemon.json")]
    pub import_docker_config: Option<PathBuf>,
    /// Directory for persistent state (identity, store, images, containers, volumes)
    #[arg(long, env = "SWARMD_STATE_DIR", default_value = "/var/lib/swarmd", value_name = "DIR")]
    pub state_dir: PathBuf,
    /// Directory for runtime state (sockets, namespaces)
    #[arg(long, default_value = "/run/swarmd", value_name = "DIR")]
    pub run_dir: PathBuf,
    /// Socket to listen on for swarmctl connections
    #[arg(long, default_value = "unix:///run/swarmd/swarmd.sock", value_name = "SOCKET")]
    pub host: String,
    /// Listen address for cluster traffic (format: ADDRESS:PORT)
    #[arg(long, default_value = "0.0.0.0:2377", value_name = "ADDRESS:PORT")]
    pub listen_addr: String,
    /// Address advertised to other nodes (default: that of the route to the managers)
    #[arg(long)]
    #[arg(value_name = "ADDRESS")]
    pub advertise_addr: Option<String>,
    /// Address for overlay network traffic (default: the advertised address)
    #[arg(long)]
    #[arg(value_name = "ADDRESS")]
    pub data_path_addr: Option<String>,
    #[command(flatten)]
    pub network: network::NetworkArgs,
    /// Node hostname (default: the system hostname)
    #[arg(long)]
    pub hostname: Option<String>,
    /// Parent cgroup for containers: a path or a systemd slice. A custom parent also contains
    /// containers that specify a parent
    #[arg(long, default_value = swarm_engine::cgroup::path::DEFAULT_PARENT, value_name = "CGROUP")]
    pub cgroup_parent: String,
    #[command(flatten)]
    pub runtime: runtime::RuntimeArgs,
    /// Path to the shim binary (default: swarmd-shim next to swarmd)
    #[arg(long)]
    #[arg(value_name = "PATH")]
    pub shim_path: Option<PathBuf>,
    /// Path to the WireGuard binary for encrypted networks (default: swarmd-wireguard next to
    /// swarmd)
    #[arg(long)]
    #[arg(value_name = "PATH")]
    pub wireguard_path: Option<PathBuf>,
    /// Path to the DNS server binary (default: swarmd-dns next to swarmd)
    #[arg(long)]
    #[arg(value_name = "PATH")]
    pub dns_path: Option<PathBuf>,
    /// Path to the binary that serves the HTTP routes of services (default: swarmd-proxy next to
    /// swarmd)
    #[arg(long)]
    #[arg(value_name = "PATH")]
    pub proxy_path: Option<PathBuf>,
    /// Path to the binary that keeps the Docker API sockets open across restarts (default:
    /// swarmd-sockets next to swarmd)
    #[arg(long)]
    #[arg(value_name = "PATH")]
    pub sockets_path: Option<PathBuf>,
    /// Path to the binary that moves, backs up and restores volumes (default: swarmd-volume next to
    /// swarmd)
    #[arg(long)]
    #[arg(value_name = "PATH")]
    pub volume_path: Option<PathBuf>,
    /// Path to the binary that reads stacks from Git and the web UI (default: swarmd-stack next to
    /// swarmd)
    #[arg(long)]
    #[arg(value_name = "PATH")]
    pub stack_path: Option<PathBuf>,
    /// Serve the Docker API on a socket in addition to docker.sock in --run-dir, unless another
    /// engine uses the path (format: PATH[,read-only]; repeatable)
    #[arg(long, value_name = "PATH")]
    pub docker_api_socket: Vec<SocketArg>,
    /// Value of --docker-api-socket if neither that flag nor the configuration file sets it, for
    /// use in service units
    #[arg(long, value_name = "PATH", value_parser = docker_api::check_socket)]
    pub default_docker_api_socket: Option<String>,
    /// Serve the Docker API over TLS to clients created with 'swarmctl client create'. Each NAME
    /// adds a hostname or address to the certificate (format: ADDRESS:PORT[,read-only][,name=NAME];
    /// repeatable)
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub docker_api_tcp: Vec<PortArg>,
    /// Socket of this host's Docker daemon, which only 'swarmctl migrate' uses
    #[arg(long, env = "SWARMD_DOCKERD_SOCKET", value_name = "PATH")]
    #[arg(default_value = "/run/docker.sock")]
    pub dockerd_socket: PathBuf,
    /// Program that starts a reboot of this host for 'swarmctl cluster reboot', and then exits
    /// (default: systemctl reboot, if the daemon runs as swarmd.service)
    #[arg(long, env = "SWARMD_REBOOT_COMMAND", value_name = "PATH")]
    pub reboot_command: Option<PathBuf>,
    /// Report experimental mode to Docker clients, without which the Docker CLI does not offer
    /// 'build --squash'
    #[arg(long, num_args = 0..=1, require_equals = true, default_value = "false")]
    #[arg(default_missing_value = "true", action = clap::ArgAction::Set, value_name = "BOOL")]
    pub experimental: bool,
    /// Address of the Prometheus metrics endpoint. A loopback address requires no authentication;
    /// any other address uses TLS and requires --metrics-token-file or a certificate from 'swarmctl
    /// client create'
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub metrics_addr: Option<SocketAddr>,
    /// File containing a token of at least 16 characters for metrics collectors without a client
    /// certificate
    #[arg(long, value_name = "FILE", requires = "metrics_addr")]
    pub metrics_token_file: Option<PathBuf>,
    /// URL of an OTLP/HTTP trace collector, such as http://127.0.0.1:4318
    #[arg(long, value_name = "URL", value_parser = parse_collector_url)]
    pub otlp: Option<String>,
    /// Serve the web UI over TLS to clients created with 'swarmctl client create'. Each NAME adds a
    /// hostname or address to the certificate. Requires a manager (format:
    /// ADDRESS:PORT[,name=NAME])
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = docker_api::parse_ui_addr)]
    pub ui_addr: Option<PortArg>,
    /// Set an engine label for engine.labels constraints (repeatable)
    #[arg(long = "label", value_parser = parse_label, value_name = "KEY=VALUE")]
    pub labels: Vec<(String, String)>,
    /// Advertise a generic resource as KIND=NUMBER, or as KIND=NAME for each named unit, such as
    /// gpu=UUID1 (repeatable)
    #[arg(long, value_name = "KIND=VALUE")]
    pub node_generic_resource: Vec<String>,
    /// Allow a registry without TLS or a valid certificate. Specify HOST[:PORT], or a CIDR such as
    /// 10.0.0.0/8 for registries referenced by IP address. Loopback registries are always allowed
    /// (repeatable)
    #[arg(long, value_name = "REGISTRY")]
    pub insecure_registry: Vec<InsecureRegistry>,
    /// Directory of registry CA certificates, stored as HOST[:PORT]/NAME.crt (repeatable)
    #[arg(long, value_name = "DIR", default_values = DEFAULT_REGISTRY_CERT_DIRS)]
    pub registry_certs: Vec<PathBuf>,
    /// Preferred registry mirror: https://HOST[:PORT] for Docker Hub, or
    /// REGISTRY=https://HOST[:PORT] (repeatable)
    #[arg(long, value_name = "[REGISTRY=]URL")]
    pub registry_mirror: Vec<Mirror>,
    /// Get this node's credentials for pulls from REGISTRY by running docker-credential-HELPER, or
    /// the program at an absolute path (repeatable)
    #[arg(long, value_name = "REGISTRY=HELPER")]
    pub registry_credential_helper: Vec<CredentialHelper>,
    #[command(flatten)]
    pub proxy: proxy::ProxyArgs,
    /// Directory of volume plugin sockets (NAME.sock) and spec files (NAME.spec, NAME.json)
    /// (repeatable)
    #[arg(long, value_name = "DIR", default_values = swarm_engine::plugin::DEFAULT_DIRS)]
    pub plugin_dir: Vec<PathBuf>,
    /// Remove unused images and build cache when disk usage reaches HIGH percent, until it is LOW
    /// percent ("off" to keep all images)
    #[arg(long, value_name = "HIGH:LOW", default_value = "85:75")]
    pub image_gc: Watermarks,
    /// Default log driver for containers (json-file, local, none, syslog, journald, fluentd, gelf,
    /// loki)
    #[arg(long, default_value = "json-file", value_name = "DRIVER")]
    pub log_driver: String,
    /// Set a default option for containers that use the default log driver (repeatable)
    #[arg(long, value_parser = parse_label, value_name = "KEY=VALUE")]
    pub log_opt: Vec<(String, String)>,
    /// Keep the logs of removed tasks for this time after their last line (e.g., 30d or 12h)
    #[arg(long, default_value = "7d", value_name = "DURATION", value_parser = swarm_api::text::duration::parse_with_days)]
    pub log_retention: Duration,
    /// Limit container logs to this share of the disk
    #[arg(long, default_value = "10", value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(1..=100))]
    pub log_budget: u8,
    /// Format of the log written to standard error
    #[arg(long, default_value = "text", value_name = "FORMAT")]
    pub log_format: LogFormat,
    /// Log level (error, warn, info, debug, trace) or a tracing filter such as
    /// warn,swarm_agent=debug
    #[arg(long, env = "SWARMD_LOG", default_value = "info", value_name = "LEVEL")]
    pub log_level: String,
    /// Log the debug messages of swarmd, in addition to those selected by --log-level
    #[arg(short = 'D', long)]
    pub debug: bool,
    /// Force a new single-manager cluster from the current state after the other managers are
    /// permanently lost. A second start with this flag is rejected
    #[arg(long)]
    pub force_new_cluster: bool,
    #[command(subcommand)]
    pub command: Option<Command>,
}

/// Commands that do not require a running daemon. The hidden ones are invoked by swarmctl or the
/// daemon.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Recover a cluster on this node
    #[command(hide = true)]
    Recover(RecoverArgs),
    /// Display the contents of a snapshot
    #[command(hide = true)]
    Inspect(InspectArgs),
    /// Install a release for `cluster upgrade`, and restore the previous one if it fails
    #[command(hide = true)]
    Installer(InstallerArgs),
    /// Stop all containers for a host shutdown. They start again with the next daemon, according to
    /// their restart policy
    Shutdown,
    /// Block connections from the tasks of operators to this host until the daemon has started. Run
    /// it at boot, before the network is configured
    ProtectHost,
}

/// Arguments of `installer`.
#[derive(Debug, clap::Args)]
pub struct InstallerArgs {
    /// Directory that contains the job
    pub dir: PathBuf,
    /// PID of the daemon, unless it runs under systemd
    pub daemon_pid: Option<i32>,
    /// Arguments with which to restart that daemon
    #[arg(last = true)]
    pub daemon_args: Vec<std::ffi::OsString>,
}

/// Options for `recover`.
#[derive(Debug, clap::Args)]
pub struct RecoverArgs {
    /// Path to a snapshot or a manager's state directory, or URL of a backup target
    #[arg(long)]
    #[arg(value_name = "FILE|STATE_DIR|URL")]
    pub from: PathBuf,
    /// File containing the password of the backup target
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// ID of the snapshot in the backup target (default: the latest)
    #[arg(long, value_name = "ID", requires = "password_file")]
    pub snapshot: Option<String>,
    /// Region of the S3 target (default: us-east-1)
    #[arg(long, requires = "password_file")]
    pub region: Option<String>,
    /// File containing additional CA certificates for the S3 target
    #[arg(long, value_name = "FILE", requires = "password_file")]
    pub ca_file: Option<PathBuf>,
    /// File containing the recovery key or unlock key (default: prompt if required)
    #[arg(value_name = "FILE")]
    #[arg(long, conflicts_with = "password_file")]
    pub key_file: Option<PathBuf>,
    /// Remove a node before it can reconnect
    #[arg(long, value_name = "NODE")]
    pub remove_node: Vec<String>,
    /// Show the planned changes without applying them
    #[arg(long)]
    pub dry_run: bool,
    /// Skip the confirmation prompt
    #[arg(long)]
    pub yes: bool,
}

/// Options for `inspect`.
#[derive(Debug, clap::Args)]
pub struct InspectArgs {
    /// Path to the snapshot
    pub file: PathBuf,
    /// File containing the recovery key (default: prompt if required)
    #[arg(value_name = "FILE")]
    #[arg(long)]
    pub key_file: Option<PathBuf>,
    /// Print the output as JSON
    #[arg(long)]
    pub json: bool,
}

/// Format of the daemon log.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum LogFormat {
    Text,
    Json,
}

impl Args {
    /// Returns the hostname reported to the cluster.
    pub fn node_name(&self) -> String {
        self.hostname.clone().unwrap_or_else(kernel_hostname)
    }

    /// Returns whether a configured port serves remote clients, which requires a certificate.
    pub fn serves_clients(&self) -> bool {
        let serves_metrics = self.metrics_addr.is_some_and(|address| !address.ip().is_loopback());
        serves_metrics || !self.docker_api_tcp.is_empty() || self.ui_addr.is_some()
    }

    /// Returns the non-loopback listening ports, excluding the cluster port.
    pub fn client_ports(&self) -> Vec<u32> {
        let api_ports = self.docker_api_tcp.iter().chain(&self.ui_addr);
        api_ports
            .map(|port| port.address)
            .chain(self.metrics_addr)
            .filter(|address| !address.ip().is_loopback())
            .map(|address| address.port().into())
            .collect()
    }

    /// Returns the additional certificate names of the API and UI ports.
    pub fn certificate_names(&self) -> Vec<String> {
        let ports = self.docker_api_tcp.iter().chain(&self.ui_addr);
        ports.flat_map(|port| port.names.clone()).collect()
    }

    /// Returns the configured cluster addresses with their keys.
    pub fn addresses(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let addresses = [
            ("listen-addr", Some(&self.listen_addr)),
            ("advertise-addr", self.advertise_addr.as_ref()),
            ("data-path-addr", self.data_path_addr.as_ref()),
        ];

        addresses.into_iter().filter_map(|(key, text)| match text {
            Some(text) if !text.is_empty() => Some((key, text.as_str())),
            _ => None,
        })
    }

    /// Returns the labels by key. The last value of a repeated key takes precedence.
    pub fn label_map(&self) -> BTreeMap<String, String> {
        self.labels.iter().cloned().collect()
    }

    /// Returns the registry configuration: the engine's defaults combined with the flags.
    pub fn registry_access(&self) -> RegistryAccess {
        let mut access = RegistryAccess::default();
        access.insecure.extend(self.insecure_registry.iter().cloned());
        access.certificate_dirs.clone_from(&self.registry_certs);
        access.mirrors.clone_from(&self.registry_mirror);
        access.credential_helpers.clone_from(&self.registry_credential_helper);
        access
    }

    /// Returns the path of the `swarmd-volume` binary. Fails if it does not exist.
    pub fn volume_program(&self) -> anyhow::Result<PathBuf> {
        self.helper_path(self.volume_path.as_ref(), swarm_volume::worker::PROGRAM, "--volume-path")
    }

    /// Returns the path of the `swarmd-stack` binary. Fails if it does not exist.
    pub fn stack_program(&self) -> anyhow::Result<PathBuf> {
        self.helper_path(self.stack_path.as_ref(), swarm_stack_source::PROGRAM, "--stack-path")
    }

    /// Returns the path of a helper binary: `explicit` if set with `flag`, otherwise `name` in the
    /// directory of the daemon binary. Fails if the path does not exist.
    pub fn helper_path(
        &self,
        explicit: Option<&PathBuf>,
        name: &str,
        flag: &str,
    ) -> anyhow::Result<PathBuf> {
        let path = match explicit {
            Some(path) => path.clone(),
            None => std::env::current_exe()?.with_file_name(name),
        };

        anyhow::ensure!(
            path.exists(),
            "{} does not exist: specify its path with {flag}",
            path.display()
        );
        Ok(path)
    }
}

#[derive(Debug, thiserror::Error)]
#[error("invalid collector URL \"{0}\": expected http[s]://HOST:PORT")]
struct InvalidCollectorUrl(String);

fn parse_collector_url(text: &str) -> Result<String, InvalidCollectorUrl> {
    match text.strip_prefix("http://").or_else(|| text.strip_prefix("https://")) {
        Some(host) if !host.is_empty() => Ok(text.to_owned()),
        _ => Err(InvalidCollectorUrl(text.to_owned())),
    }
}

#[derive(Debug, thiserror::Error)]
#[error("invalid label \"{0}\": expected KEY=VALUE")]
struct InvalidLabel(String);

fn parse_label(text: &str) -> Result<(String, String), InvalidLabel> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err(InvalidLabel(text.to_owned())),
    }
}
