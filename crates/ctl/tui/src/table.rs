//! Table model: cells, sort order and column layout. Performs no I/O.

use std::cmp::Ordering;

use swarm_api::text::natural_sort::natural_cmp;
use swarm_api::text::sanitize::escape_single_line;

/// Spacing between columns, in characters.
pub const COLUMN_GAP: u16 = 1;

/// Semantic highlight, which determines the color of a text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Highlight {
    #[default]
    Plain,
    /// Healthy state.
    Success,
    /// In transition.
    Warning,
    /// Failed or unhealthy.
    Error,
    /// Finished or unimportant.
    Muted,
}

/// A table cell.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cell {
    /// Cell text with control characters escaped.
    pub text: String,
    pub highlight: Highlight,
    /// Numeric sort key that overrides the text.
    sort_key: Option<u64>,
}

impl Cell {
    pub fn new(text: &str) -> Self {
        Self { text: escape_single_line(text).into_owned(), ..Self::default() }
    }

    /// Returns the placeholder for a missing measurement.
    pub fn unknown() -> Self {
        Self { highlight: Highlight::Muted, ..Self::new("–") }
    }

    #[must_use]
    pub fn highlight(self, highlight: Highlight) -> Self {
        Self { highlight, ..self }
    }

    #[must_use]
    pub fn sort_key(self, sort_key: u64) -> Self {
        Self { sort_key: Some(sort_key), ..self }
    }

    /// Orders cells by sort key, or by text if neither has one. A cell without a key sorts first.
    pub fn compare(&self, other: &Self) -> Ordering {
        match (self.sort_key, other.sort_key) {
            (None, None) => natural_cmp(&self.text, &other.text),
            (left, right) => left.cmp(&right),
        }
    }
}

/// A table row for one object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    pub id: String,
    /// One cell per column.
    pub cells: Vec<Cell>,
}

/// A table column.
#[derive(Clone, Copy, Debug)]
pub struct Column {
    pub name: &'static str,
    /// Minimum width.
    min_width: u16,
    /// Whether the column expands to fill spare width.
    grows: bool,
    /// Minimum pane width at which the column is visible.
    min_pane_width: u16,
    /// Whether the default sort order is descending.
    pub is_descending: bool,
}

impl Column {
    pub const fn new(name: &'static str, min_width: u16) -> Self {
        Self { name, min_width, grows: false, min_pane_width: 0, is_descending: false }
    }

    /// Returns the column set to expand to fill spare width.
    pub const fn growing(self) -> Self {
        Self { grows: true, ..self }
    }

    pub const fn min_pane_width(self, min_pane_width: u16) -> Self {
        Self { min_pane_width, ..self }
    }

    pub const fn descending(self) -> Self {
        Self { is_descending: true, ..self }
    }
}

/// Returns the index and width of each column that is visible at `pane_width`.
pub fn layout_columns(columns: &[Column], pane_width: u16) -> Vec<(usize, u16)> {
    let visible: Vec<(usize, &Column)> = columns
        .iter()
        .enumerate()
        .filter(|(_, column)| column.min_pane_width <= pane_width)
        .collect();

    // The growing columns share the spare width equally. The last column needs no gap after it.
    let needed: u16 = visible.iter().map(|(_, column)| column.min_width + COLUMN_GAP).sum();
    let spare = (pane_width + COLUMN_GAP).saturating_sub(needed);
    let growing = visible.iter().filter(|(_, column)| column.grows).count();
    let extra = spare.checked_div(u16::try_from(growing).unwrap_or(0)).unwrap_or(0);

    let mut layout = Vec::new();
    for (index, column) in visible {
        let width = if column.grows { column.min_width + extra } else { column.min_width };
        layout.push((index, width));
    }
    layout
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distributes_spare_width_to_growing_columns() {
        let columns = [
            Column::new("NAME", 10).growing(),
            Column::new("CPU", 6),
            Column::new("IMAGE", 10).growing().min_pane_width(60),
        ];
        assert_eq!(layout_columns(&columns, 40), [(0, 33), (1, 6)]);
        assert_eq!(layout_columns(&columns, 60), [(0, 26), (1, 6), (2, 26)]);
        assert_eq!(layout_columns(&columns, 5), [(0, 10), (1, 6)]);
    }

    #[test]
    fn sorts_by_value_and_natural_order() {
        let size = |text, bytes| Cell::new(text).sort_key(bytes);
        assert_eq!(size("900MiB", 900).compare(&size("1.5GiB", 1500)), Ordering::Less);
        assert_eq!(Cell::unknown().compare(&size("0B", 0)), Ordering::Less);
        assert_eq!(Cell::new("web2").compare(&Cell::new("web10")), Ordering::Less);
    }

    #[test]
    fn cells_escape_control_characters() {
        assert_eq!(Cell::new("a\x1b[2J\nb").text, "a\\u{1b}[2J\\nb");
    }
}
