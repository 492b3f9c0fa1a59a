//! The part of a chain of errors that helps a user.

/// Returns the message of the innermost source, such as "connection refused" instead of "transport
/// error".
pub fn root_cause(mut error: &dyn std::error::Error) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}
