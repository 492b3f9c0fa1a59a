//! Validation of a stack spec before any object is written.

use std::collections::BTreeSet;

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::stack::NAMESPACE_LABEL;
use swarm_api::*;
use swarm_raft_store::View;

use crate::operator::ownership::stack_name;
use crate::{network, secret_config, service};

/// An object as declared in a stack spec. It has no ID.
pub struct Declared<T> {
    pub object: T,
    /// Whether the object must already exist and is not part of the stack.
    pub external: bool,
    /// Source position that prefixes errors.
    pub location: String,
    /// Whether the data of a secret or config is only the SHA-256 digest of the actual data.
    pub is_digest: bool,
    /// Whether a secret or config has no data, and keeps its current version.
    pub is_kept: bool,
}

/// A stack spec with defaults applied that has passed all validation that does not require the
/// store.
pub struct DeclaredStack {
    pub name: String,
    pub services: Vec<Declared<Service>>,
    pub networks: Vec<Declared<Network>>,
    pub secrets: Vec<Declared<Secret>>,
    pub configs: Vec<Declared<Config>>,
    pub sources: Vec<ComposeFile>,
    pub profiles: Vec<String>,
    pub inputs: Option<StackInputs>,
    pub update_snapshots: u32,
}

/// The treatment of a secret or config that is declared without data.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OmittedFiles {
    /// The file keeps its current version.
    Keep,
    Reject,
}

impl DeclaredStack {
    /// Validates `spec` and adds the namespace label to its objects.
    pub fn new(
        client: Option<&ApiClient>,
        spec: StackSpec,
        omitted_files: OmittedFiles,
    ) -> Result<Self, ApiError> {
        name::validate_service(&spec.name)
            .map_err(|error| ApiError::Invalid(format!("stack: {error}")))?;
        spec.check_size().map_err(|error| ApiError::Invalid(error.to_string()))?;

        let StackSpec {
            name,
            services,
            networks,
            secrets,
            configs,
            sources,
            profiles,
            inputs,
            update_snapshots,
        } = spec;
        if services.is_empty() {
            return Err(ApiError::Invalid(format!("stack {name} does not declare any services")));
        }
        let count = services.len() + networks.len() + secrets.len() + configs.len();
        service::batch::check_count(client, count)?;

        // The declarations of secrets and configs are different types with the same fields.
        macro_rules! files {
            ($declarations:ident, $type:ident) => {
                $declarations.into_iter().map(|declaration| {
                    let mut spec = declaration.spec.unwrap_or_default();
                    add_stack_label(&mut spec.annotations, &name);
                    // A client sends a large file separately, and only its digest here.
                    let is_digest = spec.data.is_empty() && !declaration.sha256.is_empty();
                    if is_digest {
                        spec.data = declaration.sha256;
                    }
                    let is_kept = omitted_files == OmittedFiles::Keep && spec.data.is_empty();
                    let object = $type { spec: Some(spec), ..$type::default() };
                    Declared {
                        object,
                        external: declaration.external,
                        location: declaration.location,
                        is_digest,
                        is_kept,
                    }
                })
            };
        }

        let networks =
            networks.into_iter().map(|NetworkDeclaration { spec, external, location }| {
                let mut spec = spec.unwrap_or_default();
                add_stack_label(&mut spec.annotations, &name);
                let object = Network { spec: Some(spec), ..Network::default() };
                Declared { object, external, location, is_digest: false, is_kept: false }
            });

        let services =
            services.into_iter().map(|ServiceDeclaration { spec, registry_auth, location }| {
                let mut spec = spec.unwrap_or_default();
                add_stack_label(&mut spec.annotations, &name);
                let object = Service { spec: Some(spec), registry_auth, ..Service::default() };
                Declared { object, external: false, location, is_digest: false, is_kept: false }
            });

        Ok(Self {
            services: validate_all(services, service::declarative::validate)?,
            networks: validate_all(networks, |network| {
                let spec = network::validate_spec(network.spec.unwrap_or_default())?;
                Ok(Network { spec: Some(spec), ..Network::default() })
            })?,
            secrets: validate_all(files!(secrets, Secret), validate_file)?,
            configs: validate_all(files!(configs, Config), validate_file)?,
            name,
            sources,
            profiles,
            inputs,
            update_snapshots,
        })
    }

