//! A Git repository with a linear history. Each commit declares one service, whose image has the
//! commit's ID as its tag. The IDs are consecutive numbers, so they sort by age.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use swarm_api::stack::NAMESPACE_LABEL;
use swarm_client::build::LocalContexts;
use swarm_gitops::{LoadedCommit, StackSource};
use swarm_rpc::prelude::*;
use swarm_stack_source::{ConvertedStack, ErrorKind, LoadOptions, Repository, SourceError};

use super::{ExternalClient, ExternalSystems, MessageLost};
use crate::operator;

impl ExternalSystems {
    /// Returns the ID of the latest commit.
    pub fn head(&self) -> String {
        format!("{:040x}", self.commit_count)
    }
}

impl StackSource for ExternalClient {
    fn resolve<'a>(&'a self, _: &'a Repository) -> BoxFuture<'a, Result<String, SourceError>> {
        Box::pin(async move {
            let head = self.0.external.lock().head();
            self.0.transmit().await.map_err(unavailable)?;
            Ok(head)
        })
    }

    fn load<'a>(
        &'a self,
        _: &'a Repository,
        commit: &'a str,
        options: &'a LoadOptions,
    ) -> BoxFuture<'a, Result<LoadedCommit, SourceError>> {
        Box::pin(async move {
            self.0.transmit().await.map_err(unavailable)?;

            let spec = stack_spec(&options.stack, commit);
            let stack = ConvertedStack { spec, ..ConvertedStack::default() };
            let loaded: LoadedCommit = (stack, Box::new(LocalContexts));
            Ok(loaded)
        })
    }

    /// The simulation keeps no files.
    fn retain(&self, _: BTreeSet<String>) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
}

fn unavailable(error: MessageLost) -> SourceError {
    SourceError::new(ErrorKind::Unavailable, error.to_string())
}

fn stack_spec(stack: &str, commit: &str) -> StackSpec {
    let mut spec = operator::service_spec(&format!("{stack}_app"), 1, 0);
    swarm_api::service::auto_update::set_image(&mut spec, &format!("app:{commit}"), Vec::new());
    let labels = &mut spec.annotations.get_or_insert_default().labels;
    labels.insert(NAMESPACE_LABEL.to_owned(), stack.to_owned());

    let service = ServiceDeclaration { spec: Some(spec), ..Default::default() };
    StackSpec { name: stack.to_owned(), services: vec![service], ..Default::default() }
}
