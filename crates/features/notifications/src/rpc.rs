//! Maps the RPCs of the `Notifications` service to their handlers and audited objects.

use crate::control::{Control, notification};

crate::control_service! {
    impl notifications_server::Notifications for Control;

    create_notification_target(CreateNotificationTargetRequest)
        -> CreateNotificationTargetResponse = notification::create(checks),
        audit |request, _| format!("notification target {}", request.name);
    list_notification_targets(ListNotificationTargetsRequest) -> ListNotificationTargetsResponse =
        notification::list;
    remove_notification_target(RemoveNotificationTargetRequest)
        -> RemoveNotificationTargetResponse = notification::remove,
        audit |request, _| format!("notification target {}", request.target);
    test_notification_target(TestNotificationTargetRequest) -> TestNotificationTargetResponse =
        notification::test,
        audit |request, _| format!("notification target {}", request.target);
}
