//! The progress of the snapshot that a stack is taking, for an update, a clone or a backup.

use maud::{Html, html};
use swarm_api::Volume;
use swarm_api::object::Stored;
use swarm_client::volume::{describe_progress, percent_done};

/// Renders a progress bar for each of `volumes` that is part of such a snapshot.
pub fn render<'v>(volumes: impl Iterator<Item = &'v Volume>, stack: &str) -> Html {
    let copied = volumes
        .filter(|volume| volume.pending_snapshot().is_some_and(|snapshot| snapshot.stack == stack));
    html! {
        @for volume in copied {
            @if let Some(operation) = &volume.operation {
                p.copy-progress {
                    progress max="100" value=[percent_done(operation)] aria-label="Progress" {}
                    " " (volume.name()) ": " (describe_progress(operation))
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::{SnapshotRef, VolumeOperation, VolumeOperationKind, VolumeProgress};

    use super::*;

    #[test]
    fn shows_only_the_copies_of_the_stack() {
        let operation = VolumeOperation {
            kind: VolumeOperationKind::Snapshot.into(),
            snapshot: Some(SnapshotRef { stack: "shop".into(), ..SnapshotRef::default() }),
            progress: Some(VolumeProgress { done_bytes: 1, total_bytes: 4, ..Default::default() }),
            ..VolumeOperation::default()
        };
        let volumes = [Volume { operation: Some(operation), ..Volume::default() }];

        assert!(render(volumes.iter(), "shop").into_string().contains("taking a snapshot (25%)"));
        assert_eq!(render(volumes.iter(), "blog").into_string(), "");
    }
}
