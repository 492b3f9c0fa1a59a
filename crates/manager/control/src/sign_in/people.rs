//! People: users, and everyone who signs in through an identity provider.
//!
//! A person can have many sessions, and revoking the person ends all of them. What is issued to a
//! person without being stored carries the person's *generation*, which each revocation raises.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_access::object_id;
use swarm_api::id::Id;
use swarm_api::text::natural_sort::natural_cmp;
use swarm_api::time::UnixTime;
use swarm_api::{ApiClient, ClientKind, ClientRole, Person};
use swarm_raft_store::{Transaction, View};
use swarm_rpc::{
    ListPeopleRequest, ListPeopleResponse, PersonStatus, SignOutRequest, SignOutResponse,
};

use super::sha256;
use crate::api_client;
use crate::context::{ControlContext, stored_cluster};

/// Time for which a person is remembered. Nothing that carries a generation may be valid for as long.
pub const MEMORY: Duration = Duration::from_secs(8 * 24 * 3600);
const MAX_PEOPLE: usize = 10_000;

/// Returns the ID of the person behind a user or a session.
pub fn id_of(client: &ApiClient) -> String {
    match client.kind() {
        ClientKind::Session => id_from_digest(&client.provider_id, &client.subject_digest),
        _ => client.id.clone(),
    }
}

/// Returns the ID of the person who has the claim `sub` at a provider.
pub fn sso_id(provider_id: &str, subject: &str) -> String {
    id_from_digest(provider_id, &sha256(subject))
}

fn id_from_digest(provider_id: &str, subject_digest: &str) -> String {
    object_id::from_request(format!("{provider_id}/{subject_digest}").as_bytes())
}

/// Returns whether the person has signed in through a provider, and has not been revoked since.
pub(crate) fn is_from_provider(person: &Person) -> bool {
    !person.provider_id.is_empty() && !person.name.is_empty()
}

/// Records a sign-in, and returns the person's generation. `provider_id` is empty for a user. Fails
/// if the user or the provider no longer exists, or if the cluster has no tables yet.
pub fn record(
    tx: &mut Transaction,
    id: &str,
    name: &str,
    provider_id: &str,
    now: UnixTime,
) -> Result<u64, ApiError> {
    let source = if provider_id.is_empty() { id } else { provider_id };
    let Some(source) = tx.view().client(source) else {
        return Err(ApiError::Conflict("your access has just changed: sign in again".into()));
    };
    crate::cluster::suspension::check_active(source)?;

    tx.retain_rows(|person: &Person| person.id == id || is_remembered(person, now))?;
    let stored = tx.view().get::<Person>(Id::new(id)).cloned();
    let is_new = stored.is_none();
    if is_new && tx.view().count::<Person>() >= MAX_PEOPLE {
        let message = format!("{MAX_PEOPLE} people have recently signed in, which is the limit");
        return Err(ApiError::RateLimited(message));
    }

    let person = Person {
        id: id.to_owned(),
        name: name.to_owned(),
        provider_id: provider_id.to_owned(),
        signed_in_at: Some(now.into()),
        expires_at: Some((now + MEMORY).into()),
        ..stored.unwrap_or_default()
    };
    let generation = person.generation;
    if is_new {
        tx.create(person)?;
    } else {
        tx.update(person)?;
    }
    Ok(generation)
}

fn is_remembered(person: &Person, now: UnixTime) -> bool {
    person.expires_at.is_some_and(|end| now < UnixTime::from(end))
}

/// Ends the sessions that a person has from a provider, and raises the person's generation. The
/// sessions of a user end when the caller changes or removes the user's digest.
pub fn revoke(tx: &mut Transaction, id: &str, now: UnixTime) -> Result<(), ApiError> {
    tx.retain_clients(|client| client.kind() != ClientKind::Session || id_of(client) != id)?;
    raise_generations(tx, now, |person| person.id == id)
}

/// Like [`revoke`], for everyone.
pub fn revoke_all(tx: &mut Transaction, now: UnixTime) -> Result<(), ApiError> {
    tx.retain_clients(|client| client.kind() != ClientKind::Session)?;
    raise_generations(tx, now, |_| true)
}

pub(crate) fn raise_generations(
    tx: &mut Transaction,
    now: UnixTime,
    is_revoked: impl Fn(&Person) -> bool,
) -> Result<(), ApiError> {
    let revoked = tx.view().all::<Person>().filter(|person| is_revoked(person));
    let revoked: Vec<Person> = revoked.cloned().collect();
    for person in revoked {
        tx.update(Person {
            name: String::new(),
            generation: person.generation + 1,
            expires_at: Some((now + MEMORY).into()),
            ..person
        })?;
    }
    Ok(())
}

/// Removes the caller's own session. The person's other sessions remain.
pub(super) async fn sign_out(
    context: &ControlContext,
    _: SignOutRequest,
) -> Result<SignOutResponse, ApiError> {
    if let Some(own) = context.client.as_ref().filter(|own| own.kind() == ClientKind::Session) {
        context.write(|tx| Ok(tx.retain_clients(|client| client.id != own.id)?)).await?;
    }
    Ok(SignOutResponse {})
}

/// Lists the users, and each person of the identity provider once.
pub(super) async fn list(
    context: &ControlContext,
    _: ListPeopleRequest,
) -> Result<ListPeopleResponse, ApiError> {
    let view = context.view().await?;
    let now = context.clock.now();
    let caller = context.client.as_ref();
    let is_admin = caller.is_none_or(|caller| caller.role() == ClientRole::Admin);

    let mut people = provider_people(&view, now);
    people.retain(|person| is_admin || person.client.is_some());
    for user in view.clients().filter(|client| client.kind() == ClientKind::User) {
        let credential = view.credential(&user.id);
        let invitation_end = credential.and_then(|credential| credential.invitation_expires_at);
        // It would tell others whose password is worth guessing.
        let shows_factor = is_admin || caller.is_some_and(|caller| caller.id == user.id);
        let has_factor = credential.is_some_and(|credential| credential.second_factor.is_some());

        people.push(PersonStatus {
            invitation_expired: invitation_end.is_some_and(|end| UnixTime::from(end) <= now),
            has_second_factor: shows_factor.then_some(has_factor),
            ..PersonStatus::from(user.clone())
        });
    }

    people.sort_by(|a, b| natural_cmp(&a.name, &b.name));
    let requires_second_factor = stored_cluster(&view)?.requires_second_factor;
    Ok(ListPeopleResponse { people, requires_second_factor })
}

fn provider_people(view: &View, now: UnixTime) -> Vec<PersonStatus> {
    let Some((provider_id, _)) = view.provider_for_people() else { return Vec::new() };

    let mut people = BTreeMap::new();
    for person in view.all::<Person>() {
        if is_from_provider(person) && is_remembered(person, now) {
            let status = PersonStatus {
                id: person.id.clone(),
                name: person.name.clone(),
                created_at: person.signed_in_at,
                ..PersonStatus::default()
            };
            people.insert(person.id.clone(), status);
        }
    }

    let mut sessions: Vec<&ApiClient> = view.clients().collect();
    sessions.retain(|client| {
        client.provider_id == *provider_id && !api_client::is_expired(client, now.into())
    });
    sessions.sort_by_key(|session| session.created_at.map(UnixTime::from));
    for session in sessions {
        people.insert(id_of(session), PersonStatus::from(session.clone()));
    }
    people.into_values().collect()
}
