//! Maps the RPCs of the `Gitops` service to their handlers and audited objects.

use swarm_control::ControlContext;

use crate::follow;

pub(crate) struct GitopsService {
    pub context: ControlContext,
}

swarm_control::control_service! {
    impl gitops_server::Gitops for GitopsService;

    follow_stack(FollowStackRequest) -> FollowResponse = follow::follow,
        audit |request, _| format!("stack {}", request.stack);
    unfollow_stack(UnfollowStackRequest) -> UnfollowStackResponse = follow::unfollow,
        audit |request, _| format!("stack {}", request.stack);
    sync_stack(SyncStackRequest) -> FollowResponse = follow::sync,
        audit |request, _| format!("stack {}", request.stack);
    suspend_stack(SuspendStackRequest) -> FollowResponse = follow::suspend,
        audit |request, _| format!("stack {}", request.stack);
    resume_stack(ResumeStackRequest) -> FollowResponse = follow::resume,
        audit |request, _| format!("stack {}", request.stack);
    report_stack_sync(ReportStackSyncRequest) -> ReportStackSyncResponse = follow::report,
        audit |request, _| format!("stack {}", request.stack);
}
