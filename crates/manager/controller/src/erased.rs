//! Removes the type of a controller, so that the driver is compiled only once.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use swarm_raft_store::{Change, View};

use crate::changes::{Signal, Tasks};
use crate::controller::{Controller, JobError, Jobs, Next};

/// A [`Controller`], with a field for each of its items.
pub(crate) struct ErasedController {
    pub name: &'static str,
    pub concurrency: usize,
    pub tasks: Tasks,
    pub timeout: Duration,
    pub min_retry_delay: Duration,
    pub max_retry_delay: Duration,
    pub finish_on_stop: bool,
    pub is_relevant: fn(&Change) -> bool,
    pub signal: Signal,
    pub inputs: Box<dyn Fn(&View) -> ErasedJobs + Send>,
}

type ErasedJobs = Jobs<Arc<dyn ErasedJob>>;

impl ErasedController {
    pub fn new<C: Controller>(controller: C) -> Self {
        let controller = Arc::new(controller);
        Self {
            name: C::NAME,
            concurrency: C::CONCURRENCY,
            tasks: C::TASKS,
            timeout: C::TIMEOUT,
            min_retry_delay: C::MIN_RETRY_DELAY,
            max_retry_delay: C::MAX_RETRY_DELAY,
            finish_on_stop: C::FINISH_ON_STOP,
            is_relevant: C::is_relevant,
            signal: controller.signal(),
            inputs: Box::new(move |view| list_jobs(&controller, view)),
        }
    }
}

fn list_jobs<C: Controller>(controller: &Arc<C>, view: &View) -> ErasedJobs {
    let jobs = controller.inputs(view);

    let mut erased = ErasedJobs { is_single: jobs.is_single, ..Jobs::none() };
    for (key, input) in jobs.inputs {
        erased.inputs.insert(key, Arc::new(TypedJob { controller: controller.clone(), input }));
    }
    erased
}

/// A controller together with the input of one job.
pub(crate) trait ErasedJob: Any + Send + Sync {
    fn has_same_input(&self, other: &dyn ErasedJob) -> bool;
    fn first_delay(&self, key: &str) -> Duration;
    /// Calls the controller only once the future is polled.
    fn run(self: Arc<Self>, key: String) -> BoxFuture<'static, Result<Next, JobError>>;
}

struct TypedJob<C: Controller> {
    controller: Arc<C>,
    input: C::Input,
}

impl<C: Controller> ErasedJob for TypedJob<C> {
    fn has_same_input(&self, other: &dyn ErasedJob) -> bool {
        let other: &dyn Any = other;
        other.downcast_ref::<Self>().is_some_and(|other| other.input == self.input)
    }

    fn first_delay(&self, key: &str) -> Duration {
        self.controller.first_delay(key)
    }

    fn run(self: Arc<Self>, key: String) -> BoxFuture<'static, Result<Next, JobError>> {
        Box::pin(async move { self.controller.run(&key, self.input.clone()).await })
    }
}
