//! Records client operations and checks the history for linearizability.
//!
//! The search is provided by a library (the Wing-Gong algorithm with Lowe's memoization). Each
//! register is checked separately, which is equivalent to checking all of them together.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use todc_utils::linearizability::WGLChecker;
use todc_utils::linearizability::history::{Action, History};
use todc_utils::specifications::Specification;

/// Register value; `None` if the object does not exist. Each value is written at most once.
pub type Value = Option<u64>;

/// An operation with its outcome.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Op {
    /// Read that returned this value.
    Read(Value),
    /// Successful swap from the first value to the second.
    Swapped(Value, Value),
    /// Swap that was rejected because the register did not have this value.
    Rejected(Value),
    /// Swap without a response. It may have been applied, or may still be applied later.
    Unknown(Value, Value),
}

/// Sequential specification of a compare-and-swap register.
struct Register;

impl Specification for Register {
    type State = Value;
    type Operation = Op;

    fn init() -> Value {
        None
    }

    fn apply(op: &Op, state: &Value) -> (bool, Value) {
        match *op {
            Op::Read(value) => (value == *state, *state),
            Op::Swapped(from, to) => (from == *state, to),
            Op::Rejected(from) => (from != *state, *state),
            // A swap that finds a different value has no effect, which also models a lost request.
            Op::Unknown(from, to) => (true, if from == *state { to } else { *state }),
        }
    }
}

/// Handle to an operation in progress.
pub struct PendingOp {
    register: usize,
    op_id: usize,
}

/// Thread-safe history of client operations.
#[derive(Default)]
pub struct Recorder {
    state: Mutex<RecorderState>,
}

#[derive(Default)]
struct RecorderState {
    /// Events per register in chronological order.
    events: BTreeMap<usize, Vec<Event>>,
    /// Outcome of each operation, indexed by operation ID.
    outcomes: Vec<Option<Op>>,
}

/// The start or the end of the operation with this ID.
#[derive(Clone, Copy)]
enum Event {
    Invocation(usize),
    Response(usize),
}

impl Recorder {
    /// Records the invocation of an operation. `fallback` is its outcome if no response is
    /// recorded.
    pub fn begin(&self, register: usize, fallback: Option<Op>) -> PendingOp {
        let mut state = self.state.lock();
        let op_id = state.outcomes.len();
        state.outcomes.push(fallback);
        state.events.entry(register).or_default().push(Event::Invocation(op_id));
        PendingOp { register, op_id }
    }

    /// Records the outcome of an operation.
    pub fn end(&self, pending: PendingOp, outcome: Op) {
        let mut state = self.state.lock();
        state.outcomes[pending.op_id] = Some(outcome);

        // An operation without a response may take effect at any time until the end of the run.
        if !matches!(outcome, Op::Unknown(..)) {
            state.events.entry(pending.register).or_default().push(Event::Response(pending.op_id));
        }
    }

    /// Discards an operation that had no effect and returned no result.
    pub fn discard(&self, pending: PendingOp) {
        let mut state = self.state.lock();
        state.outcomes[pending.op_id] = None;
    }

    /// Returns the number of operations with a known and with an unknown outcome.
    pub fn counts(&self) -> (usize, usize) {
        let state = self.state.lock();
        let unknown =
            state.outcomes.iter().filter(|op| matches!(op, None | Some(Op::Unknown(..)))).count();
        (state.outcomes.len() - unknown, unknown)
    }

    /// Checks linearizability. Fails with the history of the first register that violates it.
    pub fn check(&self) -> Result<(), String> {
        let state = self.state.lock();
        for (register, events) in &state.events {
            let actions = to_actions(events, &state.outcomes);
            if actions.is_empty() {
                continue;
            }

            let history = format!("{actions:?}");
            if !WGLChecker::<Register>::is_linearizable(History::from_actions(actions)) {
                return Err(format!(
                    "linearizability: history of register {register} is not linearizable: {history}"
                ));
            }
        }
        Ok(())
    }
}

/// Converts events to the checker's format. Operations without a response complete at the end of
/// the history.
fn to_actions(events: &[Event], outcomes: &[Option<Op>]) -> Vec<(usize, Action<Op>)> {
    let mut actions = Vec::new();
    let mut unanswered = Vec::new();

    for event in events {
        let (Event::Invocation(op_id) | Event::Response(op_id)) = *event;
        // Skip discarded operations, and reads that never completed.
        let Some(op) = outcomes[op_id] else { continue };

        match event {
            Event::Invocation(_) => {
                actions.push((op_id, Action::Call(op)));
                unanswered.push((op_id, op));
            }
            Event::Response(_) => {
                actions.push((op_id, Action::Response(op)));
                unanswered.retain(|(other, _)| *other != op_id);
            }
        }
    }

    actions.extend(unanswered.into_iter().map(|(op_id, op)| (op_id, Action::Response(op))));
    actions
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(ops: &[Op]) -> Recorder {
        let recorder = Recorder::default();
        for op in ops {
            let pending = recorder.begin(0, None);
            recorder.end(pending, *op);
        }
        recorder
    }

    #[test]
    fn accepts_sequential_history() {
        let ops = [
            Op::Read(None),
            Op::Swapped(None, Some(1)),
            Op::Rejected(None),
            Op::Read(Some(1)),
            Op::Swapped(Some(1), None),
        ];
        assert!(history(&ops).check().is_ok());
    }

    #[test]
    fn detects_stale_read() {
        let ops = [Op::Swapped(None, Some(1)), Op::Swapped(Some(1), Some(2)), Op::Read(Some(1))];
        assert!(history(&ops).check().is_err());
    }

    #[test]
    fn detects_lost_write() {
        assert!(history(&[Op::Swapped(None, Some(1)), Op::Read(None)]).check().is_err());
    }

    #[test]
    fn detects_stale_rejection() {
        assert!(history(&[Op::Swapped(None, Some(1)), Op::Rejected(Some(1))]).check().is_err());
    }

    #[test]
    fn unacknowledged_write_applies_at_most_once() {
        let unknown = Op::Unknown(None, Some(1));
        assert!(history(&[unknown, Op::Read(None)]).check().is_ok());
        assert!(history(&[unknown, Op::Read(None), Op::Read(Some(1))]).check().is_ok());
        let twice = [unknown, Op::Swapped(Some(1), None), Op::Read(None), Op::Read(Some(1))];
        assert!(history(&twice).check().is_err());
    }

    #[test]
    fn detects_read_of_future_write() {
        assert!(history(&[Op::Read(Some(1)), Op::Swapped(None, Some(1))]).check().is_err());
    }
}
