//! Draws what is known of the cluster, as the user has arranged it. Pure: it writes into a buffer.

mod help;

use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Paragraph, Widget, Wrap};
use swarm_api::{Task, TaskState};

use super::pane::{Pane, Scope};
use super::table::{GAP, Row, Tone, layout_columns};
use super::view::{Prompt, View, ViewContext};

/// Columns and lines that are needed.
const MIN_SIZE: (u16, u16) = (60, 10);
/// On a screen of so many lines, each pane has a part of them, whatever others need.
const LARGE_HEIGHT: u16 = 40;
/// That part is one of so many.
const MIN_SHARE_DIVISOR: u16 = 6;

/// Draws the whole screen.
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
                "this terminal is too small: {columns} columns and {lines} lines are needed"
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
        let heights = pane_heights(rows.each_ref().map(Vec::len), self.view.pane, area.height);
        for ((pane, rows), height) in Pane::ALL.into_iter().zip(rows).zip(heights) {
            self.draw_pane(Rect { height, ..area }, pane, &rows);
            area.y += height;
        }
    }

    /// How the cluster is, or that this is not known.
    fn draw_header(&mut self, area: Rect) {
        let state = self.ctx.state;
        if let Some(warning) = state.stale_warning(self.ctx.now) {
            let style = self.style(Tone::Bad).add_modifier(Modifier::REVERSED);
            self.buffer.set_style(area, style);
            return self.draw_text(area, &warning, style);
        }
        let ready = state.nodes.values().filter(|node| node.is_ready()).count();
        // One that has failed is still to run.
        let should_run = |task: &&Task| task.should_run() && task.state() != TaskState::Complete;
        let desired = || state.tasks.values().filter(should_run);
        let running = desired().filter(|task| task.state() == TaskState::Running).count();
        let text = format!(
            "nodes {ready}/{} ready   services {}   tasks {running}/{} running",
            state.nodes.len(),
            state.services.len(),
            desired().count()
        );
        self.draw_text(area, &text, Style::new());
    }

    /// What is asked, what was done, or what can be.
    fn draw_footer(&mut self, area: Rect) {
        let view = self.view;
        let (text, tone) = match (&view.prompt, &view.status) {
            (Prompt::None, Some(message)) => {
                (message.text.clone(), if message.is_error { Tone::Bad } else { Tone::Good })
            }
            (Prompt::None, None) => (help::keys(view.pane).to_owned(), Tone::Faint),
            (Prompt::Help, _) => ("any key goes back".to_owned(), Tone::Faint),
            (Prompt::Filter, _) => {
                (format!("only with: {}_", view.pane_state(view.pane).filter), Tone::Plain)
            }
            (Prompt::Replicas { name, input, .. }, _) => {
                (format!("scale {name} to: {input}_   Enter does it, Esc does not"), Tone::Busy)
            }
            (Prompt::Confirm(change), _) => {
                (format!("{} y/n", change.confirmation_prompt()), Tone::Busy)
            }
        };
        let text = swarm_api::sanitize::escape_single_line(&text);
        self.draw_text(area, &text, self.style(tone));
    }

    /// Draws the title of a pane, and below it the names of its columns and as many rows as fit.
    fn draw_pane(&mut self, area: Rect, draw_pane: Pane, rows: &[Row]) {
        let sheet = self.view.pane_state(draw_pane);
        let selected = sheet.selected_index(rows);
        self.buffer.set_line(0, area.y, &self.title(draw_pane, selected, rows.len()), area.width);
        if area.height < 2 {
            return;
        }
        let columns = layout_columns(draw_pane.columns(), area.width);
        let mut x = 0;
        for (index, width) in &columns {
            let modifier =
                if *index == sheet.column { Modifier::UNDERLINED } else { Modifier::empty() };
            let style = Style::new().add_modifier(Modifier::BOLD | modifier);
            let cell = Rect { x, y: area.y + 1, width: *width, height: 1 };
            self.draw_text(cell, draw_pane.columns()[*index].name, style);
            x += width + GAP;
        }
        let capacity = usize::from(area.height - 2);
        // The chosen row stays in the middle, so that what is around it can be seen.
        let first = selected.saturating_sub(capacity / 2).min(rows.len().saturating_sub(capacity));
        let visible = rows.iter().enumerate().skip(first).take(capacity);
        for (y, (index, row)) in (area.y + 2..).zip(visible) {
            let line = Rect { y, height: 1, ..area };
            self.draw_row(line, row, &columns);
            if index == selected && draw_pane == self.view.pane {
                self.buffer.set_style(line, Style::new().add_modifier(Modifier::REVERSED));
            }
        }
    }

    fn draw_row(&mut self, line: Rect, draw_row: &Row, columns: &[(usize, u16)]) {
        let mut x = line.x;
        for (index, width) in columns {
            let cell = &draw_row.cells[*index];
            self.draw_text(Rect { x, width: *width, ..line }, &cell.text, self.style(cell.tone));
            x += width + GAP;
        }
    }

    /// The name of a pane, and what it shows.
    fn title(&self, pane: Pane, selected: usize, rows: usize) -> Line<'static> {
        let is_focused = pane == self.view.pane && rows > 0;
        let mut details =
            vec![if is_focused { format!("{}/{rows}", selected + 1) } else { rows.to_string() }];
        if pane == Pane::Tasks {
            let state = self.ctx.state;
            details.extend(match &self.view.selection.scope {
                Scope::All => None,
                Scope::Service(id) => {
                    state.services.get(id).map(|service| format!("of {}", service.spec_name()))
                }
                Scope::Node(id) => {
                    state.nodes.get(id).map(|node| format!("on {}", node.hostname()))
                }
            });
            details.extend(
                self.view.selection.include_terminated.then(|| "with ended ones".to_owned()),
            );
        }
        let filter = &self.view.pane_state(pane).filter;
        details.extend((!filter.is_empty()).then(|| format!("with \"{filter}\"")));
        let details = swarm_api::sanitize::escape_single_line(&details.join(", ")).into_owned();
        let modifier = if pane == self.view.pane { Modifier::REVERSED } else { Modifier::BOLD };
        let name = format!(" {} {} ", pane as usize + 1, pane.name());
        let name = Span::styled(name, Style::new().add_modifier(modifier));
        Line::from(vec![name, Span::raw(format!(" {details}"))])
    }

    /// Writes a text into a line of the screen. One that is too long ends in dots.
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

    fn style(&self, tone: Tone) -> Style {
        let color = match tone {
            Tone::Plain => return Style::new(),
            Tone::Faint => return Style::new().add_modifier(Modifier::DIM),
            Tone::Good => Color::Green,
            Tone::Busy => Color::Yellow,
            Tone::Bad => Color::Red,
        };
        if self.use_color { Style::new().fg(color) } else { Style::new() }
    }
}

/// Shares lines out among the panes, which have so many rows. Each has one for its title. Then comes the one `here`, and what it
/// does not need is for the others.
fn pane_heights(
    rows: [usize; Pane::ALL.len()],
    focused: Pane,
    total: u16,
) -> [u16; Pane::ALL.len()] {
    // The names of columns are needed where there is a row.
    let needed = rows.map(|rows| match rows {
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
