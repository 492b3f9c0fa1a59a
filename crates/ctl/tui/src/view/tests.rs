use super::*;
use crate::fixture::{state, time_at};

/// Sends each key in order and returns the action of the last one.
fn press(view: &mut View, state: &State, keys: &str) -> Option<Action> {
    let ctx = ViewContext { state, now: time_at(1000), width: 80 };
    let key = |ch| match ch {
        '\n' => KeyCode::Enter,
        '\x1b' => KeyCode::Esc,
        ch => KeyCode::Char(ch),
    };
    let mut action = None;
    for ch in keys.chars() {
        action = view.handle_key(key(ch).into(), &ctx);
    }
    action
}

fn first_row(view: &View, state: &State) -> String {
    let ctx = ViewContext { state, now: time_at(1000), width: 80 };
    view.rows(view.focused_pane, &ctx)[0].cells[0].text.clone()
}

#[test]
fn scale_prompts_for_replica_count() {
    let (state, mut view) = (state(), View::default());
    // The services are db, web and one with control characters in its name.
    assert_eq!(press(&mut view, &state, "js1"), None);
    let name = "web".to_owned();
    let expected = Prompt::Replicas { id: "web-id".into(), name: name.clone(), input: "1".into() };
    assert_eq!(view.prompt, expected);
    let operation = Operation { kind: OperationKind::Scale(12), id: "web-id".into(), name };
    assert_eq!(press(&mut view, &state, "2x\n"), Some(Action::Execute(operation)));
    assert_eq!(press(&mut view, &state, "s5\x1b"), None);
    assert_eq!(view.prompt, Prompt::None);
}

#[test]
fn operations_require_confirmation() {
    let (state, mut view) = (state(), View::default());
    assert_eq!(press(&mut view, &state, "rn"), None);
    assert!(view.status.is_some());
    let action = press(&mut view, &state, "1dy");
    let operation = Operation { kind: OperationKind::Drain, id: "m1-id".into(), name: "m1".into() };
    assert_eq!(action, Some(Action::Execute(operation)));
}

#[test]
fn navigates_from_service_to_logs_and_shell() {
    let (state, mut view) = (state(), View::default());
    press(&mut view, &state, "j\n");
    assert_eq!((view.focused_pane, first_row(&view, &state).as_str()), (Pane::Tasks, "web.1"));
    let open =
        |args: &str| Some(Action::RunSubcommand(args.split(' ').map(str::to_owned).collect()));
    let logs = open("service logs --follow --tail 100 web-1-task-id");
    assert_eq!(press(&mut view, &state, "\n"), logs);
    assert_eq!(press(&mut view, &state, "x"), open("exec -it web-1-task-id sh"));
    // The third task is pending.
    assert_eq!(press(&mut view, &state, "Gx"), None);
    assert!(view.status.as_ref().is_some_and(|status| status.is_error), "{view:?}");
    press(&mut view, &state, "\x1b");
    assert_eq!((view.focused_pane, &view.task_filter.scope), (Pane::Services, &TaskScope::All));
}

#[test]
fn filters_and_sorts_rows() {
    let (state, mut view) = (state(), View::default());
    press(&mut view, &state, "/NoDe");
    assert_eq!(first_row(&view, &state), "web", "error column should match the filter");
    // Keys are filter input here, not commands.
    press(&mut view, &state, "q\x1b");
    assert_eq!(first_row(&view, &state), "db");
    // Move from NAME past REPLICAS and UPDATE to CPU, which sorts descending.
    press(&mut view, &state, ">>>");
    assert_eq!(first_row(&view, &state), "web");
    press(&mut view, &state, "i");
    assert_eq!(
        first_row(&view, &state),
        "x\\u{1b}[2J",
        "service without usage data should sort first"
    );
    press(&mut view, &state, "<<<");
    assert_eq!(first_row(&view, &state), "db");
}
