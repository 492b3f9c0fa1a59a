//! Maps the RPCs of the `Stacks` service to their handlers and audited objects.

use swarm_api::Stack;

use crate::audit_resource::describe_new;
use crate::policy::handlers;
use crate::{Control, stack};

crate::control_service! {
    impl stacks_server::Stacks for Control;

    list_stack_policies(ListStackPoliciesRequest) -> ListStackPoliciesResponse = handlers::list;
    update_stack_policy(UpdateStackPolicyRequest) -> UpdateStackPolicyResponse = handlers::update,
        audit |request, _| format!("policy {}", request.stack);
    remove_stack_policy(RemoveStackPolicyRequest) -> RemoveStackPolicyResponse = handlers::remove,
        audit |request, _| format!("policy {}", request.stack);
    apply_stack(ApplyStackRequest) -> ApplyStackResponse = stack::apply,
        audit |request, _|
            describe_new::<Stack>(request.spec.as_ref().map(|spec| spec.name.as_str()));
    upload_stack_files(UploadStackFilesRequest) -> UploadStackFilesResponse = stack::upload,
        audit |request, _|
            describe_new::<Stack>(request.spec.as_ref().map(|spec| spec.name.as_str()));
    rollback_stack(RollbackStackRequest) -> RollbackStackResponse = stack::roll_back,
        audit |request, _| format!("stack {}", request.stack);
    remove_stack(RemoveStackRequest) -> RemoveStackResponse = stack::remove,
        audit |request, _| format!("stack {}", request.stack);
    update_stack_variables(UpdateStackVariablesRequest) -> UpdateStackVariablesResponse
        = stack::variables::update,
        audit |request, _| format!("stack {}", request.stack);
    reveal_stack_variables(RevealStackVariablesRequest) -> RevealStackVariablesResponse
        = stack::variables::reveal,
        audit |request, _| format!("stack {}", request.stack);
    create_stack_snapshot(CreateStackSnapshotRequest) -> CreateStackSnapshotResponse
        = stack::snapshot::take::create,
        audit |request, _| format!("stack {}", request.stack);
    list_stack_snapshots(ListStackSnapshotsRequest) -> ListStackSnapshotsResponse
        = stack::snapshot::list;
    remove_stack_snapshot(RemoveStackSnapshotRequest) -> RemoveStackSnapshotResponse
        = stack::snapshot::remove,
        audit |request, _| format!("stack {}", request.stack);
    list_stacks(ListStacksRequest) -> ListStacksResponse = stack::list;
    get_stack(GetStackRequest) -> GetStackResponse = stack::get;
    diff_stack(DiffStackRequest) -> DiffStackResponse = stack::compare;
}
