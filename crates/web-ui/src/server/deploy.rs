//! Deploying stacks. Whoever serves the pages does it, with the code that `swarmctl stack deploy` has.

use std::pin::Pin;

use serde::Deserialize;

/// What a user wants to deploy.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Deployment {
    pub stack: String,
    /// The text of a compose file.
    pub file: String,
    /// Whether services of the stack go that the file does not have.
    #[serde(default)]
    pub prune: bool,
    /// `deploy`, or something else to show what would happen.
    pub step: String,
}

impl Deployment {
    /// Whether it is only tried.
    pub fn is_dry_run(&self) -> bool {
        self.step != "deploy"
    }
}

/// What was done or would be done, or why not, in words.
pub type DeployFuture = Pin<Box<dyn Future<Output = Result<String, String>> + Send>>;

/// Deploys stacks.
pub trait Deploy: Send + Sync {
    /// Does it, or shows what it would do.
    fn deploy(&self, deployment: Deployment) -> DeployFuture;
}
