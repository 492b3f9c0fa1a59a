//! Maps the RPCs of the `Nodes` service to their handlers and audited objects.

use crate::audit_resource::describe_node;
use crate::{Control, node};

crate::control_service! {
    impl nodes_server::Nodes for Control;

    list_nodes(ListNodesRequest) -> ListNodesResponse = node::list;
    get_node(GetNodeRequest) -> GetNodeResponse = node::get;
    update_node(UpdateNodeRequest) -> UpdateNodeResponse = node::update,
        audit |request, view| describe_node(view, &request.node_id);
    remove_node(RemoveNodeRequest) -> RemoveNodeResponse = node::remove,
        audit |request, view| describe_node(view, &request.node);
}
