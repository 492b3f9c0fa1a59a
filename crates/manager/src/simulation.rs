//! Exports the leadership lifecycle for `tests/sim` and `tests/fleet`, which run it on any replica without listeners or
//! certificates.

pub use crate::leader::state::{LeaderServices, LeaderState};
pub use crate::leader::term::TermRunner;
pub use crate::leader::usage::UsageService;
