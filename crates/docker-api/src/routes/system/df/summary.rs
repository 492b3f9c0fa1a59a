//! The response of `/system/df` since API 1.52, with totals for each type of object.

use serde::Serialize;
use swarm_docker_types::container::ContainerSummary;
use swarm_docker_types::image::ImageSummary;
use swarm_docker_types::system::{BuildCacheRecord, DiskUsage};
use swarm_docker_types::volume::Volume;

/// The totals of the requested types.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Summaries<'a> {
    /// The fields of earlier versions.
    #[serde(flatten)]
    pub legacy: Option<&'a DiskUsage>,
    #[serde(skip_serializing_if = "Option::is_none")]
    image_usage: Option<Summary<'a, ImageSummary>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    container_usage: Option<Summary<'a, ContainerSummary>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    volume_usage: Option<Summary<'a, Volume>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    build_cache_usage: Option<Summary<'a, BuildCacheRecord>>,
}

/// The totals of one type. Sizes are in bytes.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Summary<'a, T> {
    active_count: usize,
    total_count: usize,
    reclaimable: u64,
    total_size: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    items: Option<&'a [T]>,
}

impl<'a> Summaries<'a> {
    /// Sums up `usage`. With `is_verbose`, the objects are listed too.
    pub fn new(usage: &'a DiskUsage, is_verbose: bool) -> Self {
        let mut image_usage = Summary::new(usage.images.as_deref(), is_verbose, |image| {
            let shared = u64::try_from(image.shared_size).unwrap_or(0);
            (image.size.saturating_sub(shared), image.containers > 0)
        });
        // Shared layers count once, and not for any of their images.
        if let Some(images) = &mut image_usage {
            images.total_size = usage.layers_size;
        }

        let container_usage = Summary::new(usage.containers.as_deref(), is_verbose, |container| {
            let is_active = matches!(container.state.as_str(), "running" | "paused" | "restarting");
            (container.size_rw, is_active)
        });
        let volume_usage = Summary::new(usage.volumes.as_deref(), is_verbose, |volume| {
            let usage = volume.usage_data.unwrap_or_default();
            (u64::try_from(usage.size).unwrap_or(0), usage.ref_count > 0)
        });
        let build_cache_usage = Summary::new(usage.build_cache.as_deref(), is_verbose, |record| {
            (if record.shared { 0 } else { record.size }, record.in_use)
        });

        Self { legacy: None, image_usage, container_usage, volume_usage, build_cache_usage }
    }
}

impl<'a, T> Summary<'a, T> {
    /// `measure` returns the size that removing an object would free, and whether it is in use.
    fn new(
        items: Option<&'a [T]>,
        is_verbose: bool,
        measure: impl Fn(&T) -> (u64, bool),
    ) -> Option<Self> {
        let items = items?;
        let mut summary = Self {
            active_count: 0,
            total_count: items.len(),
            reclaimable: 0,
            total_size: 0,
            items: is_verbose.then_some(items),
        };

        for (size, is_active) in items.iter().map(measure) {
            summary.total_size += size;
            if is_active {
                summary.active_count += 1;
            } else {
                summary.reclaimable += size;
            }
        }
        Some(summary)
    }
}
