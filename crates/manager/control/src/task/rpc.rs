//! Maps the RPCs of the `Tasks` service to their handlers and audited objects.

use crate::audit_resource::describe_task;
use crate::{Control, task};

crate::control_service! {
    impl tasks_server::Tasks for Control;

    list_tasks(ListTasksRequest) -> ListTasksResponse = task::list;
    get_task(GetTaskRequest) -> GetTaskResponse = task::get;
    connect_task(ConnectTaskRequest) -> ConnectTaskResponse = task::connect::connect,
        audit |request, view| describe_task(view, &request.task);
    disconnect_task(DisconnectTaskRequest) -> DisconnectTaskResponse = task::connect::disconnect,
        audit |request, view| describe_task(view, &request.task);
}
