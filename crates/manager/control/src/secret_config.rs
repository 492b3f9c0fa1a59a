//! Logic shared by secrets and configs: names must be valid file names, data is size-limited and
//! immutable, and objects in use by a service cannot be removed.

use swarm_access::error::ApiError;
use swarm_api::id::Id;
use swarm_api::ingress::route::effective_routes;
use swarm_api::{Annotations, Config, HttpRoute, Secret, Service, Version, limits, name};
use swarm_raft_store::{Transaction, View};
use swarm_template as template;

use crate::context::ControlContext;
use crate::write::Updatable;
use crate::{in_use, operator};

/// A secret or a config.
pub trait SecretOrConfig: Updatable {
    /// Data size limit in bytes.
    const MAX_DATA_BYTES: usize;

    /// Returns the spec's annotations and data.
    fn annotations_and_data(&self) -> Option<(&Annotations, &[u8])>;
    /// Returns the driver that expands the data for each task, or an empty string if the data is
    /// not a template.
    fn template_driver(&self) -> &str;
    /// Returns the original name if this is a renamed version, such as `key` for `key-2` or
    /// `key.old`. Otherwise returns an empty string.
    fn version_of(&self) -> &str;
    /// Returns a copy with the labels of `desired`. If other fields differ, returns their names as
    /// the error.
    fn with_labels_from(&self, desired: &Self) -> Result<Self, Vec<&'static str>>;
    /// Returns the names of the services that use the object.
    fn services_using(view: &View, id: &Id<Self>) -> Vec<String>;
}

/// Implements [`SecretOrConfig`]. `$users` is the view's index of the services that mount the
/// object, `$refs` is the container's list of such mounts, and `$id` is the ID field of an entry.
macro_rules! secret_or_config {
    ($type:ident, $limit:expr, $users:ident, $refs:ident, $id:ident) => {
        impl SecretOrConfig for $type {
            const MAX_DATA_BYTES: usize = $limit;

            fn annotations_and_data(&self) -> Option<(&Annotations, &[u8])> {
                let spec = self.spec.as_ref()?;
                Some((spec.annotations.as_ref()?, &spec.data))
            }

            fn template_driver(&self) -> &str {
                self.spec.as_ref().map_or("", |spec| &spec.template_driver)
            }

            fn version_of(&self) -> &str {
                &self.version_of
            }

            fn with_labels_from(&self, desired: &Self) -> Result<Self, Vec<&'static str>> {
                let mut new = self.clone();
                let spec = new.spec.get_or_insert_default();
                let mut desired = desired.spec.clone().unwrap_or_default();

                // Label-only updates may omit the data, because responses can have it redacted.
                if desired.data.is_empty() {
                    desired.data.clone_from(&spec.data);
                    if desired.template_driver.is_empty() {
                        desired.template_driver.clone_from(&spec.template_driver);
                    }
                }

                // Apply the new labels. Any difference that remains is in an immutable field.
                let current = spec.annotations.get_or_insert_default();
                let requested = desired.annotations.get_or_insert_default();
                current.labels.clone_from(&requested.labels);

                let mut differences = Vec::new();
                if current.name != requested.name {
                    differences.push("name");
                }
                if spec.data != desired.data {
                    differences.push("data");
                }
                if spec.template_driver != desired.template_driver {
                    differences.push("template driver");
                }
                if *spec == desired { Ok(new) } else { Err(differences) }
            }

            fn services_using(view: &View, id: &Id<Self>) -> Vec<String> {
                // The index covers mounts, but not the secrets that routes refer to.
                let mut users: Vec<&Service> = view.$users(id).collect();
                for service in view.all::<Service>() {
                    if routes_use_secret(view, effective_routes(service), id)
                        && !users.iter().any(|user| user.id == service.id)
                    {
                        users.push(service);
                    }
                }

                in_use::service_names(users.into_iter(), view, |spec| {
                    let mut mounts = spec.container().into_iter().flat_map(|c| &c.$refs);
                    mounts.any(|mount| mount.$id() == id)
                        || routes_use_secret(view, &spec.routes, id)
                })
            }
        }
    };
}

secret_or_config!(Secret, limits::SECRET_SIZE_LIMIT, services_using_secret, secrets, secret_id);
secret_or_config!(Config, limits::CONFIG_SIZE_LIMIT, services_using_config, configs, config_id);

fn routes_use_secret(view: &View, routes: &[HttpRoute], id: &str) -> bool {
    in_use::route_secrets(view, routes).any(|secret_id| secret_id == id)
}

