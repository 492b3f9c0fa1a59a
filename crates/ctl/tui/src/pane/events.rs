//! Events pane: changes since the dashboard was started.

use std::time::SystemTime;

use swarm_api::time::timestamp;
use swarm_docker_types::display::format_ago;

use crate::event::Event;
use crate::state::State;
use crate::table::{Cell, Column, Highlight, Row};

pub const COLUMNS: &[Column] = &[Column::new("TIME", 26), Column::new("EVENT", 40).growing()];

pub fn rows(state: &State, now: SystemTime) -> Vec<Row> {
    let row = |(index, event): (u64, &Event)| {
        let age = format_ago(Some(&timestamp(event.time)), now).to_lowercase();
        let age = Cell::new(&age).sort_key(index).highlight(Highlight::Muted);
        Row {
            id: index.to_string(),
            cells: vec![age, Cell::new(&event.text).highlight(event.highlight)],
        }
    };
    (0..).zip(&state.events).map(row).collect()
}
