//! The value of one variable of a stack, as `swarmctl` and the web UI show it.

use crate::generated::RevealStackVariablesResponse;

impl RevealStackVariablesResponse {
    /// Returns the stored value of the variable `name`, or else its value in the latest revision.
    pub fn value(&self, name: &str) -> Option<&str> {
        let stored = self.variables.as_ref().and_then(|stored| stored.values.get(name));
        stored.or_else(|| self.inputs.as_ref()?.variables.get(name)).map(String::as_str)
    }
}
