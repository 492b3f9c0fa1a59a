//! Per-caller resource budgets for every listener of the daemon.
//!
//! A listener identifies the [`Caller`] of a connection, gets its [`Account`] from [`Budgets`],
//! runs the connection with [`Account::run`] and passes each request through [`Account::serve`]. A
//! caller that exceeds a limit gets [`Exceeded`]; other callers are not affected.
//!
//! - `tier`: classes of callers and their limits; `caller`: identities.
//! - `account`: usage counters; `cpu`: the CPU time bucket; `connections`: connection limits.
//! - `runtimes`: thread pools; `task`: fair scheduling and CPU metering.
//! - `middleware`: the budget check for one gRPC or HTTP request.
#![forbid(unsafe_code)]

mod account;
mod caller;
mod connections;
mod cpu;
mod exceeded;
mod middleware;
mod runtimes;
mod task;
#[cfg(test)]
mod tests;
mod tier;

pub use account::{Account, Budgets, Reservation};
pub use caller::{CALLER_HEADER, Caller, address_key};
pub use connections::{Activity, ConnectionLimit, Permit};
pub use exceeded::{Exceeded, Rejections, Resource, is_exceeded};
pub use middleware::{Protocol, RequestBody, ResponseBody};
pub use runtimes::{Runtimes, block_in_place};
pub use task::{acquire_slot, current, reserve, spawn, spawn_blocking};
pub use tier::{Limits, Pool, Tier};
