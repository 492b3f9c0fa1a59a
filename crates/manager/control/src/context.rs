//! Per-request context for control API handlers: the caller, consistent reads and new IDs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swarm_access::audit::CallerName;
use swarm_access::authorize::calling_client;
use swarm_access::error::ApiError;
use swarm_access::managers::Managers;
use swarm_access::managers::replica_read::ReplicaRead;
use swarm_access::object_id;
use swarm_api::cluster::version::MinorVersion;
use swarm_api::id::{Id, IdBuf};
use swarm_api::object::Stored;
use swarm_api::{ApiClient, Cluster, ManagerStatus, Node, id};
use swarm_controller::clock::Clock;
use swarm_identity::cluster_keys::SavedKeys;
use swarm_orchestrator::volume::effect::Acceptance;
use swarm_raft_store::{Store, View};
use swarm_rpc::{request_id, version_skew};
use swarm_spec::volume::accept::{self, EffectName};
use tonic::{Request, Status};

use crate::Sops;
use crate::page::PinnedViews;
use crate::sign_in::reports::Reports;
use crate::status::StatusCache;
use crate::write::{ImageAdmission, WriteChecks};

/// Store handle and request metadata passed to each handler.
#[derive(Clone)]
pub struct ControlContext {
    pub store: Store,
    pub managers: Managers,
    pub clock: Clock,
    /// The calling API client. `None` for callers with the rights of an admin that are not API
    /// clients, such as the local root user.
    pub client: Option<ApiClient>,
    /// Name of the caller in the audit log. Empty if the request is not audited.
    pub user: String,
    /// Credentials for calls to nodes. `None` in a simulation.
    pub credentials: Option<swarm_ca::Credentials>,
    /// `None` if this manager cannot run helper processes.
    pub sops: Option<Arc<dyn Sops>>,
    /// `None` if this manager stores no keys.
    pub saved_keys: Option<SavedKeys>,
    pub write_checks: WriteChecks,
    /// The effects on data that the writes of this request may have.
    pub acceptance: Acceptance,
    /// Whether the store is a copy for a dry run, on which no node acts.
    pub(crate) is_simulation: bool,
    pub(crate) statuses: StatusCache,
    pub(crate) pinned_views: PinnedViews,
    pub(crate) sign_in_reports: Reports,
    /// The RPC name and request ID. `None` if the client sent no ID.
    pub(crate) idempotency_key: Option<String>,
    /// Version of the calling program. `None` for controllers and third-party clients.
    pub(crate) caller_version: Option<MinorVersion>,
    /// Set if this manager is a follower serving the read from its local replica.
    replica_read: Option<ReplicaRead>,
}

impl ControlContext {
    /// Returns a context with the rights of an admin, and without the write checks of any feature.
    pub fn new(store: Store, managers: Managers, clock: Clock) -> Self {
        Self {
            store,
            managers,
            clock,
            client: None,
            user: String::new(),
            credentials: None,
            sops: None,
            saved_keys: None,
            write_checks: WriteChecks::default(),
            acceptance: Acceptance::default(),
            is_simulation: false,
            statuses: StatusCache::default(),
            pinned_views: PinnedViews::default(),
            sign_in_reports: Reports::default(),
            idempotency_key: None,
            caller_version: None,
            replica_read: None,
        }
    }

    /// Creates the context for one request to the RPC `rpc_name`, using the client's request ID.
    pub fn for_request<T>(&self, rpc_name: &str, request: &Request<T>) -> Result<Self, Status> {
        let replica_read = request.extensions().get::<ReplicaRead>().cloned();
        let client = calling_client(&self.store.view(), request)?;
        let caller_name = request.extensions().get::<CallerName>();
        let user = caller_name.map(|name| name.0.clone()).unwrap_or_default();

        // A client repeats its request ID when it retries. The store uses `idempotency_key` to
        // commit the request only once, and image admission uses `retry_key` to recognize the
        // attempts of a request.
        let mut idempotency_key = None;
        let mut retry_key = None;
        if let Some(id) = validated_request_id(request)? {
            let client_id = client.as_ref().map_or("", |client| &client.id);
            idempotency_key = Some(format!("{rpc_name}/{id}"));
            retry_key = Some(format!("{client_id}/{rpc_name}/{id}"));
        }

        let caller_version = version_skew::caller_version(request.metadata());
        let mut context =
            Self { idempotency_key, caller_version, replica_read, client, user, ..self.clone() };
        context.write_checks.admission = self.admission().for_request(retry_key);
        context.acceptance.names = accepted_names(request)?;
        Ok(context)
    }

