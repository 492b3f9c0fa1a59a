//! Versions of binaries and of the cluster, and the rules for mixing them.
//!
//! The cluster version names the formats that the cluster stores and exchanges. A daemon runs in a
//! cluster of the same minor version, or of the previous one while an upgrade is not finalized. See
//! `docs/reference/compatibility.md`.

pub mod stamp;

use std::fmt;
use std::str::FromStr;
use std::sync::LazyLock;

use crate::generated::{Cluster, Node};

/// Returns the version of the running binary, such as `0.1.3`. Use it instead of
/// `CARGO_PKG_VERSION`, which does not follow the [`stamp`].
pub fn binary() -> &'static str {
    stamp::read()
}

/// A version without its patch number, such as `0.1`. A patch release never adds a feature gate, so
/// compatibility depends on nothing else.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MinorVersion {
    major: u32,
    minor: u32,
}

impl MinorVersion {
    /// The first release. State that records no version has this one.
    pub const FIRST: Self = Self::new(0, 1);

    /// Returns the version `major.minor`.
    pub const fn new(major: u32, minor: u32) -> Self {
        Self { major, minor }
    }

    /// Returns the minor version of the running binary.
    pub fn of_binary() -> Self {
        // Cargo and `stamp::rewrite` accept only valid versions.
        static PARSED: LazyLock<MinorVersion> =
            LazyLock::new(|| binary().parse().unwrap_or(MinorVersion::FIRST));
        *PARSED
    }

    /// Parses a version that was stored or sent. An empty one is [`Self::FIRST`].
    pub fn from_recorded(text: &str) -> Result<Self, InvalidVersion> {
        if text.is_empty() { Ok(Self::FIRST) } else { text.parse() }
    }

    /// Returns the next minor version of the same major version.
    #[must_use]
    pub const fn next(self) -> Self {
        Self::new(self.major, self.minor.saturating_add(1))
    }

    /// Returns whether this version comes directly after `older`. A binary cannot know whether its
    /// minor version will be the last, so `2.0` follows every `1.x`.
    pub fn follows(self, older: Self) -> bool {
        let starts_next_major = self.minor == 0 && self.major.checked_sub(1) == Some(older.major);
        (self > older && self == older.next()) || starts_next_major
    }

    /// Returns whether the versions are at most one minor version apart, in either direction.
    pub fn is_within_skew(self, other: Self) -> bool {
        self == other || self.follows(other) || other.follows(self)
    }

    /// Checks that a daemon of this version can read data of the cluster version `cluster`.
    pub fn check_reads(self, cluster: Self) -> Result<(), VersionError> {
        if self < cluster {
            return Err(VersionError::TooOld { binary: self, required: cluster });
        }
        Ok(())
    }

    /// Checks that a daemon of this version can be a node of a cluster with the version `cluster`.
    pub fn check_runs_in(self, cluster: Self) -> Result<(), VersionError> {
        self.check_reads(cluster)?;
        if self == cluster || self.follows(cluster) {
            Ok(())
        } else {
            Err(VersionError::TooNew { binary: self, cluster })
        }
    }
}

impl fmt::Display for MinorVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

impl FromStr for MinorVersion {
    type Err = InvalidVersion;

    /// Parses `0.2`, or a full version such as `0.2.1` or `0.2.0-rc.1`.
    fn from_str(text: &str) -> Result<Self, InvalidVersion> {
        let is_short = text.split('.').count() == 2;
        let full = if is_short { format!("{text}.0") } else { text.to_owned() };

        // The text may come from a peer, and is repeated in errors.
        let invalid = || InvalidVersion(text.chars().take(stamp::MAX_VERSION_LEN).collect());
        let version = semver::Version::parse(&full).map_err(|_| invalid())?;
        let major = u32::try_from(version.major).map_err(|_| invalid())?;
        let minor = u32::try_from(version.minor).map_err(|_| invalid())?;
        Ok(Self::new(major, minor))
    }
}

/// Text that is not a version.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid version {0:?}: expected a version such as 1.2.3")]
pub struct InvalidVersion(String);

