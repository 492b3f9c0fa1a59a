//! What clients are told of the daemon before they build. It decides what they ask for, and what they do themselves.

use swarm_builder::platforms;
use swarm_engine::image::Platform;

use crate::options::HOST_GATEWAY_IP;
use crate::proto::apicaps::ApiCap;
use crate::proto::llb;
use crate::proto::types::{BuildkitVersion, WorkerRecord};

/// The release of BuildKit that clients may take this for.
const VERSION: &str = "v0.25.1+swarmd";
/// Says by which address containers reach the host.
const HOST_LABEL: &str = "org.mobyproject.buildkit.worker.moby.host-gateway-ip";
/// Names the store of snapshots. Only of a daemon that has one do clients ask for several platforms and for archives of images,
/// and have it push.
const SNAPSHOTTER_LABEL: &str = "org.mobyproject.buildkit.worker.snapshotter";
const SNAPSHOTTER: &str = "overlayfs";
/// What may be asked of a build. Clients take none for the oldest set.
const GATEWAY_CAPS: [&str; 10] = [
    "solve.base",
    "return",
    "returnmap",
    "proto.refarray",
    "reference.output",
    "frontend.inputs",
    "frontend.caps",
    "gateway.evaluate",
    "gateway.solve.metadata",
    "gateway.warnings",
];
const LLB_CAPS: [&str; 1] = ["exporter.multiple"];

pub fn version() -> BuildkitVersion {
    BuildkitVersion {
        package: "github.com/moby/buildkit".to_owned(),
        version: VERSION.to_owned(),
        ..BuildkitVersion::default()
    }
}

/// The only worker there is: this node.
pub async fn record() -> WorkerRecord {
    let to_proto = |Platform { os, architecture, variant }| {
        let variant = variant.unwrap_or_default();
        llb::Platform { os, architecture, variant, ..llb::Platform::default() }
    };
    let labels = [(HOST_LABEL, HOST_GATEWAY_IP), (SNAPSHOTTER_LABEL, SNAPSHOTTER)];
    WorkerRecord {
        id: "swarmd".to_owned(),
        labels: labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
        platforms: platforms().await.into_iter().map(to_proto).collect(),
        buildkit_version: Some(version()),
        ..WorkerRecord::default()
    }
}

/// What may be asked of a build, and of a graph of operations.
pub fn capabilities() -> [Vec<ApiCap>; 2] {
    let enabled = |names: &[&str]| {
        let capability =
            |name: &&str| ApiCap { id: (*name).to_owned(), enabled: true, ..ApiCap::default() };
        names.iter().map(capability).collect()
    };
    [enabled(&GATEWAY_CAPS), enabled(&LLB_CAPS)]
}
