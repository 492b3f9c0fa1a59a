//! Hides the errors of backups, restores and verifications. They quote the output of the commands
//! that ran in the service's container, which needs the right to `exec` into it.

use swarm_api::{REDACTED, Volume, VolumeOperationKind};

use crate::VolumeSummary;

/// Removes the errors of a volume, and returns them. The failures themselves remain visible.
pub fn redact_volume(volume: &mut Volume) -> Vec<String> {
    use VolumeOperationKind::{Backup, Restore, Verify};

    let mut errors = Vec::new();
    for operation in volume.operation.iter_mut().chain(&mut volume.history) {
        if matches!(operation.kind(), Backup | Restore | Verify) {
            errors.push(std::mem::take(&mut operation.error));
            errors.extend(operation.progress.as_mut().map(|p| std::mem::take(&mut p.error)));
        }
    }

    // Only the error shows that the last attempt has failed.
    if let Some(status) = &mut volume.backup {
        for error in [&mut status.error, &mut status.verify_error] {
            if !error.is_empty() {
                errors.push(std::mem::replace(error, REDACTED.to_owned()));
            }
        }
    }

    errors.retain(|error| !error.is_empty());
    errors
}

/// Like [`redact_volume`], and also removes the errors from the sentences that quote them.
pub fn redact_summary(summary: &mut VolumeSummary) {
    for error in summary.volume.iter_mut().flat_map(redact_volume) {
        let quote = format!(": {error}");
        for problem in &mut summary.backup_problems {
            *problem = problem.replace(&quote, "");
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::{BackupStatus, VolumeOperation};

    use super::*;

    #[test]
    fn failure_remains_without_the_output() {
        let error = "exit code 2: access denied for hunter2".to_owned();
        let kind = VolumeOperationKind::Backup.into();
        let volume = Volume {
            history: vec![VolumeOperation { kind, error: error.clone(), ..Default::default() }],
            backup: Some(BackupStatus { error: error.clone(), ..Default::default() }),
            ..Volume::default()
        };
        let mut summary = VolumeSummary {
            volume: Some(volume),
            backup_problems: vec![format!("the last backup failed: {error}")],
            ..VolumeSummary::default()
        };

        redact_summary(&mut summary);

        assert!(!format!("{summary:?}").contains("hunter2"), "{summary:?}");
        assert_eq!(summary.backup_problems, ["the last backup failed"]);
    }
}
