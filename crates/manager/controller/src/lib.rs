//! The basis of background work on a manager: the clock, and wake-ups on store changes.
#![forbid(unsafe_code)]

pub mod changes;
pub mod clock;
