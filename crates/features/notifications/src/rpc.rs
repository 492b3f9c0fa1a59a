//! Maps the RPCs of the `Notifications` service to their handlers and audited objects.

use swarm_api::NotificationTarget;
use swarm_control::ControlContext;
use swarm_control::audit_resource::describe_existing;
use swarm_problem::Checks;
use swarm_raft_store::View;

use crate::target;

pub(crate) struct NotificationService {
    pub context: ControlContext,
    pub checks: Checks<View>,
}

swarm_control::control_service! {
    impl notifications_server::Notifications for NotificationService;

    create_notification_target(CreateNotificationTargetRequest)
        -> CreateNotificationTargetResponse = target::create(checks),
        audit |request, _| format!("notification target {}", request.name);
    list_notification_targets(ListNotificationTargetsRequest) -> ListNotificationTargetsResponse =
        target::list;
    remove_notification_target(RemoveNotificationTargetRequest)
        -> RemoveNotificationTargetResponse = target::remove,
        audit |request, view| describe_existing::<NotificationTarget>(view, &request.target);
    test_notification_target(TestNotificationTargetRequest) -> TestNotificationTargetResponse =
        target::test,
        audit |request, view| describe_existing::<NotificationTarget>(view, &request.target);
}
