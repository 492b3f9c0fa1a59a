//! The modes in which any test can run with the fast path, which `cargo xtask qualify fast-path` uses.

use std::fs::OpenOptions;
use std::io::Write;

use crate::cluster::Cluster;

/// Environment variable with the [`Mode`] of all clusters that do not choose one.
const MODE_ENV: &str = "SWARM_TEST_FAST_PATH";
/// Environment variable with a file that gets a line with the packets of each cluster.
const COUNTS_ENV: &str = "SWARM_TEST_FAST_PATH_COUNTS";

/// The nodes that have the fast path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// All nodes.
    Inline,
    /// All nodes except m1 and w2.
    Mixed,
    /// No node.
    Off,
}

impl Mode {
    pub fn from_env() -> Option<Self> {
        match std::env::var(MODE_ENV).ok()?.as_str() {
            "inline" => Some(Self::Inline),
            "mixed" => Some(Self::Mixed),
            "off" => Some(Self::Off),
            other => panic!("{MODE_ENV} must be inline, mixed or off, not {other}"),
        }
    }

    /// Returns the words to append to the daemon's command in a shell script.
    pub fn daemon_flags(self) -> &'static str {
        match self {
            Self::Inline => "",
            Self::Mixed => " $(case $(uname -n) in (m1|w2) echo --fast-path=false;; esac)",
            Self::Off => " --fast-path=false",
        }
    }
}

/// Appends the number of packets that the cluster's remaining networks have sent on the fast path to
/// the file in [`COUNTS_ENV`], if that is set.
pub fn record_packets(cluster: &Cluster) {
    let Some(path) = std::env::var_os(COUNTS_ENV) else { return };
    let verify = "timeout 60 swarmctl network verify --format '{{.FastPath}}'";

    let mut total = 0;
    for row in cluster.shell("m1", verify).stdout.lines() {
        let count = row.strip_prefix("yes, ").and_then(|rest| rest.split(' ').next());
        let count: u64 = count.map_or(0, |count| count.parse().expect("should be a number"));
        // The command has itself sent a probe.
        total += count.saturating_sub(1);
    }

    let file = OpenOptions::new().create(true).append(true).open(path);
    file.and_then(|mut file| file.write_all(format!("{total}\n").as_bytes()))
        .expect("failed to record the packets");
}
