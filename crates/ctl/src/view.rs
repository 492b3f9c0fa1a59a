//! Output that several commands share and that depends on cluster objects, such as task tables and
//! rollout progress.

pub mod canary;
pub mod dry_run;
pub mod history;
pub mod inspect;
pub mod problems;
pub mod progress;
pub mod task_list;
pub mod usage;
pub mod volume_progress;
