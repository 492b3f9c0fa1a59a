//! Text for people: the syntax of durations, sizes and times, and the parts of messages.

pub mod cause;
pub mod duration;
pub mod natural_sort;
pub mod sanitize;
pub mod size;
pub mod timestamp;
pub mod warning;
