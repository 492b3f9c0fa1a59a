//! Limits the size of one commit. Code that writes many objects stops when the budget is spent, and goes on in the next
//! commit.

/// Encoded bytes of one commit; below the store's limit, with room for what it adds.
const MAX_BYTES: usize = 3 << 20;

/// The size that is left in a commit.
pub struct Budget {
    remaining: usize,
    used: bool,
}

impl Budget {
    /// The budget of an empty commit.
    pub fn new() -> Self {
        Self { remaining: MAX_BYTES, used: false }
    }

    /// Takes `size` bytes; false if they do not fit. The first object always fits, as it cannot be divided.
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
