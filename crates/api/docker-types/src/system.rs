//! Version, disk usage and build cache responses.

pub mod info;

use std::collections::BTreeMap;

use crate::container::ContainerSummary;
use crate::image::ImageSummary;
use crate::volume::Volume;
use crate::wire::objects;

objects! {
    /// Response of `GET /version`.
    pub struct Version {
        platform: PlatformName,
        components: Vec<Component>,
        version: String,
        api_version: String,
        min_api_version: String as "MinAPIVersion",
        git_commit: String,
        go_version: String,
        os: String,
        arch: String,
        kernel_version: String,
    }

    /// Product name of a client or daemon.
    pub struct PlatformName {
        name: String,
    }

    /// Version of one component of the daemon.
    pub struct Component {
        name: String,
        version: String,
        details: BTreeMap<String, String>,
    }

    /// Response of `GET /system/df`. A list is `None` if its object type was not requested.
    pub struct DiskUsage {
        layers_size: u64,
        images: Option<Vec<ImageSummary>>,
        containers: Option<Vec<ContainerSummary>>,
        volumes: Option<Vec<Volume>>,
        build_cache: Option<Vec<BuildCacheRecord>>,
    }

    /// Cached build step or cache mount.
    pub struct BuildCacheRecord {
        id: String as "ID",
        kind: String as "Type",
        description: String,
        in_use: bool,
        shared: bool,
        size: u64,
        created_at: String,
        last_used_at: String,
        usage_count: u64,
    }

    /// Response of `POST /build/prune`.
    pub struct BuildPruneReport {
        caches_deleted: Option<Vec<String>>,
        space_reclaimed: u64,
    }
}
