//! Counts the calls that this node was asked, by whoever it was, and how long the answers took.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::Mutex;
use tonic::Code;
use tonic::codegen::http::{HeaderMap, Response};

/// The paths of all calls that there are. Others are not counted one by one: anybody may invent them.
static PATHS: LazyLock<BTreeSet<String>> =
    LazyLock::new(|| swarm_api::rpc::all().into_iter().map(|call| call.path).collect());
/// Stands for all paths that lead nowhere.
const UNKNOWN_PATH: &str = "/unknown/unknown";
/// Where an answer says how the call ended, if that is known before its first message.
const STATUS_HEADER: &str = "grpc-status";

/// The calls of one kind that ended alike.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct RpcStats {
    pub count: u64,
    /// Until their answers began, all together.
    pub latency: Duration,
}

/// The numbers. Clones share them.
#[derive(Clone, Default)]
pub struct RpcMetrics(Arc<Mutex<BTreeMap<(&'static str, i32), RpcStats>>>);

/// The path of a call as it is counted.
pub fn normalize_path(path: &str) -> &'static str {
    PATHS.get(path).map_or(UNKNOWN_PATH, String::as_str)
}

impl RpcMetrics {
    /// Notes an answer that began after this time.
    pub fn record<B>(&self, path: &'static str, response: &Response<B>, latency: Duration) {
        let mut counts = self.0.lock();
        let stats = counts.entry((path, code(response.headers()).into())).or_default();
        stats.count += 1;
        stats.latency += latency;
    }

    /// All calls with their paths and how they ended.
    pub fn snapshot(&self) -> Vec<(&'static str, Code, RpcStats)> {
        let counts = self.0.lock();
        counts.iter().map(|((path, code), stats)| (*path, Code::from(*code), *stats)).collect()
    }
}

fn code(headers: &HeaderMap) -> Code {
    headers.get(STATUS_HEADER).map_or(Code::Ok, |code| Code::from_bytes(code.as_bytes()))
}

#[cfg(test)]
mod tests {
    use tonic::Status;
    use tonic::body::Body;

    use super::*;

    #[test]
    fn counts_by_status_and_aggregates_unknown_paths() {
        let (metrics, path) = (RpcMetrics::default(), normalize_path("/swarm.v1.Control/GetNode"));
        let second = Duration::from_secs(1);
        let not_found = Status::not_found("no such node").into_http::<Body>();
        metrics.record(path, &not_found, second);
        metrics.record(path, &not_found, second);
        metrics.record(path, &Response::new(()), second);
        for undefined in ["/swarm.v1.Control/Nonsense", "/x"] {
            metrics.record(normalize_path(undefined), &not_found, second);
        }
        let both = RpcStats { count: 2, latency: second * 2 };
        let one = RpcStats { count: 1, latency: second };
        let expected = [(path, Code::Ok, one), (path, Code::NotFound, both)];
        assert_eq!(metrics.snapshot()[..2], expected);
        assert_eq!(metrics.snapshot()[2..], [(UNKNOWN_PATH, Code::NotFound, both)]);
    }
}
