//! The `History` gRPC service, which responds from this manager's store.

use swarm_api::time::to_std;
use swarm_rpc::history::MAX_SERIES;
use swarm_rpc::{
    GetUsageHistoryRequest, GetUsageHistoryResponse, ListEventsRequest, ListEventsResponse,
    ListFailuresRequest, ListFailuresResponse, history_server,
};
use tonic::{Request, Response, Status};

use crate::store::{HistoryError, HistoryStore};
use crate::{events, usage};

pub(crate) struct HistoryService(pub HistoryStore);

impl history_server::History for HistoryService {
    async fn list_events(
        &self,
        request: Request<ListEventsRequest>,
    ) -> Result<Response<ListEventsResponse>, Status> {
        let request = request.into_inner();
        Ok(Response::new(self.0.read(move |reader| events::list(reader, &request)).await?))
    }

    async fn list_failures(
        &self,
        request: Request<ListFailuresRequest>,
    ) -> Result<Response<ListFailuresResponse>, Status> {
        let request = request.into_inner();
        Ok(Response::new(self.0.read(move |reader| events::list_failures(reader, &request)).await?))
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
        Ok(Response::new(self.0.read(move |reader| usage::query(reader, ids, window)).await?))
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
