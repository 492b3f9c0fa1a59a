//! Per-pane UI state: sort order, filter and selected row.

use crossterm::event::KeyCode;

use crate::table::{Column, Row};

/// Rows moved by Page Up and Page Down, about half of a small terminal.
const PAGE_ROWS: usize = 10;

#[derive(Debug, Default)]
pub struct PaneState {
    /// Case-insensitive substring that a row must contain in some cell.
    pub filter: String,
    /// Index of the sort column.
    pub sort_column: usize,
    /// Whether the default sort order of the column is reversed.
    pub is_reversed: bool,
    /// ID of the selected row.
    selected_id: String,
    /// Last position of the selected row, used if the row no longer exists.
    last_index: usize,
}

impl PaneState {
    pub fn filter_and_sort(&self, mut rows: Vec<Row>, columns: &[Column]) -> Vec<Row> {
        if !self.filter.is_empty() {
            let filter = self.filter.to_lowercase();
            rows.retain(|row| {
                row.cells.iter().any(|cell| cell.text.to_lowercase().contains(&filter))
            });
        }

        let descends_by_default =
            columns.get(self.sort_column).is_some_and(|column| column.is_descending);
        let is_descending = descends_by_default != self.is_reversed;
        rows.sort_by(|a, b| {
            let order = a.cells[self.sort_column].compare(&b.cells[self.sort_column]);
            if is_descending { order.reverse() } else { order }
        });
        rows
    }

    /// Returns the index of the selected row, or its last position if the row no longer exists.
    pub fn selected_index(&self, rows: &[Row]) -> usize {
        let position = rows.iter().position(|row| row.id == self.selected_id);
        position.unwrap_or(self.last_index).min(rows.len().saturating_sub(1))
    }

    /// Moves the selection. Returns whether `key` is a navigation key.
    pub fn move_selection(&mut self, key: KeyCode, rows: &[Row]) -> bool {
        let current = self.selected_index(rows);
        let last = rows.len().saturating_sub(1);
        let next = match key {
            KeyCode::Up | KeyCode::Char('k') => current.saturating_sub(1),
            KeyCode::Down | KeyCode::Char('j') => current + 1,
            KeyCode::PageUp => current.saturating_sub(PAGE_ROWS),
            KeyCode::PageDown => current + PAGE_ROWS,
            KeyCode::Home | KeyCode::Char('g') => 0,
            KeyCode::End | KeyCode::Char('G') => last,
            _ => return false,
        };

        self.last_index = next.min(last);
        self.selected_id = rows.get(self.last_index).map(|row| row.id.clone()).unwrap_or_default();
        true
    }
}
