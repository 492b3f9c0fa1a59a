//! Names of container runtimes. A spec only names a runtime. Each node's configuration decides
//! which executable has that name.

use crate::container::gpu::NVIDIA_RUNTIME;
use crate::{Node, TaskSpec};

/// Name of the built-in runtime. It is that of Docker's default, which clients expect.
pub const BUILT_IN: &str = "runc";
/// Maximum number of runtimes that are stored for a node.
pub const MAX_NODE_RUNTIMES: usize = 32;
const MAX_NAME_LEN: usize = 64;

/// Error returned for a name that no runtime can have, such as a path.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid runtime name {0:?}: expected up to 64 letters, digits, '.', '-' and '_'")]
pub struct InvalidName(String);

/// Checks the syntax of a name. The empty name selects the node's default runtime.
pub fn check_name(name: &str) -> Result<(), InvalidName> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    if name.len() > MAX_NAME_LEN || !name.bytes().all(is_allowed) {
        return Err(InvalidName(name.to_owned()));
    }
    Ok(())
}

/// Resolves the aliases that Docker's clients use. NVIDIA's name requests GPUs, not a runtime.
pub fn canonical(name: &str) -> &str {
    match name {
        "io.containerd.runc.v2" | "swarmd-shim" => BUILT_IN,
        NVIDIA_RUNTIME => "",
        name => name,
    }
}

/// Returns whether `name` selects a runtime that a node's configuration must register.
pub fn is_external(name: &str) -> bool {
    !["", BUILT_IN].contains(&canonical(name))
}

impl TaskSpec {
    /// Returns the runtime that a node must have registered to run the task, if there is one.
    pub fn external_runtime(&self) -> Option<&str> {
        let name = self.container.as_ref()?.runtime.as_str();
        is_external(name).then_some(name)
    }
}

impl Node {
    /// Returns whether the node has registered the runtime `name`.
    pub fn has_runtime(&self, name: &str) -> bool {
        let engine = self.description.as_ref().and_then(|description| description.engine.as_ref());
        engine.is_some_and(|engine| engine.runtimes.iter().any(|runtime| runtime == name))
    }
}
