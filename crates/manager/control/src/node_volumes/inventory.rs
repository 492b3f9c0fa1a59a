//! The volume inventory of a node, and the hysteresis that keeps small size changes out of the Raft
//! log.

use swarm_api::id::Id;
use swarm_api::time::UnixTime;
use swarm_api::volume::MAX_LOCAL_VOLUMES;
use swarm_api::{CopyRef, LocalVolume, Node, id, name, stack};

use crate::volume::reported::MAX_SIZE_BYTES;

/// A size is stored if it differs from the stored size by more than this fraction of it, and by
/// [`MIN_SIZE_CHANGE`] bytes.
const SIZE_CHANGE_DIVISOR: u64 = 20;
const MIN_SIZE_CHANGE: u64 = 256 << 10;
/// Maximum length of a driver name, in bytes.
const MAX_DRIVER_LEN: usize = 255;

/// Returns the size to store: `reported`, unless it is close to `stored`.
pub(super) fn settle_size(stored: u64, reported: u64) -> u64 {
    let reported = reported.min(MAX_SIZE_BYTES);
    let threshold = MIN_SIZE_CHANGE.max(stored / SIZE_CHANGE_DIVISOR);
    if stored == 0 || stored.abs_diff(reported) > threshold { reported } else { stored }
}

/// Returns the inventory to store: the valid entries of `reported`, sorted and limited. `stored`
/// must be sorted.
pub(super) fn sanitize(stored: &[LocalVolume], reported: &[LocalVolume]) -> Vec<LocalVolume> {
    let mut valid: Vec<&LocalVolume> = reported.iter().filter(|volume| is_valid(volume)).collect();
    valid.sort_by_key(|volume| &volume.name);
    valid.dedup_by(|a, b| a.name == b.name);
    valid.truncate(MAX_LOCAL_VOLUMES);

    let mut inventory = Vec::with_capacity(valid.len());
    for volume in valid {
        let stored_size = match stored.binary_search_by(|stored| stored.name.cmp(&volume.name)) {
            Ok(index) => stored[index].size_bytes,
            Err(_) => 0,
        };
        let size_bytes = settle_size(stored_size, volume.size_bytes);
        let created_at = volume.created_at.as_ref().map(|time| UnixTime::from(time).into());
        let has_prefix = stack::strip_prefix(&volume.name, &volume.stack).is_some();
        let stack = if has_prefix { volume.stack.clone() } else { String::new() };
        inventory.push(LocalVolume { size_bytes, created_at, stack, ..volume.clone() });
    }
    inventory
}

fn is_valid(volume: &LocalVolume) -> bool {
    name::validate_volume(&volume.name).is_ok()
        && volume.driver.len() <= MAX_DRIVER_LEN
        && volume.driver.bytes().all(|byte| byte.is_ascii_graphic())
        && is_valid_id(&volume.volume_id)
}

fn is_valid_id(volume_id: &str) -> bool {
    volume_id.len() <= id::ID_LEN && volume_id.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Returns the valid entries of `reported` as copies on `node_id`, sorted and limited.
pub(super) fn sanitize_copies(node_id: &Id<Node>, reported: &[CopyRef]) -> Vec<CopyRef> {
    let valid = reported.iter().filter(|copy| is_valid_id(&copy.volume_id));
    let mut copies = Vec::new();
    for copy in valid.take(MAX_LOCAL_VOLUMES) {
        let volume_id = copy.volume_id.clone();
        copies.push(CopyRef { node_id: node_id.into(), volume_id, generation: copy.generation });
    }

    copies.sort_by_key(|copy| (copy.volume_id.clone(), copy.generation));
    copies.dedup();
    copies
}
