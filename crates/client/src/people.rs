//! The people who can sign in to a cluster.

use swarm_api::ClientKind;
use swarm_api::text::natural_sort::natural_cmp;
use swarm_rpc::{GetClusterRequest, ListPeopleRequest, ListPeopleResponse, PersonStatus};
use tonic::Code;

use crate::{CallError, Client, call};

/// Lists the people by name. A leader of version 0.1 knows only the users.
pub async fn list(client: &Client) -> Result<ListPeopleResponse, CallError> {
    match call!(client, list_people, ListPeopleRequest {}) {
        Err(CallError::Rejected(status)) if status.code() == Code::Unimplemented => {}
        result => return result,
    }

    let cluster = call!(client, get_cluster, GetClusterRequest {})?.cluster.unwrap_or_default();
    let users = cluster.api_clients.into_iter().filter(|user| user.kind() == ClientKind::User);
    let mut people: Vec<PersonStatus> = users.map(PersonStatus::from).collect();
    people.sort_by(|a, b| natural_cmp(&a.name, &b.name));
    Ok(ListPeopleResponse { people, requires_second_factor: false })
}
