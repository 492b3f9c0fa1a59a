//! The limits of the `History` service.

/// Maximum number of IDs in a [`crate::GetUsageHistoryRequest`].
pub const MAX_SERIES: usize = 64;
