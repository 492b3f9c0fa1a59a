//! Worker information and capabilities. Clients use them to decide which operations to request and
//! which to perform locally.

use swarm_image::Platform;

use crate::supported_platforms;

use crate::buildkit::options::HOST_GATEWAY_IP;
use crate::buildkit::proto::apicaps::ApiCap;
use crate::buildkit::proto::llb;
use crate::buildkit::proto::types::{BuildkitVersion, WorkerRecord};

/// BuildKit version reported to clients.
const VERSION: &str = "v0.25.1+swarmd";
/// Label with the address at which containers reach the host.
const HOST_GATEWAY_LABEL: &str = "org.mobyproject.buildkit.worker.moby.host-gateway-ip";
/// Label with the snapshotter name. Clients request multi-platform builds, archive exports and
/// registry pushes only if it is set.
const SNAPSHOTTER_LABEL: &str = "org.mobyproject.buildkit.worker.snapshotter";
const SNAPSHOTTER: &str = "overlayfs";
/// Gateway API capabilities. Clients interpret an empty list as the oldest capability set.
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
/// All but the first two are those of the graph in which buildx looks for the policy file of a
/// remote context. Without them, buildx fails before it sends that graph.
const LLB_CAPS: [&str; 16] = [
    "exporter.multiple",
    "gc.freespacefilter",
    "constraints",
    "platform",
    "meta.description",
    "file.base",
    "source.http",
    "source.git",
    "source.git.checksum",
    "source.git.fullurl",
    "source.git.httpauth",
    "source.git.keepgitdir",
    "source.git.knownsshhosts",
    "source.git.mountsshsock",
    "source.git.skipsubmodules",
    "source.git.subdir",
];

pub fn version() -> BuildkitVersion {
    BuildkitVersion {
        package: "github.com/moby/buildkit".to_owned(),
        version: VERSION.to_owned(),
        ..BuildkitVersion::default()
    }
}

/// Returns the record of the only worker, which is this node.
pub async fn worker_record() -> WorkerRecord {
    let labels = [(HOST_GATEWAY_LABEL, HOST_GATEWAY_IP), (SNAPSHOTTER_LABEL, SNAPSHOTTER)];
    WorkerRecord {
        id: "swarmd".to_owned(),
        labels: labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
        platforms: supported_platforms().await.into_iter().map(to_llb_platform).collect(),
        buildkit_version: Some(version()),
        ..WorkerRecord::default()
    }
}

fn to_llb_platform(Platform { os, architecture, variant }: Platform) -> llb::Platform {
    llb::Platform {
        os,
        architecture,
        variant: variant.unwrap_or_default(),
        ..llb::Platform::default()
    }
}

/// Returns the gateway API and LLB capabilities.
pub fn capabilities() -> [Vec<ApiCap>; 2] {
    [enabled(&GATEWAY_CAPS), enabled(&LLB_CAPS)]
}

fn enabled(names: &[&str]) -> Vec<ApiCap> {
    names
        .iter()
        .map(|name| ApiCap { id: (*name).to_owned(), enabled: true, ..ApiCap::default() })
        .collect()
}
