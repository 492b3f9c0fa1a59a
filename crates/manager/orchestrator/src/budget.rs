//! Commit size budget. Bulk writers stop when the budget is exhausted and continue in the next
//! commit.

/// Maximum encoded commit size in bytes. Leaves headroom below the store limit for overhead.
const MAX_COMMIT_BYTES: usize = 3 << 20;

/// Remaining capacity of a commit, in bytes.
pub struct CommitBudget {
    remaining: usize,
    has_objects: bool,
}

impl Default for CommitBudget {
    fn default() -> Self {
        Self::new()
    }
}

impl CommitBudget {
    /// Creates the budget for an empty commit.
    pub fn new() -> Self {
        Self { remaining: MAX_COMMIT_BYTES, has_objects: false }
    }

    /// Reserves `size` bytes and returns whether they fit. The first object always fits because it
    /// cannot be split.
    pub fn try_reserve(&mut self, size: usize) -> bool {
        let fits = size <= self.remaining || !self.has_objects;
        self.has_objects = true;
        self.remaining = self.remaining.saturating_sub(size);
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_object_always_fits_budget() {
        let mut budget = CommitBudget::new();
        assert!(budget.try_reserve(MAX_COMMIT_BYTES * 2));
        assert!(!budget.try_reserve(1));
        let mut budget = CommitBudget::new();
        assert!(budget.try_reserve(MAX_COMMIT_BYTES - 1) && budget.try_reserve(1));
        assert!(!budget.try_reserve(1));
    }
}
