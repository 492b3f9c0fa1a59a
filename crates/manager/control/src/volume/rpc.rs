//! Maps the RPCs of the `Volumes` service to their handlers and audited objects.

use crate::audit_resource::{describe_node, describe_volume};
use crate::{Control, volume};

crate::control_service! {
    impl volumes_server::Volumes for Control;

    list_volumes(ListVolumesRequest) -> ListVolumesResponse = volume::list::list;
    list_volume_copies(ListVolumeCopiesRequest) -> ListVolumeCopiesResponse = volume::copies::list;
    promote_volume_copy(PromoteVolumeCopyRequest) -> PromoteVolumeCopyResponse =
        volume::copies::promote,
        audit |request, view| describe_volume(view, &request.volume);
    promote_reverted_copies(PromoteRevertedCopiesRequest) -> PromoteRevertedCopiesResponse =
        volume::copies::promote_reverted,
        audit |request, view| describe_node(view, &request.node);
    discard_volume_copy(DiscardVolumeCopyRequest) -> DiscardVolumeCopyResponse =
        volume::copies::discard,
        audit |request, view| describe_volume(view, &request.volume);
    failover_volume(FailoverVolumeRequest) -> VolumeOperationResponse = volume::standby::fail_over,
        audit |request, view| describe_volume(view, &request.volume);
    list_unprotected_data(ListUnprotectedDataRequest) -> ListUnprotectedDataResponse =
        volume::local_data::list_for_drain;
    move_volume(MoveVolumeRequest) -> VolumeOperationResponse = volume::movement::start,
        audit |request, view| describe_volume(view, &request.volume);
    cancel_volume_operation(CancelVolumeOperationRequest) -> VolumeOperationResponse =
        volume::operation::cancel,
        audit |request, view| describe_volume(view, &request.volume);
    abandon_volume(AbandonVolumeRequest) -> AbandonVolumeResponse = volume::abandon::abandon,
        audit |request, view| describe_volume(view, &request.volume);
    remove_volume(RemoveVolumeRequest) -> RemoveVolumeResponse = volume::removal::remove_volume,
        audit |request, view| describe_volume(view, &request.volume);
}
