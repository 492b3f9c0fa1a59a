//! Request counts and latencies for the RPCs that this node receives from all callers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tonic::Code;
use tonic::codegen::http::{HeaderMap, Response};

/// Placeholder for all undefined paths, of which clients could create arbitrarily many.
const UNKNOWN_PATH: &str = "/unknown/unknown";
/// Header that carries the status if the RPC completes before its first response message.
const STATUS_HEADER: &str = "grpc-status";

/// Statistics for the RPCs with the same path and status code.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct RpcStats {
    pub count: u64,
    /// Total time until the response headers were sent.
    pub latency: Duration,
}

/// RPC statistics. Clones share the counters.
#[derive(Clone, Default)]
pub struct RpcMetrics(Arc<Mutex<BTreeMap<(&'static str, i32), RpcStats>>>);

/// Returns the path under which a request is counted.
pub fn normalize_path(path: &str) -> &'static str {
    swarm_rpc::schema::method(path).map_or(UNKNOWN_PATH, |method| method.path)
}

impl RpcMetrics {
    /// Records a response that started after `latency`.
    pub fn record<B>(&self, path: &'static str, response: &Response<B>, latency: Duration) {
        let mut counts = self.0.lock();
        let stats = counts.entry((path, status_code(response.headers()).into())).or_default();
        stats.count += 1;
        stats.latency += latency;
    }

    /// Returns the statistics for each path and status code.
    pub fn snapshot(&self) -> Vec<(&'static str, Code, RpcStats)> {
        let counts = self.0.lock();
        counts.iter().map(|((path, code), stats)| (*path, Code::from(*code), *stats)).collect()
    }
}

fn status_code(headers: &HeaderMap) -> Code {
    headers.get(STATUS_HEADER).map_or(Code::Ok, |code| Code::from_bytes(code.as_bytes()))
}

#[cfg(test)]
mod tests {
    use tonic::Status;
    use tonic::body::Body;

    use super::*;

    #[test]
    fn counts_by_status_and_aggregates_unknown_paths() {
        let (metrics, path) = (RpcMetrics::default(), normalize_path("/swarm.v1.Nodes/GetNode"));
        let second = Duration::from_secs(1);
        let not_found = Status::not_found("no such node").into_http::<Body>();
        metrics.record(path, &not_found, second);
        metrics.record(path, &not_found, second);
        metrics.record(path, &Response::new(()), second);
        for undefined in ["/swarm.v1.Clusters/Nonsense", "/x"] {
            metrics.record(normalize_path(undefined), &not_found, second);
        }
        let two_calls = RpcStats { count: 2, latency: second * 2 };
        let one_call = RpcStats { count: 1, latency: second };
        let expected = [(path, Code::Ok, one_call), (path, Code::NotFound, two_calls)];
        assert_eq!(metrics.snapshot()[..2], expected);
        assert_eq!(metrics.snapshot()[2..], [(UNKNOWN_PATH, Code::NotFound, two_calls)]);
    }
}
