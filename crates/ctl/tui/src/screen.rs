//! Renders the cluster state and view into a buffer. Performs no I/O.

mod help;

use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Paragraph, Widget, Wrap};
use swarm_api::TaskState;
use swarm_client::cache::{Cache, Coverage};

use super::pane::{Pane, TaskScope};
use super::table::{COLUMN_GAP, Highlight, Row, layout_columns};
use super::view::{Prompt, View, ViewContext};

/// Minimum terminal width in columns.
const MIN_WIDTH: u16 = 60;
/// Minimum terminal height in lines.
const MIN_HEIGHT: u16 = 10;
/// Screen height from which each pane is guaranteed a minimum share of the lines.
const LARGE_HEIGHT: u16 = 40;
/// Divisor of the screen height that yields the guaranteed share.
const MIN_SHARE_DIVISOR: u16 = 6;

/// Renders the entire screen.
pub fn draw(buffer: &mut Buffer, view: &View, ctx: &ViewContext<'_>, use_color: bool) {
    Screen { buffer, view, ctx, use_color }.draw();
}

struct Screen<'a> {
    buffer: &'a mut Buffer,
    view: &'a View,
    ctx: &'a ViewContext<'a>,
    use_color: bool,
}

impl Screen<'_> {
    fn draw(&mut self) {
        let area = self.buffer.area;
        if area.width < MIN_WIDTH || area.height < MIN_HEIGHT {
            let text = format!(
                "terminal too small: at least {MIN_WIDTH} columns and {MIN_HEIGHT} lines required"
            );
            Paragraph::new(text).wrap(Wrap { trim: true }).render(area, self.buffer);
            return;
        }

        self.draw_header(Rect { height: 1, ..area });
        self.draw_footer(Rect { y: area.height - 1, height: 1, ..area });

        let body = Rect { y: 1, height: area.height - 2, ..area };
        if self.view.prompt == Prompt::Help {
            Paragraph::new(help::TEXT).render(body, self.buffer);
        } else {
            self.draw_panes(body);
        }
    }

    /// Renders all panes, stacked vertically in `area`.
    fn draw_panes(&mut self, area: Rect) {
        let rows = Pane::ALL.map(|pane| self.view.rows(pane, self.ctx));
        let row_counts = rows.each_ref().map(Vec::len);
        let heights = pane_heights(row_counts, self.view.focused_pane, area.height);

        let mut y = area.y;
        for (index, pane) in Pane::ALL.into_iter().enumerate() {
            let height = heights[index];
            self.draw_pane(Rect { y, height, ..area }, pane, &rows[index]);
            y += height;
        }
    }

    /// Renders the cluster summary, or a warning if the state is stale.
    fn draw_header(&mut self, area: Rect) {
        let state = self.ctx.state;
        if let Some(warning) = state.stale_warning(self.ctx.now) {
            let style = self.style(Highlight::Error).add_modifier(Modifier::REVERSED);
            self.buffer.set_style(area, style);
            self.draw_text(area, &warning, style);
            return;
        }

        let ready = state.cache.nodes.values().filter(|node| node.is_ready()).count();
        let (running, desired) = task_totals(&state.cache);
        let text = format!(
            "nodes {ready}/{} ready   services {}   tasks {running}/{desired} running",
            state.cache.nodes.len(),
            state.cache.services.len(),
        );
        self.draw_text(area, &text, Style::new());
    }

    /// Renders the active prompt, the last status message, or the key hints.
    fn draw_footer(&mut self, area: Rect) {
        let view = self.view;
        let (text, highlight) = match (&view.prompt, &view.status) {
            (Prompt::None, Some(message)) => {
                let highlight =
                    if message.is_error { Highlight::Error } else { Highlight::Success };
                (message.text.clone(), highlight)
            }
            (Prompt::None, None) => {
                (help::key_hints(view.focused_pane).to_owned(), Highlight::Muted)
            }
            (Prompt::Help, _) => ("press any key to return".to_owned(), Highlight::Muted),
            (Prompt::Filter, _) => {
                let filter = &view.pane_state(view.focused_pane).filter;
                (format!("filter: {filter}_"), Highlight::Plain)
            }
            (Prompt::Replicas { name, input, .. }, _) => {
                let text = format!("scale {name} to: {input}_   Enter to confirm, Esc to cancel");
                (text, Highlight::Warning)
            }
            (Prompt::Confirm(operation), _) => {
                (format!("{} y/n", operation.confirmation_prompt()), Highlight::Warning)
            }
        };

        let text = swarm_api::text::sanitize::escape_single_line(&text);
        self.draw_text(area, &text, self.style(highlight));
    }

    /// Renders the title, column headers and visible rows of a pane.
    fn draw_pane(&mut self, area: Rect, pane: Pane, rows: &[Row]) {
        let pane_state = self.view.pane_state(pane);
        let selected = pane_state.selected_index(rows);
        self.buffer.set_line(0, area.y, &self.title(pane, selected, rows.len()), area.width);
        if area.height < 2 {
            return;
        }

        let columns = layout_columns(pane.columns(), area.width);
        self.draw_column_headers(Rect { y: area.y + 1, height: 1, ..area }, pane, &columns);

        // The rows follow the title and the headers. Scroll to keep the selected row centered.
        let capacity = usize::from(area.height - 2);
        let first_visible =
            selected.saturating_sub(capacity / 2).min(rows.len().saturating_sub(capacity));
        let visible = rows.iter().enumerate().skip(first_visible).take(capacity);
        for (y, (index, row)) in (area.y + 2..).zip(visible) {
            let line = Rect { y, height: 1, ..area };
            self.draw_row(line, row, &columns);
            if index == selected && pane == self.view.focused_pane {
                self.buffer.set_style(line, Style::new().add_modifier(Modifier::REVERSED));
            }
        }
    }

    fn draw_column_headers(&mut self, line: Rect, pane: Pane, columns: &[(usize, u16)]) {
        let sort_column = self.view.pane_state(pane).sort_column;
        let mut x = 0;
        for &(index, width) in columns {
            let mut style = Style::new().add_modifier(Modifier::BOLD);
            if index == sort_column {
                style = style.add_modifier(Modifier::UNDERLINED);
            }
            self.draw_text(Rect { x, width, ..line }, pane.columns()[index].name, style);
            x += width + COLUMN_GAP;
        }
    }

    fn draw_row(&mut self, line: Rect, row: &Row, columns: &[(usize, u16)]) {
        let mut x = line.x;
        for &(index, width) in columns {
            let cell = &row.cells[index];
            self.draw_text(Rect { x, width, ..line }, &cell.text, self.style(cell.highlight));
            x += width + COLUMN_GAP;
        }
    }

    /// Returns the pane title with its row count and active filters.
    fn title(&self, pane: Pane, selected: usize, row_count: usize) -> Line<'static> {
        let is_focused = pane == self.view.focused_pane;

        let mut details = Vec::new();
        if is_focused && row_count > 0 {
            details.push(format!("{}/{row_count}", selected + 1));
        } else {
            details.push(row_count.to_string());
        }
        if pane == Pane::Tasks {
            details.extend(self.task_scope_label());
            details.extend(self.task_coverage_note().map(str::to_owned));
            if self.view.task_filter.include_terminated {
                details.push("including terminated".to_owned());
            }
        }
        let filter = &self.view.pane_state(pane).filter;
        if !filter.is_empty() {
            details.push(format!("filter \"{filter}\""));
        }
        let details =
            swarm_api::text::sanitize::escape_single_line(&details.join(", ")).into_owned();

        let modifier = if is_focused { Modifier::REVERSED } else { Modifier::BOLD };
        let name = format!(" {} {} ", pane as usize + 1, pane.name());
        let name = Span::styled(name, Style::new().add_modifier(modifier));
        Line::from(vec![name, Span::raw(format!(" {details}"))])
    }

    /// Names the service or node whose tasks are listed, such as `of web` or `on w1`.
    fn task_scope_label(&self) -> Option<String> {
        let cache = &self.ctx.state.cache;
        match &self.view.task_filter.scope {
            TaskScope::All => None,
            TaskScope::Service(id) => Some(format!("of {}", cache.services.get(id)?.spec_name())),
            TaskScope::Node(id) => Some(format!("on {}", cache.nodes.get(id)?.hostname())),
        }
    }

    /// Explains why the task list is incomplete, or returns `None` if it is complete.
    fn task_coverage_note(&self) -> Option<&'static str> {
        let cache = &self.ctx.state.cache;
        let source = self.view.task_filter.scope.source();
        match source.map(|source| cache.coverage(&source)) {
            None if cache.has_all_tasks() => None,
            None => Some("large cluster: press Enter on a service or node"),
            Some(Coverage::Complete) => None,
            Some(Coverage::Loading) => Some("loading"),
            Some(Coverage::TooLarge) => Some("too many to list"),
        }
    }

    /// Writes `text` to one line, truncating it with an ellipsis if necessary.
    fn draw_text(&mut self, line: Rect, text: &str, style: Style) {
        let line = line.intersection(self.buffer.area);
        if line.is_empty() {
            return;
        }

        self.buffer.set_stringn(line.x, line.y, text, line.width.into(), style);
        if Span::raw(text).width() > usize::from(line.width)
            && let Some(last) = self.buffer.cell_mut((line.right() - 1, line.y))
        {
            last.set_symbol("…");
        }
    }

    fn style(&self, highlight: Highlight) -> Style {
        let color = match highlight {
            Highlight::Plain => return Style::new(),
            Highlight::Muted => return Style::new().add_modifier(Modifier::DIM),
            Highlight::Success => Color::Green,
            Highlight::Warning => Color::Yellow,
            Highlight::Error => Color::Red,
        };
        if self.use_color { Style::new().fg(color) } else { Style::new() }
    }
}

