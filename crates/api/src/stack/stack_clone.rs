//! Clones of stacks: their names, their operators, and the exceptions to their isolation. The managers
//! enforce the rules; see `docs/design/clones.md`.

use std::fmt;
use std::str::FromStr;

use crate::cluster::feature_gate::Gate;
use crate::cluster::version::MinorVersion;
use crate::generated::snapshot_ref::Cause;
pub use crate::generated::stack_clone::Scrub;
use crate::generated::{
    ApiClient, ClientRole, CloneScrub, Object, SnapshotRef, Stack, StackClone, object,
};
use crate::object::Stored;

/// Name of the job that scrubs a clone, without the stack's prefix.
const SCRUB_JOB: &str = "clone-scrub";

/// The fields that make a stack a clone, and that require a rehearsal.
pub const GATE: Gate = Gate {
    name: "a clone or a rehearsal of a stack",
    since: MinorVersion::FIRST.next(),
    fields: &["Stack.clone_state", "FollowSpec.rehearsal"],
    count_uses,
};

fn count_uses(stored: &Object) -> usize {
    let Some(object::Object::Stack(stack)) = &stored.object else { return 0 };
    let follow = stack.follow.as_ref().and_then(|follow| follow.spec.as_ref());
    let rehearses = follow.is_some_and(|spec| spec.rehearsal.is_some());
    usize::from(stack.clone_state.is_some()) + usize::from(rehearses)
}

/// Returns the name of the job that scrubs the stack `clone`.
pub fn scrub_job(clone: &str) -> String {
    format!("{clone}_{SCRUB_JOB}")
}

/// Returns the longest of `stacks` that can be the parent of a clone called `name`: `preview` for
/// `preview-12` and for `preview` itself. An underscore would nest the clone in another stack.
pub fn parent_among<'a>(stacks: impl Iterator<Item = &'a str>, name: &str) -> Option<&'a str> {
    let is_parent = |stack: &&str| {
        let suffix = name.strip_prefix(*stack);
        suffix.is_some_and(|rest| rest.is_empty() || (rest.starts_with('-') && !rest.contains('_')))
    };
    stacks.filter(is_parent).max_by_key(|stack| stack.len())
}

// The command can contain a password.
crate::impl_opaque_debug!(CloneScrub);

impl SnapshotRef {
    /// Returns whether the snapshot exists only until a clone takes its copies.
    pub fn is_for_clone(&self) -> bool {
        self.cause() == Cause::Clone
    }
}

impl StackClone {
    /// Returns the name of the stack whose data was copied.
    pub fn source(&self) -> &str {
        self.spec.as_ref().map_or("", |spec| &spec.source)
    }

    /// Returns whether the clone exists only to try a deployment.
    pub fn is_rehearsal(&self) -> bool {
        self.spec.as_ref().is_some_and(|spec| spec.is_rehearsal)
    }
}

impl ApiClient {
    /// Gives an operator the same rights in `clone` as in its `parent`.
    pub fn adopt_clone(&mut self, clone: &str, parent: &str) {
        let has = |stacks: &[String], name: &str| stacks.iter().any(|own| own == name);
        if !has(&self.stacks, parent) || has(&self.stacks, clone) {
            return;
        }

        self.stacks.push(clone.to_owned());
        if has(&self.host_stacks, parent) {
            self.host_stacks.push(clone.to_owned());
        }
    }

    /// Returns the client with its rights in the clones among `stacks`.
    #[must_use]
    pub fn with_clones<'a>(mut self, stacks: impl Iterator<Item = &'a Stack>) -> Self {
        if self.role() == ClientRole::Operator {
            for stack in stacks {
                if let Some(state) = &stack.clone_state {
                    self.adopt_clone(stack.name(), &state.parent);
                }
            }
        }
        self
    }
}

/// An exception to the isolation of a clone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Allowance {
    /// Connections to all addresses outside the clone's networks.
    Egress,
    /// The connections that match a rule of a network policy.
    EgressRule(String),
    Ports,
    /// Scheduled jobs and automatic updates.
    Schedules,
    /// Scheduled backups and standby copies.
    Backups,
    /// Bind mounts, which become read-only.
    HostPaths,
    /// A network outside the clone.
    Network(String),
    /// A volume outside the clone, which becomes read-only.
    Volume(String),
    /// An empty volume instead of the volume or host path with this name.
    Empty(String),
}

impl Allowance {
    /// Returns whether data can leave the clone through the exception.
    pub fn exposes_data(&self) -> bool {
        !matches!(self, Self::HostPaths | Self::Volume(_) | Self::Empty(_))
    }
}

/// Error for a text that is not an [`Allowance`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid allowance {0:?}: expected egress, egress=RULE, ports, schedules, backups, host-paths, \
     network=NAME, volume=NAME or empty=NAME"
)]
pub struct InvalidAllowance(String);

impl FromStr for Allowance {
    type Err = InvalidAllowance;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let allowance = match text.split_once('=') {
            None => match text {
                "egress" => Some(Self::Egress),
                "ports" => Some(Self::Ports),
                "schedules" => Some(Self::Schedules),
                "backups" => Some(Self::Backups),
                "host-paths" => Some(Self::HostPaths),
                _ => None,
            },
            Some((_, "")) => None,
            Some(("egress", rule)) => Some(Self::EgressRule(rule.to_owned())),
            Some(("network", name)) => Some(Self::Network(name.to_owned())),
            Some(("volume", name)) => Some(Self::Volume(name.to_owned())),
            Some(("empty", name)) => Some(Self::Empty(name.to_owned())),
            Some(_) => None,
        };
        allowance.ok_or_else(|| InvalidAllowance(text.to_owned()))
    }
}

impl fmt::Display for Allowance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Egress => f.write_str("egress"),
            Self::EgressRule(rule) => write!(f, "egress={rule}"),
            Self::Ports => f.write_str("ports"),
            Self::Schedules => f.write_str("schedules"),
            Self::Backups => f.write_str("backups"),
            Self::HostPaths => f.write_str("host-paths"),
            Self::Network(name) => write!(f, "network={name}"),
            Self::Volume(name) => write!(f, "volume={name}"),
            Self::Empty(name) => write!(f, "empty={name}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allowances_round_trip_and_others_are_rejected() {
        for text in ["egress", "egress=cidr=192.0.2.0/24,port=443", "host-paths", "empty=/srv/a"] {
            assert_eq!(text.parse::<Allowance>().unwrap().to_string(), text);
        }
        for text in ["", "all", "ports=80", "network", "volume="] {
            assert!(text.parse::<Allowance>().is_err(), "{text}");
        }
    }

    #[test]
    fn parent_is_the_longest_stack_before_a_hyphen() {
        let parent = |name: &str| parent_among(["pr", "pr-eu"].into_iter(), name);

        assert_eq!(parent("pr"), Some("pr"));
        assert_eq!(parent("pr-12"), Some("pr"));
        assert_eq!(parent("pr-eu-12"), Some("pr-eu"));
        assert_eq!(parent("prod"), None);
        assert_eq!(parent("pr-tools_db"), None);
    }
}
