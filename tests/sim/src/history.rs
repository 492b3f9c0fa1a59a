//! What clients did and were told, and whether some single order of it all explains every answer.
//!
//! The search is a library's (Wing and Gong's, with Lowe's memory of dead ends). Registers are
//! checked one by one, which is as good as all at once.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use todc_utils::linearizability::WGLChecker;
use todc_utils::linearizability::history::{Action, History};
use todc_utils::specifications::Specification;

/// A value of a register; each is written at most once. `None`: there is no such object.
pub type Value = Option<u64>;

/// An operation with its outcome.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Op {
    /// Was told this value.
    Read(Value),
    /// Replaced the first by the second.
    Swapped(Value, Value),
    /// Was refused, because the value was not this one.
    Rejected(Value),
    /// Was told nothing: may have replaced the first by the second, or may yet.
    Unknown(Value, Value),
}

/// A register.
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
            // What finds another value changes nothing; so does what never came.
            Op::Unknown(from, to) => (true, if from == *state { to } else { *state }),
        }
    }
}

/// An operation that began and has not ended.
pub struct PendingOp {
    register: usize,
    number: usize,
}

#[derive(Default)]
pub struct Recorder {
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    /// Beginnings and ends in the order in which they happened, by register.
    events: BTreeMap<usize, Vec<(usize, bool)>>,
    outcomes: Vec<Option<Op>>,
}

impl Recorder {
    /// A client begins an operation, which is this if it is never told the outcome.
    pub fn begin(&self, register: usize, fallback: Option<Op>) -> PendingOp {
        let mut inner = self.inner.lock();
        let number = inner.outcomes.len();
        inner.outcomes.push(fallback);
        inner.events.entry(register).or_default().push((number, true));
        PendingOp { register, number }
    }

    /// It was told the outcome.
    pub fn end(&self, pending: PendingOp, outcome: Op) {
        let mut inner = self.inner.lock();
        inner.outcomes[pending.number] = Some(outcome);
        // One without an answer may take effect at any time up to the end of the run.
        if !matches!(outcome, Op::Unknown(..)) {
            inner.events.entry(pending.register).or_default().push((pending.number, false));
        }
    }

    /// It certainly changed nothing, and told nothing.
    pub fn discard(&self, pending: PendingOp) {
        let mut inner = self.inner.lock();
        inner.outcomes[pending.number] = None;
    }

    /// How many operations were answered, and how many were not.
    pub fn counts(&self) -> (usize, usize) {
        let inner = self.inner.lock();
        let unknown =
            inner.outcomes.iter().filter(|op| matches!(op, None | Some(Op::Unknown(..)))).count();
        (inner.outcomes.len() - unknown, unknown)
    }

    /// Whether the answers make sense; which register's do not.
    pub fn check(&self) -> Result<(), String> {
        let inner = self.inner.lock();
        for (register, events) in &inner.events {
            let actions = actions(events, &inner.outcomes);
            if actions.is_empty() {
                continue;
            }
            let history = format!("{actions:?}");
            if !WGLChecker::<Register>::is_linearizable(History::from_actions(actions)) {
                return Err(format!(
                    "linearizability: no order explains what clients were told of register \
                     {register}: {history}"
                ));
            }
        }
        Ok(())
    }
}

fn actions(events: &[(usize, bool)], outcomes: &[Option<Op>]) -> Vec<(usize, Action<Op>)> {
    let mut actions = Vec::new();
    let mut open = Vec::new();
    for (number, is_call) in events {
        // A read that was cut off says nothing.
        let Some(op) = outcomes[*number] else { continue };
        if *is_call {
            actions.push((*number, Action::Call(op)));
            open.push((*number, op));
        } else {
            actions.push((*number, Action::Response(op)));
            open.retain(|(other, _)| other != number);
        }
    }
    actions.extend(open.into_iter().map(|(number, op)| (number, Action::Response(op))));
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
