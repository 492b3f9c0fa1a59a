//! The `Problems` gRPC service.

use swarm_access::authorize::calling_client;
use swarm_access::error::ApiError;
use swarm_access::managers::Managers;
use swarm_api::ClientRole;
use swarm_control::problem_scope::ProblemScope;
use swarm_control::redact;
use swarm_problem::list::{abbreviate, root_causes, withhold_admin_details};
use swarm_problem::{CHECK_FAILED, Depth};
use swarm_rpc::{ListProblemsRequest, ListProblemsResponse, problems_server};
use tonic::{Request, Response, Status};

use super::ProblemList;

/// Maximum number of problems with the same code in a response.
const MAX_PER_CODE: usize = 50;
/// Maximum number of problems of nodes in a response. Nodes can invent any number of codes.
const MAX_NODE_PROBLEMS: usize = 500;

pub(crate) struct ProblemService {
    pub list: ProblemList,
    pub managers: Managers,
}

impl problems_server::Problems for ProblemService {
    async fn list_problems(
        &self,
        request: Request<ListProblemsRequest>,
    ) -> Result<Response<ListProblemsResponse>, Status> {
        self.managers.read_barrier().await.map_err(ApiError::from)?;
        let client = calling_client(&self.list.store.view(), &request)?;

        let depth = if request.get_ref().probe { Depth::ChecksAndProbes } else { Depth::Checks };
        let mut all = self.list.with_consequences(depth).await.ok_or_else(ApiError::no_leader)?;

        // Select first, so that a cause outside the scope does not hide a problem within it.
        let mut services = Vec::new();
        let reference = &request.get_ref().reference;
        if !reference.is_empty() {
            let view = self.list.store.view();
            let scope = ProblemScope::resolve(&view, reference, self.list.clock.now())?;
            // A check that has failed may have missed a problem of the scope.
            all.retain(|problem| scope.contains(problem) || problem.code == CHECK_FAILED.code);
            services = scope.service_names();
        }

        let mut all = root_causes(all);
        if let Some(client) = client.filter(|client| client.role() != ClientRole::Admin) {
            withhold_admin_details(&mut all);
            all.iter_mut().for_each(|problem| redact::problem(problem, &client));
        }

        // The limits are separate, so that nodes cannot displace the problems of the cluster.
        let (of_cluster, of_nodes): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|problem| problem.node_id.is_empty());
        let omitted_node_problems = of_nodes.len().saturating_sub(MAX_NODE_PROBLEMS) as u64;
        let mut problems = abbreviate(of_cluster, MAX_PER_CODE);
        problems.extend(of_nodes.into_iter().take(MAX_NODE_PROBLEMS));
        Ok(Response::new(ListProblemsResponse { problems, omitted_node_problems, services }))
    }
}
