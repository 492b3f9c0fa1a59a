//! Events pane: changes since the dashboard was started.

use std::time::SystemTime;

use swarm_api::time::timestamp;
use swarm_docker_types::display::format_ago;

use crate::event::Event;
use crate::state::State;
use crate::table::{Cell, Column, Highlight, Row};

pub const COLUMNS: &[Column] = &[Column::new("TIME", 26), Column::new("EVENT", 40).growing()];

pub fn rows(state: &State, now: SystemTime) -> Vec<Row> {
    (0..).zip(&state.events).map(|(index, event)| row(index, event, now)).collect()
}

/// Returns the row of the event at `index`, where 0 is the newest event.
fn row(index: u64, event: &Event, now: SystemTime) -> Row {
    let age = format_ago(Some(&timestamp(event.time)), now).to_lowercase();
    let cells = vec![
        Cell::new(&age).sort_key(index).highlight(Highlight::Muted),
        Cell::new(&event.text).highlight(event.highlight),
    ];
    Row { id: index.to_string(), cells }
}
