//! The text with which clients name the parts of a stack.

use std::fmt::{self, Display, Formatter};

use crate::StackPart;
use crate::stack_part::Type;

/// Formats as `volume shop_data`.
impl Display for StackPart {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let noun = match self.r#type() {
            Type::Service => "service",
            Type::Network => "network",
            Type::Volume => "volume",
            Type::HostPath => "host path",
            Type::Secret => "secret",
            Type::Config => "config",
            Type::Variable => "variable",
            Type::History => return f.write_str("history"),
        };
        write!(f, "{noun} {}", self.name)
    }
}
