//! The interface through which a sync reads a repository, so that a simulation can replace it.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use swarm_client::build::ContextSource;
use swarm_stack_source::{ConvertedStack, LoadOptions, Repository, SourceError, StackHelper};

/// The stack of one commit, and the build contexts of its services.
pub type LoadedCommit = (ConvertedStack, Box<dyn ContextSource>);

/// Access to Git repositories.
pub trait StackSource: Send + Sync + 'static {
    /// Returns the commit to which the repository's ref points.
    fn resolve<'a>(
        &'a self,
        repository: &'a Repository,
    ) -> BoxFuture<'a, Result<String, SourceError>>;

    /// Fetches `commit` and converts its Compose files.
    fn load<'a>(
        &'a self,
        repository: &'a Repository,
        commit: &'a str,
        options: &'a LoadOptions,
    ) -> BoxFuture<'a, Result<LoadedCommit, SourceError>>;

    /// Deletes the files that were kept for all other stacks.
    fn retain(&self, stacks: BTreeSet<String>) -> BoxFuture<'_, ()>;
}

impl StackSource for StackHelper {
    fn resolve<'a>(
        &'a self,
        repository: &'a Repository,
    ) -> BoxFuture<'a, Result<String, SourceError>> {
        Box::pin(StackHelper::resolve(self, repository))
    }

    fn load<'a>(
        &'a self,
        repository: &'a Repository,
        commit: &'a str,
        options: &'a LoadOptions,
    ) -> BoxFuture<'a, Result<LoadedCommit, SourceError>> {
        Box::pin(async move {
            let (stack, checkout) = StackHelper::load(self, repository, commit, options).await?;
            Ok((stack, Box::new(checkout) as Box<dyn ContextSource>))
        })
    }

    fn retain(&self, stacks: BTreeSet<String>) -> BoxFuture<'_, ()> {
        Box::pin(self.retain_checkouts(stacks))
    }
}
