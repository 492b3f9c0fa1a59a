//! Limits the time and memory of template executions. Work is charged in bytes before it is done.

use std::cell::Cell;

use zeroize::Zeroizing;

use super::error::Cause;
use super::value::Value;

/// Cost of one node, operand or loop iteration, in bytes.
const STEP_COST: usize = 16;

/// The number of bytes that executions may read, compare and print.
#[derive(Debug)]
pub struct Budget {
    limit: usize,
    extension: Cell<usize>,
    spent: Cell<usize>,
}

impl Budget {
    /// Creates a budget of `limit` bytes.
    pub fn new(limit: usize) -> Self {
        Self { limit, extension: Cell::new(0), spent: Cell::new(0) }
    }

    /// Adds `bytes` to the amount spent. Fails if the budget is exceeded.
    pub fn charge(&self, bytes: usize) -> Result<(), Cause> {
        self.spent.set(self.spent.get().saturating_add(bytes));
        if self.spent() > self.limit {
            return Err(Cause::OverBudget(self.limit));
        }
        Ok(())
    }

    pub(super) fn charge_step(&self) -> Result<(), Cause> {
        self.charge(STEP_COST)
    }

    /// Allows `bytes` in addition to the limit.
    pub(super) fn extend(&self, bytes: usize) {
        self.extension.set(self.extension.get().saturating_add(bytes));
    }

    /// Returns the amount that counts against the limit.
    pub(super) fn spent(&self) -> usize {
        self.spent.get().saturating_sub(self.extension.get())
    }
}

/// A string that charges its growth to a budget.
pub(super) struct Output<'b> {
    pub budget: &'b Budget,
    text: Zeroizing<String>,
}

impl<'b> Output<'b> {
    pub fn new(budget: &'b Budget) -> Self {
        Self { budget, text: Zeroizing::default() }
    }

    pub fn push(&mut self, text: &str) -> Result<(), Cause> {
        self.budget.charge(text.len())?;
        self.text.push_str(text);
        Ok(())
    }

    pub fn repeat(&mut self, fill: char, count: usize) -> Result<(), Cause> {
        self.budget.charge(count)?;
        self.text.extend(std::iter::repeat_n(fill, count));
        Ok(())
    }

    pub fn into_string(mut self) -> String {
        std::mem::take(&mut *self.text)
    }

    pub fn into_value(self) -> Value {
        self.into_string().into()
    }
}
