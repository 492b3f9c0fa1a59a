//! Exponential backoff and rate limits.
//!
//! Nothing here reads a clock, sleeps or generates random numbers, so the results are the same in
//! every run of the simulator.
#![forbid(unsafe_code)]

mod backoff;
mod rate_limit;

pub use backoff::{Backoff, Delays};
pub use rate_limit::{Rate, RateLimiter, Time};
