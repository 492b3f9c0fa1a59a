//! Limits on the filters and other lists in a request.

use swarm_access::error::ApiError;
use swarm_api::Filters;
use swarm_spec::filter::ObjectFilter;

/// Maximum number of values in a request list.
pub const MAX_VALUES: usize = 4096;

/// Rejects a request with more than `max` entries in the list `field`.
pub fn check_count(field: &str, count: usize, max: usize) -> Result<(), ApiError> {
    if count <= max {
        return Ok(());
    }
    Err(ApiError::Invalid(format!("the request has {count} {field}, at most {max} are allowed")))
}

/// Compiles `filters`. Fails if they have more than [`MAX_VALUES`] values.
pub fn compile(filters: Option<&Filters>) -> Result<ObjectFilter<'_>, ApiError> {
    let Some(filters) = filters else { return Ok(ObjectFilter::default()) };
    let Filters { ids, names, name_prefixes, labels } = filters;
    let count = ids.len() + names.len() + name_prefixes.len() + labels.len();
    check_count("filter values", count, MAX_VALUES)?;
    Ok(ObjectFilter::new(filters))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_values_are_rejected() {
        let filters = Filters { ids: vec![String::new(); MAX_VALUES + 1], ..Filters::default() };
        let error = compile(Some(&filters)).err().unwrap().to_string();
        assert_eq!(error, "the request has 4097 filter values, at most 4096 are allowed");
    }
}
