//! Conventions that the clients share for the installation of a template.

/// Name of the Compose file of an installed template.
pub const COMPOSE_FILE: &str = "compose.yaml";

/// Returns the stack name for a template's ID, which may have dots.
pub fn default_stack_name(id: &str) -> String {
    id.replace('.', "-")
}