/// The reason why a daemon cannot use a cluster or its state.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum VersionError {
    /// One of the versions is unreadable.
    #[error(transparent)]
    Invalid(#[from] InvalidVersion),
    /// The daemon would drop or misread data.
    #[error(
        "swarmd {binary} is too old for cluster version {required}: install swarmd {required} or \
         {}",
        .required.next()
    )]
    TooOld {
        /// Version of the daemon.
        binary: MinorVersion,
        /// The cluster version.
        required: MinorVersion,
    },
    /// The daemon has skipped a minor version.
    #[error(
        "swarmd {binary} is too new for cluster version {cluster}: install swarmd {next} on every \
         node and run 'swarmctl cluster upgrade finalize' first",
        next = .cluster.next()
    )]
    TooNew {
        /// Version of the daemon.
        binary: MinorVersion,
        /// The cluster version.
        cluster: MinorVersion,
    },
}

impl Cluster {
    /// Returns the cluster version, which opens feature gates.
    pub fn active_version(&self) -> MinorVersion {
        // Only managers write the field, always from a `MinorVersion`.
        MinorVersion::from_recorded(&self.cluster_version).unwrap_or(MinorVersion::FIRST)
    }

    /// Checks that a daemon that reports `version` can be a node of this cluster.
    pub fn check_node_version(&self, version: &str) -> Result<(), VersionError> {
        MinorVersion::from_recorded(version)?.check_runs_in(self.active_version())
    }
}

impl Node {
    /// Returns the version that the node's daemon last reported, such as `0.1.3`, or `None` if it
    /// has never registered. A worker can report anything.
    pub fn binary_version(&self) -> Option<&str> {
        let engine = self.description.as_ref()?.engine.as_ref()?;
        Some(engine.version.as_str()).filter(|version| !version.is_empty())
    }

    /// Returns the minor version of [`Self::binary_version`], or `None` if it is missing or invalid.
    pub fn minor_version(&self) -> Option<MinorVersion> {
        self.binary_version()?.parse().ok()
    }

    /// Describes the node's version for messages, such as `m2 (ID) runs swarmd 1.2.3`.
    pub fn describe_version(&self) -> String {
        match self.binary_version() {
            Some(version) => format!("{} ({}) runs swarmd {version}", self.hostname(), self.id),
            None => format!("{} ({}) has not reported its version", self.hostname(), self.id),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(text: &str) -> MinorVersion {
        text.parse().unwrap()
    }

    #[test]
    fn parses_short_and_full_versions() {
        for text in ["1.10", "1.10.3", "1.10.0-rc.1", "1.10.0+build.5"] {
            assert_eq!(version(text), MinorVersion::new(1, 10), "{text}");
        }
        for text in ["", "1", "v1.2", "1.x", "1.2.3.4", "1.99999999999"] {
            assert!(text.parse::<MinorVersion>().is_err(), "{text}");
        }
        assert!(version("0.10") > version("0.9"));
        assert_eq!(Cluster::default().active_version(), MinorVersion::FIRST);
        assert_eq!(MinorVersion::of_binary(), version(env!("CARGO_PKG_VERSION")));
    }

    #[test]
    fn skew_is_one_minor_version_in_either_direction() {
        for (a, b, expected) in [
            ("0.2", "0.2", true),
            ("0.2", "0.3", true),
            ("0.9", "1.0", true),
            ("0.2", "0.4", false),
            ("0.9", "1.1", false),
            ("0.9", "2.0", false),
        ] {
            assert_eq!(version(a).is_within_skew(version(b)), expected, "{a} {b}");
            assert_eq!(version(b).is_within_skew(version(a)), expected, "{b} {a}");
        }
    }

    #[test]
    fn daemon_runs_in_a_cluster_of_the_same_or_the_previous_version() {
        let check = |binary| version(binary).check_runs_in(version("0.2"));
        assert_eq!((check("0.2"), check("0.3")), (Ok(()), Ok(())));
        assert_eq!(
            check("0.1").unwrap_err().to_string(),
            "swarmd 0.1 is too old for cluster version 0.2: install swarmd 0.2 or 0.3"
        );
        assert!(matches!(check("0.4"), Err(VersionError::TooNew { .. })));
    }
}
