//! The `History` gRPC service, which responds from this manager's store.

use swarm_access::authorize::calling_client;
use swarm_api::id::Id;
use swarm_api::time::to_std;
use swarm_api::{ApiClient, Service};
use swarm_raft_store::{Store, View};
use swarm_rpc::history::MAX_SERIES;
use swarm_rpc::{
    GetUsageHistoryRequest, GetUsageHistoryResponse, ListEventsRequest, ListEventsResponse,
    ListFailuresRequest, ListFailuresResponse, TaskFailure, history_server,
};
use tonic::{Request, Response, Status};

use crate::store::{HistoryError, HistoryStore};
use crate::{events, usage};

pub(crate) struct HistoryService {
    pub history: HistoryStore,
    pub cluster: Store,
}

/// Removes the log lines that `client` may not read. The stack of a removed service is unknown, so
/// operators get none of its lines.
fn withhold_log_lines(view: &View, client: &ApiClient, failures: &mut [TaskFailure]) {
    for failure in failures {
        let service = view.get::<Service>(Id::new(&failure.service_id));
        let annotations = service.and_then(|service| service.spec.as_ref()?.annotations.as_ref());
        if !client.may_read_logs(annotations) {
            failure.log_lines.clear();
        }
    }
}

impl history_server::History for HistoryService {
    async fn list_events(
        &self,
        request: Request<ListEventsRequest>,
    ) -> Result<Response<ListEventsResponse>, Status> {
        let request = request.into_inner();
        Ok(Response::new(self.history.read(move |reader| events::list(reader, &request)).await?))
    }

    async fn list_failures(
        &self,
        request: Request<ListFailuresRequest>,
    ) -> Result<Response<ListFailuresResponse>, Status> {
        let client = calling_client(&self.cluster.view(), &request)?;
        let request = request.into_inner();
        let mut response =
            self.history.read(move |reader| events::list_failures(reader, &request)).await?;

        if let Some(client) = client {
            withhold_log_lines(&self.cluster.view(), &client, &mut response.failures);
        }
        Ok(Response::new(response))
    }

    async fn get_usage_history(
        &self,
        request: Request<GetUsageHistoryRequest>,
    ) -> Result<Response<GetUsageHistoryResponse>, Status> {
        let GetUsageHistoryRequest { window, ids } = request.into_inner();
        if ids.len() > MAX_SERIES {
            let message = format!("too many IDs ({}): the maximum is {MAX_SERIES}", ids.len());
            return Err(Status::invalid_argument(message));
        }

        let window = window.as_ref().map(to_std).unwrap_or_default();
        Ok(Response::new(self.history.read(move |reader| usage::query(reader, ids, window)).await?))
    }
}

impl From<HistoryError> for Status {
    fn from(error: HistoryError) -> Self {
        match error {
            HistoryError::Closed => Self::unavailable(error.to_string()),
            HistoryError::Damaged(_) | HistoryError::Io(_) => Self::internal(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::time::UnixTime;
    use swarm_api::{Annotations, ClientRole, ServiceSpec, stack};

    use super::*;

    #[tokio::test]
    async fn operator_gets_only_the_log_lines_of_its_stacks() {
        let labels = [(stack::NAMESPACE_LABEL.to_owned(), "shop".to_owned())].into();
        let annotations = Some(Annotations { name: "shop_web".into(), labels });
        let spec = Some(ServiceSpec { annotations, ..ServiceSpec::default() });
        let service = Service { id: "s1".into(), spec, ..Service::default() };
        let store = Store::standalone();
        store.transact(UnixTime::EPOCH, |tx| tx.create(service.clone())).await.unwrap();

        for (role, stack, expected) in [
            (ClientRole::Operator, "shop", [1, 0]),
            (ClientRole::Operator, "blog", [0, 0]),
            (ClientRole::Viewer, "", [1, 1]),
        ] {
            let client =
                ApiClient { role: role.into(), stacks: vec![stack.into()], ..ApiClient::default() };
            let mut failures = ["s1", "removed"].map(|id| TaskFailure {
                service_id: id.into(),
                log_lines: vec!["line".into()],
                ..TaskFailure::default()
            });
            withhold_log_lines(&store.view(), &client, &mut failures);
            assert_eq!(failures.map(|failure| failure.log_lines.len()), expected, "{stack}");
        }
    }
}
