//! Limits on the errors, sizes and backups that nodes report.

use swarm_api::text::sanitize::{MAX_MESSAGE_LEN, escape_single_line, truncate_middle};
use swarm_api::time::UnixTime;
use swarm_api::{Backup, name};

/// Upper bound for reported sizes in bytes. It exceeds any real volume and keeps sums from
/// overflowing.
pub const MAX_SIZE_BYTES: u64 = 1 << 50;
/// Length of a backup ID, in hexadecimal digits.
const BACKUP_ID_LEN: usize = 64;
/// Maximum length of the owner of a backup, in bytes.
const MAX_TEXT_LEN: usize = 128;

/// Truncates and escapes an error message from a node.
pub fn sanitize_error(error: &str) -> String {
    let mut error = error.to_owned();
    // Escaping multiplies the length, so it is limited before and after.
    truncate_middle(&mut error, MAX_MESSAGE_LEN);
    let mut error = escape_single_line(&error).into_owned();
    truncate_middle(&mut error, MAX_MESSAGE_LEN);
    error
}

/// Limits the fields of a backup that a node reported, including its time to `latest`. Returns
/// `None` if its ID is invalid.
pub fn sanitize_backup(backup: &Backup, latest: UnixTime) -> Option<Backup> {
    let is_valid = (1..=BACKUP_ID_LEN).contains(&backup.id.len())
        && backup.id.bytes().all(|byte| byte.is_ascii_hexdigit());
    if !is_valid {
        return None;
    }

    let hostname = match name::validate_node_hostname(&backup.hostname) {
        Ok(_) => backup.hostname.clone(),
        Err(_) => String::new(),
    };
    Some(Backup {
        id: backup.id.clone(),
        created_at: backup
            .created_at
            .map(|time| UnixTime::from(&time).min(latest).max(UnixTime::EPOCH).into()),
        size_bytes: backup.size_bytes.min(MAX_SIZE_BYTES),
        added_bytes: backup.added_bytes.min(MAX_SIZE_BYTES),
        shrunk_from_bytes: backup.shrunk_from_bytes.min(MAX_SIZE_BYTES),
        other_owner: sanitize_text(&backup.other_owner),
        consistency: backup.consistency().into(),
        hostname,
    })
}

fn sanitize_text(text: &str) -> String {
    let mut text = sanitize_error(text);
    truncate_middle(&mut text, MAX_TEXT_LEN);
    text
}
