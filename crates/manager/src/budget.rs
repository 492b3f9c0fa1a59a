//! Commit size budget. Bulk writers stop when the budget is exhausted and continue in the next commit.

/// Maximum encoded commit size in bytes. Leaves headroom below the store limit for overhead.
const MAX_BYTES: usize = 3 << 20;

/// Remaining capacity of a commit, in bytes.
pub struct Budget {
    remaining: usize,
    used: bool,
}

impl Budget {
    /// Creates the budget for an empty commit.
    pub fn new() -> Self {
        Self { remaining: MAX_BYTES, used: false }
    }

    /// Reserves `size` bytes and returns whether they fit. The first object always fits because it cannot be split.
    pub fn take(&mut self, size: usize) -> bool {
        let fits = size <= self.remaining || !self.used;
        self.used = true;
        self.remaining = self.remaining.saturating_sub(size);
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_object_always_fits_budget() {
        let mut budget = Budget::new();
        assert!(budget.take(MAX_BYTES * 2));
        assert!(!budget.take(1));
        let mut budget = Budget::new();
        assert!(budget.take(MAX_BYTES - 1) && budget.take(1));
        assert!(!budget.take(1));
    }
}
