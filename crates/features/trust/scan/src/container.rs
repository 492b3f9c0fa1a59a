//! The confinement of a scanner, as a container spec. Performs no I/O.

use std::path::PathBuf;

use swarm_engine::{
    ContainerSpec, LogLimits, Mount, MountKind, NetworkMode, Owner, Propagation, Resources,
};

/// User and group of the scanners. It is not `nobody`, so that unrelated host processes cannot
/// trace them.
pub const USER_ID: u32 = 65_532;
/// Prefix of the container names. The slash prevents conflicts with the names of other containers.
pub const NAME_PREFIX: &str = "scanner/";
/// The writable directory in the container.
pub const WORK_DIR: &str = "/work";
/// Memory limit in bytes.
pub const MEMORY_LIMIT: u64 = 4 << 30;

const NANO_CPUS: u64 = 1_000_000_000;
/// A quarter of the default weight, so that tasks take precedence.
const CPU_SHARES: u64 = 256;
const MAX_PIDS: i64 = 512;
/// Makes the scanner the first victim if the host runs out of memory.
const OOM_SCORE_ADJ: i32 = 1000;
const LOG_LIMITS: LogLimits = LogLimits { max_size: 1 << 20, max_files: 2 };

const ENVIRONMENT: [&str; 9] = [
    "HOME=/work",
    "TMPDIR=/work",
    "NO_COLOR=1",
    "GOMEMLIMIT=3GiB",
    "SYFT_CHECK_FOR_APP_UPDATE=false",
    // Digests of all files would multiply the size of an SBOM.
    "SYFT_FILE_METADATA_SELECTION=none",
    "GRYPE_CHECK_FOR_APP_UPDATE=false",
    "GRYPE_DB_AUTO_UPDATE=false",
    // The callers report the age, as a warning or as an error.
    "GRYPE_DB_VALIDATE_AGE=false",
];

/// A command, and the files that it can read.
#[derive(Default)]
pub struct Command {
    pub args: Vec<String>,
    pub env: Vec<String>,
    /// Host paths and their read-only mount points.
    pub inputs: Vec<(PathBuf, String)>,
}

impl Command {
    pub fn new(args: &[&str]) -> Self {
        Self { args: args.iter().map(ToString::to_string).collect(), ..Self::default() }
    }

    pub fn with_input(mut self, source: PathBuf, target: &str) -> Self {
        self.inputs.push((source, target.to_owned()));
        self
    }

    pub fn with_env(mut self, name: &str, value: &str) -> Self {
        self.env.push(format!("{name}={value}"));
        self
    }
}

/// Returns the spec of a container that has no privileges and no network, and can write only to
/// `work_dir`.
pub fn spec(entrypoint: Vec<String>, command: Command, work_dir: PathBuf) -> ContainerSpec {
    let inputs =
        command.inputs.into_iter().map(|(source, target)| bind_mount(source, &target, true));

    ContainerSpec {
        name: format!("{NAME_PREFIX}{}", swarm_api::id::random_id()),
        owner: Owner::Plugin,
        entrypoint: Some(entrypoint),
        cmd: command.args,
        env: ENVIRONMENT.map(String::from).into_iter().chain(command.env).collect(),
        user: Some(format!("{USER_ID}:{USER_ID}")),
        mounts: inputs.chain([bind_mount(work_dir, WORK_DIR, false)]).collect(),
        network: NetworkMode::None,
        resolv_conf: Some(String::new()),
        cap_drop: vec!["ALL".into()],
        no_new_privileges: true,
        read_only: true,
        resources: Resources {
            nano_cpus: Some(NANO_CPUS),
            cpu_shares: Some(CPU_SHARES),
            memory: Some(MEMORY_LIMIT),
            pids: Some(MAX_PIDS),
            ..Resources::default()
        },
        oom_score_adj: Some(OOM_SCORE_ADJ),
        log: LOG_LIMITS,
        ..ContainerSpec::default()
    }
}

fn bind_mount(source: PathBuf, target: &str, read_only: bool) -> Mount {
    let propagation = Propagation::Rprivate;
    Mount::new(target, MountKind::Bind { source, read_only, propagation, recursive: false })
}
