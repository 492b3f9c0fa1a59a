//! Reconciles the service, secrets and certificate of the cluster registry or of a cache, in one
//! transaction.

use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::stack::{REGISTRY_NAME, is_system};
use swarm_api::time::UnixTime;
use swarm_api::*;
use swarm_ca::MAX_SKEW;
use swarm_ca::http::{HttpAuthority, parse_certificate};
use swarm_ca::registry::{VALIDITY, generate_authority, issue_certificate};
use swarm_control::context::{ControlContext, stored_cluster};
use swarm_control::secret_config::{self, SecretOrConfig};
use swarm_control::service::declarative::{self, ServiceApplier};
use swarm_control::service::{self, ports};
use swarm_raft_store::{Transaction, View};

use super::{files, hosts, service_spec};

/// Remaining validity at which a server certificate is renewed.
const RENEW_BEFORE: Duration = Duration::from_secs(VALIDITY.as_secs() / 3);

/// Working copy of the state of a registry.
pub struct Instance<'a> {
    context: &'a ControlContext,
    /// Name of the service.
    name: &'a str,
    cluster: Cluster,
    state: RegistryState,
}

impl<'a> Instance<'a> {
    /// Creates the secrets and the service `name`, and stores `cluster`, to which the caller has
    /// added the registry or cache.
    pub fn create(
        context: &'a ControlContext,
        tx: &mut Transaction,
        cluster: Cluster,
        name: &'a str,
        state: RegistryState,
    ) -> Result<(), ApiError> {
        if tx.view().by_name::<Service>(name).is_some() {
            return Err(name_conflict(name));
        }
        Self { context, name, cluster, state }.reconcile(tx)
    }

    /// Returns the registry that runs as the service `name`, if any.
    pub fn load(context: &'a ControlContext, view: &View, name: &'a str) -> Option<Self> {
        let cluster = view.cluster()?.clone();
        let state = cluster.keys.as_ref()?.registries.get(name)?.clone();
        Some(Self { context, name, cluster, state })
    }

    /// Writes the objects that differ from the desired state.
    pub fn reconcile(mut self, tx: &mut Transaction) -> Result<(), ApiError> {
        let (auth, port) = self.endpoint()?;
        let upstream_url = self.cache().map(|cache| cache.url.clone());

        self.ensure_file(tx, files::CONFIG, || Ok(files::config(upstream_url.as_deref())))?;
        self.ensure_file(tx, files::HTPASSWD, || files::htpasswd(&auth))?;
        let upstream_ca = self.state.upstream_ca_pem.clone();
        if !upstream_ca.is_empty() {
            self.ensure_file(tx, files::UPSTREAM_CA, || Ok(upstream_ca))?;
        }

        self.ensure_certificate(tx, port)?;
        self.ensure_service(tx, port)?;
        self.remove_replaced_secrets(tx)?;

        let Self { mut cluster, name, state, .. } = self;
        cluster.keys.get_or_insert_default().registries.insert(name.to_owned(), state);
        if *stored_cluster(tx.view())? != cluster {
            tx.update(cluster)?;
        }
        Ok(())
    }

    fn cache(&self) -> Option<&RegistryCache> {
        self.cluster.registry_caches.iter().find(|cache| cache.service == self.name)
    }

    /// Returns the credentials and the published port.
    fn endpoint(&self) -> Result<(RegistryAuth, u32), ApiError> {
        self.find_endpoint()
            .ok_or_else(|| ApiError::Internal(format!("{} has no address", self.name)))
    }

    fn find_endpoint(&self) -> Option<(RegistryAuth, u32)> {
        if let Some(cache) = self.cache() {
            return Some((cache.auth.clone()?, cache.port));
        }

        let registry = self.cluster.registry.as_ref()?;
        let (_, port) = hosts::split(registry.hosts.first()?)?;
        Some((registry.auth.clone()?, port))
    }

    /// Returns the CA certificate that clients trust.
    fn trusted_pem(&mut self) -> &mut String {
        let Cluster { registry, registry_caches, .. } = &mut self.cluster;
        match registry_caches.iter_mut().find(|cache| cache.service == self.name) {
            Some(cache) => &mut cache.certificate_pem,
            None => &mut registry.get_or_insert_default().certificate_pem,
        }
    }