    /// Rejects missing external objects and names that belong to another stack. The error lists all
    /// of them.
    pub fn check_names(&self, view: &View) -> Result<(), ApiError> {
        let stack = &self.name;
        let mut errors = Vec::new();
        collect_name_errors(&mut errors, view, &self.networks, |current| {
            // Reusing the network would expose this stack's services to the stack that created it.
            let owner = stack_name(current);
            if owner.is_empty() || owner == stack {
                return None;
            }
            Some(format!(
                "network {} exists and belongs to stack {owner}: remove it, or declare it as \
                 external to share it",
                current.name()
            ))
        });

        // An existing secret or config is never a conflict, because other data becomes a new
        // version.
        collect_name_errors(&mut errors, view, &self.secrets, |_| None);
        collect_name_errors(&mut errors, view, &self.configs, |_| None);

        collect_name_errors(&mut errors, view, &self.services, |current| {
            if stack_name(current) == stack {
                return None;
            }
            Some(format!(
                "service {} already exists and does not belong to stack {stack}: remove it or use \
                 a different stack name",
                current.name()
            ))
        });

        if errors.is_empty() { Ok(()) } else { Err(ApiError::Conflict(errors.join("\n"))) }
    }
}

fn add_stack_label(annotations: &mut Option<Annotations>, stack: &str) {
    annotations.get_or_insert_default().labels.insert(NAMESPACE_LABEL.into(), stack.into());
}

fn validate_file<T: secret_config::SecretOrConfig>(file: T) -> Result<T, ApiError> {
    secret_config::validate(&file)?;
    Ok(file)
}

/// Applies `validate` to every object that is not external, and rejects duplicate names.
fn validate_all<T: Stored>(
    declarations: impl Iterator<Item = Declared<T>>,
    validate: impl Fn(T) -> Result<T, ApiError>,
) -> Result<Vec<Declared<T>>, ApiError> {
    let mut names = BTreeSet::new();
    let mut validated = Vec::new();

    for mut declared in declarations {
        if declared.external {
            validated.push(declared);
            continue;
        }

        let name = declared.object.name();
        if !names.insert(name.to_owned()) {
            let message = format!("{} {name} is declared twice", T::NOUN);
            return Err(ApiError::Invalid(message).at(&declared.location));
        }

        if declared.is_digest || declared.is_kept {
            // The data behind a digest is validated when it is uploaded.
            name::validate_secret_or_config(name)
                .map_err(|error| ApiError::Invalid(error.to_string()).at(&declared.location))?;
        } else {
            declared.object =
                validate(declared.object).map_err(|error| error.at(&declared.location))?;
        }
        validated.push(declared);
    }
    Ok(validated)
}

/// Adds an error for each missing external object, and for each existing object for which
/// `conflict` returns a message.
fn collect_name_errors<T: Stored>(
    errors: &mut Vec<String>,
    view: &View,
    declarations: &[Declared<T>],
    conflict: impl Fn(&T) -> Option<String>,
) {
    for Declared { object, external, location, .. } in declarations {
        let noun = T::NOUN;
        let name = object.name();
        let is_network = T::KIND == Kind::Network;
        let is_predefined = is_network && name::is_predefined_network(name);

        let message = match view.by_name::<T>(name) {
            Some(current) if !external => conflict(current),
            None if *external && !is_predefined => {
                let file_argument = if is_network { "" } else { " FILE" };
                Some(format!(
                    "{noun} \"{name}\" is declared as external, but could not be found: create it \
                     with 'swarmctl {noun} create {name}{file_argument}' before the stack is \
                     deployed"
                ))
            }
            _ => None,
        };
        errors.extend(message.map(|message| ApiError::Conflict(message).at(location).to_string()));
    }
}
