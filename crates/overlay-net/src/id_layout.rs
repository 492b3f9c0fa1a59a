//! The host IDs of container user namespaces (ADR 26). Each container reserves a range of 65,536
//! host IDs, and its root user always maps to a reserved range.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;

use serde::{Deserialize, Serialize};

/// Number of IDs per range. Also the first ID above those of local accounts.
const RANGE_SIZE: u32 = 1 << 16;
/// Host IDs reserved for containers. They are above the default ranges of SSSD, FreeIPA, `useradd`
/// and systemd-nspawn, and below 2^31, because devpts rejects larger group IDs on older kernels.
const POOL: Range<u32> = 0x7800_0000..0x7d00_0000;
/// First ID that is negative as a signed integer. Hosts do not use such IDs for accounts.
const UPPER_HALF: u32 = 1 << 31;

/// The container IDs that are equal to the host's IDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HostIds {
    /// None. IDs from 65,536 to 2^31 - 1 map to the upper half of the ID space. Reserved and larger
    /// IDs are not mapped.
    None,
    /// All user and group IDs above 65,535, except for the reserved ones.
    High,
    /// Like `High`, and also user IDs from 1 to 65,535, so that peer credentials on Unix sockets
    /// match the host's.
    HighAndUsers,
}

/// Configuration of a container's user namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsernsConfig {
    pub host_ids: HostIds,
    /// If set, all containers with an equal configuration have the same mapping.
    pub group: Option<String>,
}

/// The ID mappings of a user namespace. Each entry is a line of `uid_map` or `gid_map`: the first
/// ID in the container, the first ID on the host, and the number of IDs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdMappings {
    pub uids: Vec<[u32; 3]>,
    pub gids: Vec<[u32; 3]>,
}

/// A configuration and the range that was allocated for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IdLayout {
    pub config: UsernsConfig,
    /// Host ID of the container's root user.
    pub base: u32,
}

impl IdLayout {
    /// Uses the range of another member of the group if there is one, and `own_range` otherwise.
    pub fn new<'a>(
        config: UsernsConfig,
        own_range: u32,
        mut others: impl Iterator<Item = &'a Self>,
    ) -> Self {
        let member = match config.group {
            Some(_) => others.find(|other| other.config == config),
            None => None,
        };
        Self { base: member.map_or(own_range, |member| member.base), config }
    }

    pub fn mappings(&self) -> IdMappings {
        // The container's IDs 0 to 65,535 map to its reserved range.
        let low = [0, self.base, RANGE_SIZE];
        // `u32::MAX` is not a valid ID.
        let above_pool = identity(POOL.end..u32::MAX);

        let gids = match self.config.host_ids {
            // Container IDs that are numerically in the pool are not mapped. A container could
            // otherwise make one of them the owner of a volume, and other containers could then use
            // that volume only without a user namespace.
            HostIds::None => {
                vec![low, shifted(RANGE_SIZE..POOL.start), shifted(POOL.end..UPPER_HALF)]
            }
            HostIds::High | HostIds::HighAndUsers => {
                vec![low, identity(RANGE_SIZE..POOL.start), above_pool]
            }
        };
        let uids = match self.config.host_ids {
            HostIds::None | HostIds::High => gids.clone(),
            HostIds::HighAndUsers => {
                let root_only = [0, self.base, 1];
                vec![root_only, identity(1..POOL.start), above_pool]
            }
        };

        IdMappings { uids, gids }
    }
}

/// Returns the entry that maps `ids` to the same host IDs.
fn identity(ids: Range<u32>) -> [u32; 3] {
    [ids.start, ids.start, ids.end - ids.start]
}

/// Returns the entry that maps `ids` to the upper half of the ID space.
fn shifted(ids: Range<u32>) -> [u32; 3] {
    [ids.start, UPPER_HALF + ids.start - RANGE_SIZE, ids.end - ids.start]
}

/// Returns the first ID of an unused range. The search starts at an offset derived from the
/// container `id`, so that a released range is not immediately reused.
pub(crate) fn find_free_range(in_use: &BTreeSet<u32>, id: &str) -> Option<u32> {
    let ranges = (POOL.end - POOL.start) / RANGE_SIZE;
    let mut hasher = DefaultHasher::new();
    id.hash(&mut hasher);
    let start = u32::try_from(hasher.finish() % u64::from(ranges)).unwrap_or_default();

    let mut candidates =
        (start..ranges).chain(0..start).map(|range| POOL.start + range * RANGE_SIZE);
    candidates.find(|base| !in_use.contains(base))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(host_ids: HostIds, group: Option<&str>) -> UsernsConfig {
        UsernsConfig { host_ids, group: group.map(str::to_owned) }
    }

    #[test]
    fn no_layout_maps_host_root_local_groups_or_foreign_ranges() {
        let base = POOL.start + RANGE_SIZE;
        let foreign = [0, POOL.start, base - 1, base + RANGE_SIZE, POOL.end - 1];
        let reaches = |lines: &[[u32; 3]], id: u32| {
            lines.iter().any(|&[_, host, count]| (host..host + count).contains(&id))
        };
        for host_ids in [HostIds::None, HostIds::High, HostIds::HighAndUsers] {
            let IdMappings { uids, gids } =
                IdLayout { config: config(host_ids, None), base }.mappings();
            assert!(foreign.iter().all(|id| !reaches(&uids, *id) && !reaches(&gids, *id)));
            assert!((0..RANGE_SIZE).all(|gid| !reaches(&gids, gid)));
            assert_eq!(reaches(&uids, 1000), host_ids == HostIds::HighAndUsers);
            for id in [RANGE_SIZE, 1_958_801_112, UPPER_HALF - 1, u32::MAX - 1] {
                assert_eq!(reaches(&uids, id), host_ids != HostIds::None, "{id}");
            }
        }
    }

    #[test]
    fn no_layout_can_create_files_with_reserved_owners() {
        for host_ids in [HostIds::None, HostIds::High, HostIds::HighAndUsers] {
            let IdMappings { uids, gids } =
                IdLayout { config: config(host_ids, None), base: POOL.start }.mappings();
            for [first, _, count] in uids.into_iter().chain(gids) {
                assert!(first + count <= POOL.start || first >= POOL.end, "{host_ids:?}");
            }
        }
    }

    #[test]
    fn only_members_of_a_group_share_a_range() {
        let others = [
            IdLayout { config: config(HostIds::None, None), base: 1 },
            IdLayout { config: config(HostIds::None, Some("shop")), base: 2 },
        ];
        let base = |host_ids, group| IdLayout::new(config(host_ids, group), 9, others.iter()).base;
        assert_eq!(base(HostIds::None, Some("shop")), 2);
        assert_eq!(base(HostIds::None, Some("blog")), 9);
        assert_eq!(base(HostIds::None, None), 9);
        assert_eq!(base(HostIds::HighAndUsers, Some("shop")), 9);
    }

    #[test]
    fn allocates_disjoint_ranges_until_exhausted() {
        let mut in_use = BTreeSet::new();
        for number in 0..(POOL.end - POOL.start) / RANGE_SIZE {
            let first = find_free_range(&in_use, &format!("task{number}")).unwrap();
            assert!(POOL.contains(&first) && POOL.contains(&(first + RANGE_SIZE - 1)));
            assert!(in_use.insert(first));
        }
        assert_eq!(find_free_range(&in_use, "one too many"), None);
    }

    #[test]
    fn released_range_is_not_immediately_reused() {
        let first = find_free_range(&BTreeSet::new(), "old").unwrap();
        assert_ne!(find_free_range(&BTreeSet::new(), "new"), Some(first));
    }
}
