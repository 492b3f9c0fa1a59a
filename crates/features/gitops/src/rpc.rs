//! Maps the RPCs of the `Gitops` service to their handlers and audited objects.

use crate::control::{Control, stack};

crate::control_service! {
    impl gitops_server::Gitops for Control;

    follow_stack(FollowStackRequest) -> FollowResponse = stack::follow::follow,
        audit |request, _| format!("stack {}", request.stack);
    unfollow_stack(UnfollowStackRequest) -> UnfollowStackResponse = stack::follow::unfollow,
        audit |request, _| format!("stack {}", request.stack);
    sync_stack(SyncStackRequest) -> FollowResponse = stack::follow::sync,
        audit |request, _| format!("stack {}", request.stack);
    suspend_stack(SuspendStackRequest) -> FollowResponse = stack::follow::suspend,
        audit |request, _| format!("stack {}", request.stack);
    resume_stack(ResumeStackRequest) -> FollowResponse = stack::follow::resume,
        audit |request, _| format!("stack {}", request.stack);
    report_stack_sync(ReportStackSyncRequest) -> ReportStackSyncResponse = stack::follow::report,
        audit |request, _| format!("stack {}", request.stack);
}