    fn secret<'v>(&self, view: &'v View, file: &str) -> Option<&'v SecretSpec> {
        view.get::<Secret>(Id::new(self.state.secret_ids.get(file)?))?.spec.as_ref()
    }

    /// Creates the secret for `file` unless it exists.
    fn ensure_file(
        &mut self,
        tx: &mut Transaction,
        file: &str,
        content: impl FnOnce() -> Result<String, ApiError>,
    ) -> Result<(), ApiError> {
        match self.secret(tx.view(), file) {
            Some(_) => Ok(()),
            None => self.replace_file(tx, file, content()?),
        }
    }

    /// Creates a secret for `file`. Its name gets a number while the replaced secret exists.
    fn replace_file(
        &mut self,
        tx: &mut Transaction,
        file: &str,
        content: String,
    ) -> Result<(), ApiError> {
        let base = file.replacen(REGISTRY_NAME, self.name, 1);
        let mut name = base.clone();
        let mut number = 1_usize;
        while tx.view().by_name::<Secret>(&name).is_some() {
            number += 1;
            name = format!("{base}-{number}");
        }

        let annotations = Some(service_spec::annotations(&name));
        let spec = SecretSpec { annotations, data: content.into_bytes(), ..SecretSpec::default() };
        let secret = Secret { id: id::random_id(), spec: Some(spec), ..Secret::default() };
        self.state.secret_ids.insert(file.to_owned(), secret.id.clone());
        secret_config::create_one(tx, secret)
    }

    /// Replaces the server certificate if it is missing, has other names or is due for renewal.
    fn ensure_certificate(&mut self, tx: &mut Transaction, port: u32) -> Result<(), ApiError> {
        let is_cache = self.cache().is_some();
        let names = if is_cache {
            hosts::LOOPBACK_NAMES.map(str::to_owned).into()
        } else {
            hosts::desired_names(tx.view(), &self.cluster, &self.state.extra_names)
        };

        let certificate = match self.usable_certificate(tx.view(), &names) {
            Some(certificate) => certificate,
            None => self.issue(tx, names.clone())?,
        };

        if !is_cache && let Some(registry) = &mut self.cluster.registry {
            registry.hosts = names.iter().map(|name| hosts::with_port(name, port)).collect();
            registry.certificate_expires_at = certificate.not_after;
        }
        Ok(())
    }

    /// Returns the current server certificate if it has exactly `names`, and is neither misdated
    /// nor due for renewal.
    fn usable_certificate(&self, view: &View, names: &[String]) -> Option<IssuedCertificate> {
        let now = self.context.clock.now();
        let secret = self.secret(view, files::CERTIFICATE)?;
        let certificate = parse_certificate(&secret.data, &secret.data).ok()?;

        let has_names = hosts::canonical(&certificate.names) == hosts::canonical(names);
        let expires_at = UnixTime::from(certificate.not_after.as_ref()?);

        // One that is not valid yet, or lives longer than some clients allow, was issued while the
        // clock was ahead, unless it was reset.
        let latest_expiry = now + self.context.clock.lag() + VALIDITY + MAX_SKEW;
        let is_from_future = certificate.valid_from() > now || expires_at > latest_expiry;
        let is_misdated = is_from_future && !self.cluster.was_created_after(now);
        (has_names && !is_misdated && expires_at > now + RENEW_BEFORE).then_some(certificate)
    }

    /// Issues a server certificate and stores it in a new secret. The first call creates the CA.
    fn issue(
        &mut self,
        tx: &mut Transaction,
        names: Vec<String>,
    ) -> Result<IssuedCertificate, ApiError> {
        let now = self.context.clock.system_time();
        if self.state.ca_key_pem.is_empty() {
            let authority = generate_authority(self.name, now).map_err(internal)?;
            self.trusted_pem().clone_from(&authority.certificate_pem);
            self.state.ca_key_pem.clone_from(&authority.key_pem);
            self.state.ca_certificate_pem = authority.certificate_pem;
        }

        let authority = HttpAuthority {
            certificate_pem: self.state.ca_certificate_pem.clone(),
            key_pem: self.state.ca_key_pem.clone().into(),
        };
        let time = self.context.clock.issue_time();
        let issued =
            issue_certificate(&authority, names, time.start, time.extension).map_err(internal)?;

        let content = format!("{}{}", issued.chain_pem, issued.key_pem);
        self.replace_file(tx, files::CERTIFICATE, content)?;
        Ok(issued)
    }

    /// Creates the service from its last spec, or corrects the fields that the controller owns.
    fn ensure_service(&mut self, tx: &mut Transaction, port: u32) -> Result<(), ApiError> {
        let before = tx.view().clone();
        let stored = before.by_name::<Service>(self.name);
        if stored.is_some_and(|service| !is_owned(service, &self.state)) {
            return Err(name_conflict(self.name));
        }

        let current = stored.and_then(|service| service.spec.as_ref());
        let mut spec = current.or(self.state.spec.as_ref()).cloned().unwrap_or_default();
        service_spec::set_owned_fields(&mut spec, port, &self.state.secret_ids);
        if current != Some(&spec) {
            let desired = Service { id: id::random_id(), spec: Some(spec), ..Service::default() };
            let desired = declarative::validate(desired)?;
            let applied = ServiceApplier::new(self.context).apply(tx, desired)?;
            ports::check_conflicts(&before, tx.view(), Id::new(&applied.id))?;
        }

        self.state.spec.clone_from(&tx.view().resolve::<Service>(self.name)?.spec);
        Ok(())
    }

    /// Removes the replaced secrets that are no longer in use.
    fn remove_replaced_secrets(&self, tx: &mut Transaction) -> Result<(), ApiError> {
        let view = tx.view().clone();
        let tasks = view.tasks_by_service(view.resolve::<Service>(self.name)?.id());
        let containers = tasks.filter(|task| !task.is_terminal()).filter_map(Task::container);
        let mounted: Vec<&str> = containers.flat_map(ContainerSpec::file_ids).collect();

        for id in secret_ids(&view, self.name) {
            let is_current = self.state.secret_ids.values().any(|current| current == id);
            let is_used =
                mounted.contains(&id) || !Secret::services_using(&view, Id::new(id)).is_empty();
            if !is_current && !is_used {
                tx.remove::<Secret>(Id::new(id))?;
            }
        }
        Ok(())
    }
}

