//! Maps the RPCs of the `Backups` service to their handlers and audited objects.

use crate::control::audit_resource::describe_volume;
use crate::control::{Control, backup_target, volume};

crate::control_service! {
    impl backups_server::Backups for Control;

    backup_volume(BackupVolumeRequest) -> VolumeOperationResponse = volume::backup::back_up,
        audit |request, view| describe_volume(view, &request.volume);
    verify_volume(VerifyVolumeRequest) -> VolumeOperationResponse = volume::backup::verify,
        audit |request, view| describe_volume(view, &request.volume);
    restore_volume(RestoreVolumeRequest) -> VolumeOperationResponse = volume::restore::restore,
        audit |request, view| match request.to.as_str() {
            "" => describe_volume(view, &request.volume),
            to => format!("{} from {}", describe_volume(view, to), request.volume),
        };
    list_backups(ListBackupsRequest) -> ListBackupsResponse = volume::repository::list_backups;
    set_backup_target(SetBackupTargetRequest) -> SetBackupTargetResponse = backup_target::set,
        audit |request, _|
            format!("backup target {}", request.target.as_ref().map_or("", |target| &target.name));
    remove_backup_target(RemoveBackupTargetRequest) -> RemoveBackupTargetResponse =
        backup_target::remove,
        audit |request, _| format!("backup target {}", request.name);
    get_backup_repository(GetBackupRepositoryRequest) -> GetBackupRepositoryResponse =
        backup_target::get_repository,
        audit |request, _| match request.volume.as_str() {
            "" => format!("backup target {}", request.target),
            volume => format!("backup target {}, volume {volume}", request.target),
        };
}
