//! Limits on the size of reports, so that a fault that affects many nodes is described once.

/// Maximum number of nodes that are reported individually for one problem.
pub(super) const MAX_LISTED: usize = 3;

/// Returns the first names, followed by the number of the others.
pub(super) fn abbreviate(mut names: Vec<&str>) -> String {
    names.sort_unstable();
    match names.split_at_checked(MAX_LISTED) {
        Some((listed, others)) if !others.is_empty() => {
            format!("{} and {} more", listed.join(", "), others.len())
        }
        _ => names.join(", "),
    }
}