/// Validates and stores the object that `build` creates for a new ID.
pub async fn create<T: SecretOrConfig>(
    context: &ControlContext,
    build: impl FnOnce(String) -> T,
) -> Result<T, ApiError> {
    let id = context.nth_new_id(0);
    let new = build(id.clone());
    validate(&new)?;
    context.write_idempotent(|tx| create_one(tx, new.clone())).await?;
    context.read_back(Id::new(&id))
}

/// Stores an object that has passed [`validate`].
pub fn create_one<T: SecretOrConfig>(tx: &mut Transaction, new: T) -> Result<(), ApiError> {
    Ok(tx.create(new)?)
}

/// Validates the name and data of a new object.
pub fn validate<T: SecretOrConfig>(new: &T) -> Result<(), ApiError> {
    let Some((annotations, data)) = new.annotations_and_data() else {
        return Err(ApiError::Invalid(format!("{} name must be provided", T::NOUN)));
    };
    name::validate_secret_or_config(&annotations.name)
        .map_err(|error| ApiError::Invalid(error.to_string()))?;

    if data.is_empty() || data.len() >= T::MAX_DATA_BYTES {
        return Err(ApiError::Invalid(format!(
            "{noun} data must be larger than 0 and less than {limit} bytes: {noun} {name} has \
             {have}",
            noun = T::NOUN,
            limit = T::MAX_DATA_BYTES,
            name = annotations.name,
            have = data.len()
        )));
    }

    let driver = new.template_driver();
    if driver.is_empty() {
        return Ok(());
    }

    let problem = if driver != template::DRIVER {
        format!("unknown template driver {driver}: expected {}", template::DRIVER)
    } else if let Err(error) = template::check_data(data) {
        format!("invalid template: {error}")
    } else {
        return Ok(());
    };
    Err(ApiError::Invalid(format!("{} {}: {problem}", T::NOUN, annotations.name)))
}

/// Replaces the labels. All other fields are immutable.
pub async fn update<T: SecretOrConfig>(
    context: &ControlContext,
    reference: &str,
    version: Option<Version>,
    desired: Option<T>,
) -> Result<T, ApiError> {
    let Some(desired) = desired else {
        return Err(ApiError::Invalid(format!("{} {reference}: spec must be provided", T::NOUN)));
    };

    context
        .update_object(reference, |tx| {
            let stored = tx.view().resolve::<T>(reference)?;
            // Comparing the data would let an unauthorized caller guess its content.
            operator::check_readable(context.client.as_ref(), stored)?;

            // Docker's clients match this exact error message, so unlike the error of `relabel`, it
            // cannot name the fields that differ.
            let mut new = stored
                .with_labels_from(&desired)
                .map_err(|_| ApiError::Invalid("only updates to Labels are allowed".to_owned()))?;

            context.set_expected_version(tx.view(), &mut new, version);
            let id = new.id().to_owned();
            tx.update(new)?;
            Ok(id)
        })
        .await
}

/// Returns `stored` with the labels of `desired`. Fails if any other field differs.
pub fn relabel<T: SecretOrConfig>(stored: &T, desired: &T) -> Result<T, ApiError> {
    stored.with_labels_from(desired).map_err(|differences| {
        ApiError::Invalid(format!(
            "{} {}: only updates to Labels are allowed; cannot change {}",
            T::NOUN,
            stored.name(),
            differences.join(" and ")
        ))
    })
}

/// Removes the object unless a service uses it.
pub fn remove_one<T: SecretOrConfig>(
    tx: &mut Transaction,
    reference: &str,
) -> Result<(), ApiError> {
    let stored = tx.view().resolve::<T>(reference)?;
    let id = stored.id().to_owned();
    let name = stored.name().to_owned();

    let service_names = T::services_using(tx.view(), &id);
    if !service_names.is_empty() {
        let services = if service_names.len() == 1 { "service" } else { "services" };
        return Err(ApiError::Conflict(format!(
            "{} '{name}' is in use by the following {services}: {}",
            T::NOUN,
            service_names.join(", ")
        )));
    }

    if T::KIND == swarm_api::Kind::Secret
        && let Some((_, stack)) =
            in_use::follow_secrets(tx.view()).find(|(secret, _)| *secret == name)
    {
        return Err(ApiError::Conflict(format!(
            "secret '{name}' is in use by stack {stack} to follow its repository"
        )));
    }

    Ok(tx.remove::<T>(&id)?)
}
