//! Reads the usage history of any number of nodes and services.

use std::time::Duration;

use swarm_api::time::to_proto;
use swarm_rpc::history::MAX_SERIES;
use swarm_rpc::{GetUsageHistoryRequest, GetUsageHistoryResponse};

use crate::{CallError, Client};

impl Client {
    /// Returns one series for each of `ids` with the samples of the last `window`. Without IDs, all
    /// fields of the response are unset.
    pub async fn usage_history(
        &self,
        ids: &[String],
        window: Duration,
    ) -> Result<GetUsageHistoryResponse, CallError> {
        let mut history = GetUsageHistoryResponse::default();
        for ids in ids.chunks(MAX_SERIES) {
            let request =
                GetUsageHistoryRequest { window: Some(to_proto(window)), ids: ids.to_vec() };
            let response = match self.history().get_usage_history(request).await {
                Ok(response) => response.into_inner(),
                Err(status) => return Err(self.classify_error(status).await),
            };

            history.series.extend(response.series);
            history.complete_since = response.complete_since;
            history.now = response.now;
        }
        Ok(history)
    }
}
