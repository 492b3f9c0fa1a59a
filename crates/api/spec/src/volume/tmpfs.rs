//! The memory that a tmpfs volume can hold.
//!
//! A tmpfs *mount* disappears with its container, whose memory limit covers it. A tmpfs *volume*
//! keeps its files after their writer has exited, for as long as any container mounts it. A quota
//! must therefore count it separately.

use std::collections::BTreeMap;

use swarm_api::stack::quota::UNLIMITED;

/// Approximate kernel memory for one file, in bytes.
const INODE_SIZE: u64 = 1024;

/// Returns the most bytes that a local volume with these driver options can keep in memory: 0 if it
/// is not a tmpfs, and [`UNLIMITED`] unless both its size and its number of files are limited.
pub fn max_memory(options: &BTreeMap<String, String>) -> u64 {
    if options.get("type").is_none_or(|kind| kind != "tmpfs") {
        return 0;
    }

    let mount_options = options.get("o").map_or("", String::as_str);
    let inode_bytes = limit(mount_options, "nr_inodes").saturating_mul(INODE_SIZE);
    limit(mount_options, "size").saturating_add(inode_bytes)
}

/// Returns the largest value of the mount option `name`. Without one, the kernel derives the limit
/// from the node's memory.
fn limit(mount_options: &str, name: &str) -> u64 {
    let options = mount_options.split(',').filter_map(|option| option.split_once('='));
    let values = options.filter(|(key, _)| key.trim() == name);
    values.map(|(_, value)| parse_amount(value).unwrap_or(UNLIMITED)).max().unwrap_or(UNLIMITED)
}

/// Parses a decimal number with an optional binary suffix. The kernel's other forms, such as a
/// percentage, an octal number or 0 for no limit, yield `None`.
fn parse_amount(text: &str) -> Option<u64> {
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let factor: u64 = match text[digits.len()..].to_ascii_lowercase().as_str() {
        "" => 1,
        "k" => 1 << 10,
        "m" => 1 << 20,
        "g" => 1 << 30,
        _ => return None,
    };
    if digits.starts_with(['0', '+']) {
        return None;
    }
    digits.parse::<u64>().ok()?.checked_mul(factor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volume_is_limited_only_by_plain_values_for_both_options() {
        let memory = |kind: &str, mount_options: &str| {
            let options = [("type", kind), ("o", mount_options)];
            max_memory(&options.map(|(key, value)| (key.to_owned(), value.to_owned())).into())
        };
        assert_eq!(memory("nfs", ""), 0);
        assert_eq!(memory("tmpfs", "size=64M,uid=1,nr_inodes=1k"), 65 << 20);
        assert_eq!(memory("tmpfs", "size=1m,nr_inodes=1k, size=1g"), 1025 << 20);
        assert_eq!(memory("tmpfs", "size=1m"), UNLIMITED);
        for size in ["", "0", "+0", "50%", "0x10", "1t", "17179869184g"] {
            assert_eq!(memory("tmpfs", &format!("size={size},nr_inodes=1k")), UNLIMITED, "{size}");
        }
    }
}