    /// Returns a context backed by an isolated copy of `view`. The same validation applies, but
    /// writes do not affect the cluster.
    pub fn for_simulation(&self, view: &View) -> Self {
        let mut write_checks = self.write_checks.clone();
        write_checks.admission = self.admission().for_simulation();

        Self {
            client: self.client.clone(),
            user: self.user.clone(),
            sops: self.sops.clone(),
            caller_version: self.caller_version,
            acceptance: self.acceptance.clone(),
            is_simulation: true,
            write_checks,
            ..Self::new(Store::from_view(view), Managers::Standalone, self.clock.clone())
        }
    }

    /// Returns the context for a request that restores earlier specs, with their earlier labels.
    pub(crate) fn for_rollback(&self) -> Self {
        let mut context = self.clone();
        context.acceptance.is_rollback = true;
        context
    }

    /// Returns the context for writes that the handler has authorized itself.
    pub(crate) fn as_admin(&self) -> Self {
        Self { client: None, ..self.clone() }
    }

    /// Returns the check that applies the trust policy to the images that this request deploys.
    pub fn admission(&self) -> &dyn ImageAdmission {
        &*self.write_checks.admission
    }

    /// Returns a view that includes all previously acknowledged writes. A replica read has already
    /// waited for them.
    pub async fn view(&self) -> Result<View, ApiError> {
        if self.replica_read.is_none() {
            self.managers.read_barrier().await?;
        }
        Ok(self.store.view())
    }

    /// Returns the leadership and reachability of each manager, keyed by node ID.
    pub(crate) fn manager_statuses(&self) -> BTreeMap<IdBuf<Node>, ManagerStatus> {
        match &self.replica_read {
            Some(read) => BTreeMap::clone(&read.statuses),
            None => self.managers.statuses(),
        }
    }

    /// Returns the ID for the `index`-th object created by this request. The ID is stable across
    /// retries.
    pub fn nth_new_id(&self, index: usize) -> String {
        let Some(key) = &self.idempotency_key else {
            return id::random_id();
        };
        object_id::from_request(format!("{key}/{index}").as_bytes())
    }

    /// Reads back a newly written object, including its version.
    pub(crate) fn read_back<T: Stored>(&self, id: &Id<T>) -> Result<T, ApiError> {
        match self.store.view().get::<T>(id) {
            Some(object) => Ok(object.clone()),
            None => Err(ApiError::NotFound(format!("{} {id} was removed concurrently", T::NOUN))),
        }
    }
}

/// Returns the ID that identifies a request across retries, if the client sent one.
fn validated_request_id<T>(request: &Request<T>) -> Result<Option<&str>, Status> {
    let Some(value) = request.metadata().get(request_id::HEADER) else { return Ok(None) };

    match value.to_str() {
        Ok(id) if request_id::is_valid(id) => Ok(Some(id)),
        _ => Err(Status::invalid_argument(format!(
            "{}: expected 1 to 64 alphanumeric characters",
            request_id::HEADER
        ))),
    }
}

/// Returns the effects on data that the request accepts.
fn accepted_names<T>(request: &Request<T>) -> Result<BTreeSet<EffectName>, ApiError> {
    let mut names = BTreeSet::new();
    for value in request.metadata().get_all(swarm_rpc::accept::HEADER) {
        let list = accept::parse_list(&String::from_utf8_lossy(value.as_encoded_bytes()));
        names.extend(list.map_err(|error| ApiError::Invalid(error.to_string()))?);
    }
    Ok(names)
}

/// Returns the cluster object. Fails only while the cluster is being initialized.
pub fn stored_cluster(view: &View) -> Result<&Cluster, ApiError> {
    view.cluster().ok_or_else(ApiError::initializing)
}
