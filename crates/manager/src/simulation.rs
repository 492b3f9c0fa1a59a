//! Exports the leadership lifecycle for seeded simulation tests, which run it on any replica without listeners or
//! certificates. Requires the `simulation` feature.

pub use crate::leader::state::{LeaderServices, LeaderState};
pub use crate::leader::term::TermRunner;
