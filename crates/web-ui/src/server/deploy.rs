//! Stack deployment. The hosting process provides the implementation, which is shared with `swarmctl stack deploy`.

use std::pin::Pin;

use serde::Deserialize;

/// A stack deployment request.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Deployment {
    pub stack: String,
    /// Contents of the Compose file.
    pub file: String,
    /// Whether to remove the stack's services that are not defined in the file.
    #[serde(default)]
    pub prune: bool,
    /// `deploy` to apply the changes; any other value requests a dry run.
    pub step: String,
}

impl Deployment {
    /// Returns whether this is a dry run.
    pub fn is_dry_run(&self) -> bool {
        self.step != "deploy"
    }
}

/// Future that resolves to a description of the applied or planned changes, or to an error message.
pub type DeployFuture = Pin<Box<dyn Future<Output = Result<String, String>> + Send>>;

/// Deploys stacks.
pub trait Deployer: Send + Sync {
    /// Deploys a stack or performs a dry run.
    fn deploy(&self, deployment: Deployment) -> DeployFuture;
}
