//! Dashboard panes, each a table of one object type. Performs no I/O.

mod events;
mod nodes;
mod services;
mod tasks;

use std::time::SystemTime;

use swarm_api::text::size::format_binary;
use swarm_rpc::UsageSample;

use super::state::State;
use super::table::{Cell, Column, Highlight, Row};

pub use tasks::{TaskFilter, TaskScope};

/// Usage percentage at which memory and disk are highlighted.
const HIGH_USAGE_PERCENT: u64 = 90;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Pane {
    Nodes,
    #[default]
    Services,
    Tasks,
    Events,
}

impl Pane {
    pub const ALL: [Self; 4] = [Self::Nodes, Self::Services, Self::Tasks, Self::Events];

    pub fn name(self) -> &'static str {
        match self {
            Self::Nodes => "Nodes",
            Self::Services => "Services",
            Self::Tasks => "Tasks",
            Self::Events => "Events",
        }
    }

    pub fn columns(self) -> &'static [Column] {
        match self {
            Self::Nodes => nodes::COLUMNS,
            Self::Services => services::COLUMNS,
            Self::Tasks => tasks::COLUMNS,
            Self::Events => events::COLUMNS,
        }
    }

    /// Returns the rows of the pane. Tasks are filtered by `task_filter`.
    pub fn rows(self, state: &State, task_filter: &TaskFilter, now: SystemTime) -> Vec<Row> {
        match self {
            Self::Nodes => nodes::rows(state),
            Self::Services => services::rows(state),
            Self::Tasks => tasks::rows(state, task_filter, now),
            Self::Events => events::rows(state, now),
        }
    }
}

/// Returns a CPU usage cell, where 100% is one CPU.
fn cpu_cell(sample: Option<&UsageSample>) -> Cell {
    let Some(sample) = sample else { return Cell::unknown() };

    // 1% of a CPU is 10^7 nano-CPUs.
    let text = format!("{:.1}%", sample.nano_cpus as f64 / 1e7);
    Cell::new(&text).sort_key(sample.nano_cpus)
}

fn memory_cell(sample: Option<&UsageSample>) -> Cell {
    let Some(sample) = sample else { return Cell::unknown() };
    Cell::new(&format_binary(sample.memory_bytes)).sort_key(sample.memory_bytes)
}

/// Returns a cell with `used` as a percentage of `total`.
fn percent_cell(used: u64, total: u64) -> Cell {
    let Some(percent) = used.saturating_mul(100).checked_div(total) else {
        return Cell::unknown();
    };
    let highlight = if percent >= HIGH_USAGE_PERCENT { Highlight::Error } else { Highlight::Plain };
    Cell::new(&format!("{percent}%")).sort_key(percent).highlight(highlight)
}
