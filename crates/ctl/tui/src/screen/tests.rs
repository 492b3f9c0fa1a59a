use expect_test::{ExpectFile, expect_file};
use ratatui::Terminal;
use ratatui::backend::TestBackend;
use swarm_client::cache::{SyncError, Update};

use super::*;
use crate::fixture::{state, time_at};
use crate::state::State;

/// Renders to a terminal of the specified size and returns its content without trailing spaces.
fn render(state: &State, view: &View, seconds: u64, (width, height): (u16, u16)) -> String {
    let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
    let ctx = ViewContext { state, now: time_at(seconds), width };
    terminal.draw(|frame| draw(frame.buffer_mut(), view, &ctx, true)).unwrap();
    let cells = terminal.backend().buffer().content.chunks(width.into());
    let lines = cells.map(|line| line.iter().map(|cell| cell.symbol()).collect::<String>());
    lines.map(|line| line.trim_end().to_owned() + "\n").collect()
}

/// Run with `UPDATE_EXPECT=1` to regenerate the snapshots, then review the diff.
#[test]
fn renders_small_and_large_terminals() {
    let (state, mut view) = (state(), View::default());
    let show =
        |view: &View, size, file: ExpectFile| file.assert_eq(&render(&state, view, 1000, size));
    show(&view, (80, 24), expect_file!["80x24.txt"]);
    show(&view, (200, 60), expect_file!["200x60.txt"]);
    view.focused_pane = Pane::Tasks;
    show(&view, (80, 24), expect_file!["80x24-tasks.txt"]);
}

#[test]
fn reports_stale_state_and_small_terminal() {
    let (mut state, view) = (state(), View::default());
    state.apply(Update::Disconnected(SyncError::Timeout), time_at(1000));
    let stale = render(&state, &view, 1003, (80, 24));
    assert!(stale.starts_with("last updated 4 seconds ago: no manager is responding\n"), "{stale}");
    let narrow = render(&state, &view, 1000, (20, 24));
    assert!(narrow.starts_with("terminal too small:\nat least 60 columns"), "{narrow}");
    let short = render(&state, &view, 1000, (80, 2));
    assert!(short.starts_with("terminal too small"), "{short}");
}

#[test]
fn scrolls_to_selected_row() {
    let mut state = state();
    let service = state.cache.services["web-id"].clone();
    let counts = Some(swarm_api::ServiceCounts { desired: 3, ..Default::default() });
    let status = swarm_api::ServiceStatus { counts, ..Default::default() };
    for number in 0..1000 {
        let id = format!("id{number}");
        state.cache.statuses.insert(id.clone(), status.clone());
        state.cache.services.insert(id.clone(), swarm_api::Service { id, ..service.clone() });
    }
    let mut view = View::default();
    let ctx = ViewContext { state: &state, now: time_at(1000), width: 80 };
    view.handle_key(crossterm::event::KeyCode::End.into(), &ctx);
    let last = render(&state, &view, 1000, (80, 24));
    assert!(last.contains(" 1003/1003"), "{last}");
    assert_eq!(last.lines().filter(|line| line.contains("0/3")).count(), 15, "{last}");
}
