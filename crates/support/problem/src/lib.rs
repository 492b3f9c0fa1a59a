//! The one list of problems, which `doctor`, the web UI, metrics and notifications show.
//!
//! A [`Check`] declares its [`Kind`]s and derives the current problems from some state. Nothing is
//! raised or cleared: a problem exists for as long as its check reports it. The manager registers
//! its checks in a `Checks<View>`, and each node has its own [`Checks`].
#![forbid(unsafe_code)]

mod check;
mod kind;
pub mod list;
pub mod node;
mod report;

pub use check::{CHECK_FAILED, Check, Checks, DIAGNOSIS_TIMEOUT, Depth, PROBE_TIMEOUT, Probe};
pub use kind::Kind;
pub use report::{Entry, Report};
pub use swarm_api::{Problem, ProblemObject as Object, ProblemSeverity as Severity};
