//! The daemon's command line. Everything has a default that suits a host with one daemon.

mod docker_api;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Parser, Subcommand, ValueEnum};
use swarm_agent::describe::kernel_hostname;
use swarm_engine::image::{InsecureRegistry, Mirror, RegistryAccess};

pub use docker_api::{PortArg, SocketArg};

use crate::image_gc::Watermarks;

/// These libraries log ordinary events as warnings: each attempt to reach a node that is down, and late answers of the kernel.
/// Their callers log what matters of it. A call that finds Raft stopped is an error for its caller only.
const LOG_LEVEL: &str = "info,openraft=error,openraft::raft=off,boringtun=off,netlink_proto=error";

/// Folders with certificates of registries' own authorities: ours and Docker's.
const REGISTRY_CERTS: [&str; 2] = ["/etc/swarmd/certs.d", "/etc/docker/certs.d"];

/// The daemon of a host: manager and agent in one process.
#[derive(Debug, Parser)]
#[command(name = "swarmd", version, about)]
pub struct Args {
    /// Persistent state: identity, store, images, containers, volumes
    #[arg(long, default_value = "/var/lib/swarmd")]
    pub state_dir: PathBuf,
    /// Runtime state: sockets and namespaces
    #[arg(long, default_value = "/run/swarmd")]
    pub run_dir: PathBuf,
    /// Socket for swarmctl on this host
    #[arg(long, default_value = "unix:///run/swarmd/swarmd.sock")]
    pub host: String,
    /// Where other nodes reach this one, as ADDRESS:PORT to bind
    #[arg(long, default_value = "0.0.0.0:2377")]
    pub listen_addr: String,
    /// Address that other nodes are told (default: the only address of this host)
    #[arg(long)]
    pub advertise_addr: Option<String>,
    /// Address for the traffic of overlay networks (default: the advertised address)
    #[arg(long)]
    pub data_path_addr: Option<String>,
    /// Name of this node (default: the kernel's)
    #[arg(long)]
    pub hostname: Option<String>,
    /// Parent of all containers' cgroups
    #[arg(long, default_value = "swarmd")]
    pub cgroup_parent: String,
    /// The shim binary (default: swarmd-shim beside swarmd)
    #[arg(long)]
    pub shim_path: Option<PathBuf>,
    /// The program that carries encrypted networks (default: swarmd-wireguard beside swarmd)
    #[arg(long)]
    pub wireguard_path: Option<PathBuf>,
    /// The program that answers containers' questions for names (default: swarmd-dns beside swarmd)
    #[arg(long)]
    pub dns_path: Option<PathBuf>,
    /// The program that keeps the sockets of Docker's API while swarmd is restarted (default: swarmd-sockets
    /// beside swarmd)
    #[arg(long)]
    pub sockets_path: Option<PathBuf>,
    /// Where Docker's API is also served, besides docker.sock in the folder of --run-dir, unless another engine
    /// has that path: PATH, or PATH,read-only for those who may only look (repeatable)
    #[arg(long, value_name = "PATH")]
    pub docker_api_socket: Vec<SocketArg>,
    /// Where Docker's API is served to clients that 'swarmctl client create' made, with TLS: ADDRESS:PORT, then
    /// ,read-only for those who may only look, and ,name=NAME for each further name or address by which clients
    /// reach this host (repeatable)
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub docker_api_tcp: Vec<PortArg>,
    /// Where metrics are served for Prometheus, as ADDRESS:PORT: on a loopback address to everybody on this host,
    /// elsewhere with TLS to clients that 'swarmctl client create' made, and to those with the token
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub metrics_addr: Option<SocketAddr>,
    /// File with a token of at least 16 characters, for collectors of metrics that have no certificate
    #[arg(long, value_name = "FILE", requires = "metrics_addr")]
    pub metrics_token_file: Option<PathBuf>,
    /// Collector of traces that takes OTLP by HTTP, such as http://127.0.0.1:4318
    #[arg(long, value_name = "URL", value_parser = parse_collector)]
    pub otlp: Option<String>,
    /// Where the web page is served, with TLS, to clients that 'swarmctl client create' made: ADDRESS:PORT, then
    /// ,name=NAME for each further name or address by which browsers reach this host. Needs a manager
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = docker_api::parse_ui_addr)]
    pub ui_addr: Option<PortArg>,
    /// Label of this engine, for constraints on engine.labels (KEY=VALUE, repeatable)
    #[arg(long = "label", value_parser = parse_label)]
    pub labels: Vec<(String, String)>,
    /// What this node has to share out by count: KIND=NUMBER, or KIND=NAME for each piece that has a
    /// name, such as gpu=UUID1 (repeatable)
    #[arg(long, value_name = "KIND=VALUE")]
    pub node_generic_resource: Vec<String>,
    /// Registry that may do without TLS or a valid certificate, as HOST[:PORT] or as a network such as
    /// 10.0.0.0/8 for those named by address; loopback always may (repeatable)
    #[arg(long, value_name = "REGISTRY")]
    pub insecure_registry: Vec<InsecureRegistry>,
    /// Folder with the certificates of registries' own authorities, as HOST[:PORT]/NAME.crt (repeatable)
    #[arg(long, value_name = "DIR", default_values = REGISTRY_CERTS)]
    pub registry_certs: Vec<PathBuf>,
    /// Where images are looked for first, as https://HOST[:PORT] for those of Docker Hub, or as
    /// REGISTRY=https://HOST[:PORT] (repeatable)
    #[arg(long, value_name = "[REGISTRY=]URL")]
    pub registry_mirror: Vec<Mirror>,
    /// How full the disk may get, in percent, before images go that nothing uses and that can be fetched again, and
    /// how full it is then left: HIGH:LOW, or off
    #[arg(long, value_name = "HIGH:LOW", default_value = "85:75")]
    pub image_gc: Watermarks,
    /// How log lines are written to standard error
    #[arg(long, default_value = "text")]
    pub log_format: LogFormat,
    /// What is logged: error, warn, info, debug, trace, or a tracing filter
    #[arg(long, env = "SWARMD_LOG", default_value = LOG_LEVEL)]
    pub log_level: String,
    /// Make this manager the only one of its cluster, when the others are lost for good. It keeps all
    /// state. Does so once: a second start with it is refused
    #[arg(long)]
    pub force_new_cluster: bool,
    #[command(subcommand)]
    pub command: Option<Command>,
}

