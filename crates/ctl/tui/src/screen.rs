//! Renders the cluster state and view into a buffer. Performs no I/O.

mod help;

use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Paragraph, Widget, Wrap};
use swarm_api::{Task, TaskState};
use swarm_client::cache::Coverage;

use super::pane::{Pane, TaskScope};
use super::table::{COLUMN_GAP, Highlight, Row, layout_columns};
use super::view::{Prompt, View, ViewContext};

/// Minimum terminal size in columns and lines.
const MIN_SIZE: (u16, u16) = (60, 10);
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
        let ((columns, lines), (width, height)) = (MIN_SIZE, (area.width, area.height));
        if width < columns || height < lines {
            let text = format!(
                "terminal too small: at least {columns} columns and {lines} lines required"
            );
            Paragraph::new(text).wrap(Wrap { trim: true }).render(area, self.buffer);
            return;
        }
        self.draw_header(Rect { height: 1, ..area });
        self.draw_footer(Rect { y: height - 1, height: 1, ..area });
        let mut area = Rect { y: 1, height: height - 2, ..area };
        if self.view.prompt == Prompt::Help {
            return Paragraph::new(help::TEXT).render(area, self.buffer);
        }
        let rows = Pane::ALL.map(|pane| self.view.rows(pane, self.ctx));
        let heights =
            pane_heights(rows.each_ref().map(Vec::len), self.view.focused_pane, area.height);
        for ((pane, rows), height) in Pane::ALL.into_iter().zip(rows).zip(heights) {
            self.draw_pane(Rect { height, ..area }, pane, &rows);
            area.y += height;
        }
    }

    /// Renders the cluster summary, or a warning if the state is stale.
    fn draw_header(&mut self, area: Rect) {
        let state = self.ctx.state;
        if let Some(warning) = state.stale_warning(self.ctx.now) {
            let style = self.style(Highlight::Error).add_modifier(Modifier::REVERSED);
            self.buffer.set_style(area, style);
            return self.draw_text(area, &warning, style);
        }
        let ready = state.cache.nodes.values().filter(|node| node.is_ready()).count();
        // Failed tasks still count toward the desired total.
        let should_run = |task: &&Task| task.should_run() && task.state() != TaskState::Complete;
        let desired = || state.cache.tasks.values().filter(should_run);
        let running = desired().filter(|task| task.state() == TaskState::Running).count();
        let (running, desired) = match state.cache.has_all_tasks() {
            true => (running as u64, desired().count() as u64),
            false => state.cache.replica_totals(),
        };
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
            (Prompt::None, Some(message)) => (
                message.text.clone(),
                if message.is_error { Highlight::Error } else { Highlight::Success },
            ),
            (Prompt::None, None) => {
                (help::key_hints(view.focused_pane).to_owned(), Highlight::Muted)
            }
            (Prompt::Help, _) => ("press any key to return".to_owned(), Highlight::Muted),
            (Prompt::Filter, _) => (
                format!("filter: {}_", view.pane_state(view.focused_pane).filter),
                Highlight::Plain,
            ),
            (Prompt::Replicas { name, input, .. }, _) => (
                format!("scale {name} to: {input}_   Enter to confirm, Esc to cancel"),
                Highlight::Warning,
            ),
            (Prompt::Confirm(operation), _) => {
                (format!("{} y/n", operation.confirmation_prompt()), Highlight::Warning)
            }
        };
        let text = swarm_api::sanitize::escape_single_line(&text);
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
        let mut x = 0;
        for (index, width) in &columns {
            let modifier = if *index == pane_state.sort_column {
                Modifier::UNDERLINED
            } else {
                Modifier::empty()
            };
            let style = Style::new().add_modifier(Modifier::BOLD | modifier);
            let cell = Rect { x, y: area.y + 1, width: *width, height: 1 };
            self.draw_text(cell, pane.columns()[*index].name, style);
            x += width + COLUMN_GAP;
        }
        let capacity = usize::from(area.height - 2);
        // Keep the selected row centered.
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

    fn draw_row(&mut self, line: Rect, row: &Row, columns: &[(usize, u16)]) {
        let mut x = line.x;
        for (index, width) in columns {
            let cell = &row.cells[*index];
            self.draw_text(
                Rect { x, width: *width, ..line },
                &cell.text,
                self.style(cell.highlight),
            );
            x += width + COLUMN_GAP;
        }
    }

    /// Returns the pane title with its row count and active filters.
    fn title(&self, pane: Pane, selected: usize, row_count: usize) -> Line<'static> {
        let is_focused = pane == self.view.focused_pane && row_count > 0;
        let mut details = vec![if is_focused {
            format!("{}/{row_count}", selected + 1)
        } else {
            row_count.to_string()
        }];
        if pane == Pane::Tasks {
            let state = self.ctx.state;
            details.extend(match &self.view.task_filter.scope {
                TaskScope::All => None,
                TaskScope::Service(id) => state
                    .cache
                    .services
                    .get(id)
                    .map(|service| format!("of {}", service.spec_name())),
                TaskScope::Node(id) => {
                    state.cache.nodes.get(id).map(|node| format!("on {}", node.hostname()))
                }
            });
            let source = self.view.task_filter.scope.source();
            let note = match source.map(|source| state.cache.coverage(&source)) {
                None if state.cache.has_all_tasks() => None,
                None => Some("large cluster: press Enter on a service or node"),
                Some(Coverage::Complete) => None,
                Some(Coverage::Loading) => Some("loading"),
                Some(Coverage::TooLarge) => Some("too many to list"),
            };
            details.extend(note.map(str::to_owned));
            details.extend(
                self.view.task_filter.include_terminated.then(|| "including terminated".to_owned()),
            );
        }
        let filter = &self.view.pane_state(pane).filter;
        details.extend((!filter.is_empty()).then(|| format!("filter \"{filter}\"")));
        let details = swarm_api::sanitize::escape_single_line(&details.join(", ")).into_owned();
        let modifier =
            if pane == self.view.focused_pane { Modifier::REVERSED } else { Modifier::BOLD };
        let name = format!(" {} {} ", pane as usize + 1, pane.name());
        let name = Span::styled(name, Style::new().add_modifier(modifier));
        Line::from(vec![name, Span::raw(format!(" {details}"))])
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

/// Distributes `total` lines among the panes according to their row counts. Each pane receives one title line. The
/// `focused` pane has priority for the remaining lines.
fn pane_heights(
    row_counts: [usize; Pane::ALL.len()],
    focused: Pane,
    total: u16,
) -> [u16; Pane::ALL.len()] {
    // A non-empty pane needs an extra line for the column headers.
    let needed = row_counts.map(|rows| match rows {
        0 => 0,
        rows => u16::try_from(rows).unwrap_or(u16::MAX).saturating_add(1),
    });
    let min_share = if total < LARGE_HEIGHT { 0 } else { total / MIN_SHARE_DIVISOR };
    let mut heights = needed.map(|needed| needed.min(min_share));
    let mut remaining = total.saturating_sub(heights.iter().map(|height| height + 1).sum());
    for pane in [focused, Pane::Services, Pane::Tasks, Pane::Events, Pane::Nodes] {
        let height = &mut heights[pane as usize];
        let extra = (needed[pane as usize] - *height).min(remaining);
        if *height + extra > 1 {
            *height += extra;
            remaining -= extra;
        }
    }
    heights.map(|height| height + 1)
}

#[cfg(test)]
mod tests;