/// Returns the number of running tasks and of tasks that should be running.
fn task_totals(cache: &Cache) -> (u64, u64) {
    if !cache.has_all_tasks() {
        return cache.replica_totals();
    }

    let mut running = 0;
    let mut desired = 0;
    for task in cache.tasks.values() {
        // Failed tasks still count toward the desired total.
        if !task.should_run() || task.state() == TaskState::Complete {
            continue;
        }
        desired += 1;
        if task.state() == TaskState::Running {
            running += 1;
        }
    }
    (running, desired)
}

/// Distributes `total` lines among the panes according to their row counts. Each pane receives one
/// title line. The `focused` pane has priority for the remaining lines.
fn pane_heights(
    row_counts: [usize; Pane::ALL.len()],
    focused: Pane,
    total: u16,
) -> [u16; Pane::ALL.len()] {
    // Until the end, heights exclude the title. A non-empty pane needs a line for column headers.
    let needed = row_counts.map(|rows| match rows {
        0 => 0,
        rows => u16::try_from(rows).unwrap_or(u16::MAX).saturating_add(1),
    });

    // On a large screen, each pane first receives a minimum share.
    let min_share = if total < LARGE_HEIGHT { 0 } else { total / MIN_SHARE_DIVISOR };
    let mut heights = needed.map(|needed| needed.min(min_share));
    let mut remaining = total.saturating_sub(heights.iter().map(|height| height + 1).sum());

    // The other lines go to the panes in order of priority.
    for pane in [focused, Pane::Services, Pane::Tasks, Pane::Events, Pane::Nodes] {
        let height = &mut heights[pane as usize];
        let extra = (needed[pane as usize] - *height).min(remaining);
        // A single line would show the column headers without any row.
        if *height + extra > 1 {
            *height += extra;
            remaining -= extra;
        }
    }

    heights.map(|height| height + 1)
}

#[cfg(test)]
mod tests;
