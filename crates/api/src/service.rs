//! Services and their tasks: the rules of a spec, when a task is ready, and when a deployment fails.

pub mod auto_update;
pub mod autoscale;
pub mod canary;
pub mod constraint;
pub mod crash;
pub mod defaults;
pub mod deployment_failure;
pub mod observation;
pub mod one_off;
pub mod outcome;
pub mod readiness;
pub mod schedule;
pub mod slot;
pub mod task_check;
pub mod verification;