/// Commands that need no daemon. Users run them through swarmctl.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Recover a cluster on this node
    #[command(hide = true)]
    Recover(RecoverArgs),
    /// Show what a snapshot holds
    #[command(hide = true)]
    Inspect(InspectArgs),
}

/// Flags of `recover`.
#[derive(Debug, clap::Args)]
pub struct RecoverArgs {
    /// A snapshot, or the state folder of a manager
    #[arg(long)]
    pub from: PathBuf,
    /// File with the recovery key or the unlock key (default: asked for when needed)
    #[arg(long)]
    pub key_file: Option<PathBuf>,
    /// Only show what would be done
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask
    #[arg(long)]
    pub yes: bool,
}

/// Flags of `inspect`.
#[derive(Debug, clap::Args)]
pub struct InspectArgs {
    /// The snapshot
    pub file: PathBuf,
    /// File with the recovery key (default: asked for when needed)
    #[arg(long)]
    pub key_file: Option<PathBuf>,
    /// For programs
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum LogFormat {
    Text,
    Json,
}

impl Args {
    /// The hostname that the node tells the cluster.
    pub fn node_name(&self) -> String {
        self.hostname.clone().unwrap_or_else(kernel_hostname)
    }

    /// Whether clients from other machines connect, for whom the node needs a certificate with its names.
    pub fn serves_clients(&self) -> bool {
        let serves_metrics = self.metrics_addr.is_some_and(|address| !address.ip().is_loopback());
        serves_metrics || !self.docker_api_tcp.is_empty()
    }

    /// The ports on which other machines are answered, besides that of the cluster.
    pub fn client_ports(&self) -> Vec<u32> {
        let addresses = self.docker_api_tcp.iter().chain(&self.ui_addr).map(|port| port.address);
        let remote =
            addresses.chain(self.metrics_addr).filter(|address| !address.ip().is_loopback());
        remote.map(|address| address.port().into()).collect()
    }

    /// Returns the additional certificate names of the API and UI ports.
    pub fn certificate_names(&self) -> Vec<String> {
        let ports = self.docker_api_tcp.iter().chain(&self.ui_addr);
        ports.flat_map(|port| port.names.clone()).collect()
    }

    /// Labels by key. The last one of a key wins.
    pub fn label_map(&self) -> BTreeMap<String, String> {
        self.labels.iter().cloned().collect()
    }

    /// How registries may be reached: the engine's defaults and the flags together.
    pub fn registry_access(&self) -> RegistryAccess {
        let mut access = RegistryAccess::default();
        access.insecure.extend(self.insecure_registry.iter().cloned());
        access.certificate_dirs.clone_from(&self.registry_certs);
        access.mirrors.clone_from(&self.registry_mirror);
        access
    }

    /// The path of a program of the daemon's: `given` by `flag`, or `name` beside the daemon's own.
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
            "{} does not exist: give its path with {flag}",
            path.display()
        );
        Ok(path)
    }
}

fn parse_collector(text: &str) -> Result<String, String> {
    match text.strip_prefix("http://") {
        Some(host) if !host.is_empty() => Ok(text.to_owned()),
        _ => Err(format!("want http://HOST:PORT of a collector near by, not \"{text}\"")),
    }
}

fn parse_label(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err(format!("want KEY=VALUE, not \"{text}\"")),
    }
}