/// Removes the service `name` and its secrets, and stores `cluster`, from which the caller has
/// removed the registry or cache.
pub fn remove(tx: &mut Transaction, mut cluster: Cluster, name: &str) -> Result<(), ApiError> {
    let view = tx.view().clone();
    let state = cluster.keys.as_mut().and_then(|keys| keys.registries.remove(name));
    let state = state.unwrap_or_default();

    if let Some(stored) = view.by_name::<Service>(name).filter(|stored| is_owned(stored, &state)) {
        service::remove_one(tx, &stored.id)?;
    }
    for id in secret_ids(&view, name) {
        secret_config::remove_one::<Secret>(tx, id)?;
    }

    Ok(tx.update(cluster)?)
}

/// Returns whether `service` runs the registry, and is not another service that has taken its name.
fn is_owned(service: &Service, state: &RegistryState) -> bool {
    let containers = service.spec.iter().filter_map(ServiceSpec::container);
    let mut ids = containers.flat_map(ContainerSpec::file_ids);
    is_system(service.labels()) || ids.any(|id| state.secret_ids.values().any(|own| own == id))
}

/// Returns the IDs of the current and replaced secrets of the service `name`.
fn secret_ids<'v>(view: &'v View, name: &str) -> Vec<&'v str> {
    view.all::<Secret>()
        .filter(|secret| {
            is_system(secret.labels()) && secret.name().split('.').next() == Some(name)
        })
        .map(|secret| secret.id.as_str())
        .collect()
}

fn internal(error: swarm_ca::CaError) -> ApiError {
    ApiError::Internal(error.to_string())
}

fn name_conflict(name: &str) -> ApiError {
    ApiError::AlreadyExists(format!("another service has the name {name}: remove it first"))
}
