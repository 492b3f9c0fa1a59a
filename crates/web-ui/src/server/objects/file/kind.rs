//! The differences between secrets and configs.

use swarm_api::limits::{CONFIG_SIZE_LIMIT, SECRET_SIZE_LIMIT};
use swarm_api::object::Stored;
use swarm_api::{Annotations, ConfigSpec, ContainerSpec, FileTarget, Meta, SecretSpec};
use swarm_client::{CallError, Client, call};
use swarm_rpc::{
    CreateConfigRequest, CreateSecretRequest, ListConfigsRequest, ListSecretsRequest,
    RemoveConfigRequest, RemoveSecretRequest, UpdateConfigDataRequest, UpdateDataResponse,
    UpdateSecretDataRequest,
};

/// One version of a secret or config.
#[derive(Debug, Default)]
pub struct File {
    pub id: String,
    pub name: String,
    /// Name that all versions share.
    pub base_name: String,
    pub annotations: Annotations,
    pub meta: Meta,
    /// Content of a config. `None` for a secret, and if the user may not read it.
    pub data: Option<Vec<u8>>,
}

impl File {
    fn new(object: &impl Stored, version_of: &str) -> Self {
        let name = object.name().to_owned();
        let labels = object.labels().cloned().unwrap_or_default();
        Self {
            id: object.id().into(),
            base_name: if version_of.is_empty() { name.clone() } else { version_of.to_owned() },
            annotations: Annotations { name: name.clone(), labels },
            name,
            meta: object.meta().copied().unwrap_or_default(),
            data: None,
        }
    }
}

/// A kind of file that tasks receive.
pub trait Kind: Send + Sync + 'static {
    const NOUN: &'static str;
    const PLURAL: &'static str;
    /// Maximum size of the data in bytes.
    const SIZE_LIMIT: usize;

    /// Returns the ID of each file that a container uses, with its path or variable.
    fn references(container: &ContainerSpec) -> Vec<(&str, String)>;
    /// Lists all versions of all files.
    fn list(client: &Client) -> impl Future<Output = Result<Vec<File>, CallError>> + Send;
    /// Creates a file.
    fn create(
        client: &Client,
        annotations: Annotations,
        data: Vec<u8>,
    ) -> impl Future<Output = Result<(), CallError>> + Send;
    /// Creates a version and updates the services that use the file.
    fn update(
        client: &Client,
        name: String,
        data: Vec<u8>,
    ) -> impl Future<Output = Result<UpdateDataResponse, CallError>> + Send;
    /// Removes a file.
    fn remove(client: &Client, name: String) -> impl Future<Output = Result<(), CallError>> + Send;
}

fn file_name(target: Option<&FileTarget>) -> String {
    target.map(|target| format!("file {}", target.name)).unwrap_or_default()
}

/// Marker for secrets.
pub struct Secrets;

impl Kind for Secrets {
    const NOUN: &'static str = "secret";
    const PLURAL: &'static str = "secrets";
    const SIZE_LIMIT: usize = SECRET_SIZE_LIMIT;

    fn references(container: &ContainerSpec) -> Vec<(&str, String)> {
        let references = container.secrets.iter().map(|secret| match &secret.env {
            Some(env) => (secret.secret_id.as_str(), format!("variable {}", env.name)),
            None => (secret.secret_id.as_str(), file_name(secret.file.as_ref())),
        });
        references.collect()
    }

    async fn list(client: &Client) -> Result<Vec<File>, CallError> {
        let secrets = call!(client, list_secrets, ListSecretsRequest::default())?.secrets;
        Ok(secrets.iter().map(|secret| File::new(secret, &secret.version_of)).collect())
    }

    async fn create(
        client: &Client,
        annotations: Annotations,
        data: Vec<u8>,
    ) -> Result<(), CallError> {
        let spec = SecretSpec { annotations: Some(annotations), data, ..SecretSpec::default() };
        call!(client, create_secret, CreateSecretRequest { spec: Some(spec) }).map(drop)
    }

    async fn update(
        client: &Client,
        secret: String,
        data: Vec<u8>,
    ) -> Result<UpdateDataResponse, CallError> {
        call!(client, update_secret_data, UpdateSecretDataRequest { secret, data, sops: None })
    }

    async fn remove(client: &Client, secret: String) -> Result<(), CallError> {
        call!(client, remove_secret, RemoveSecretRequest { secret, may_remove_stack: false })
            .map(drop)
    }
}

/// Marker for configs.
pub struct Configs;

impl Kind for Configs {
    const NOUN: &'static str = "config";
    const PLURAL: &'static str = "configs";
    const SIZE_LIMIT: usize = CONFIG_SIZE_LIMIT;

    fn references(container: &ContainerSpec) -> Vec<(&str, String)> {
        let configs = container.configs.iter();
        configs.map(|config| (config.config_id.as_str(), file_name(config.file.as_ref()))).collect()
    }

    async fn list(client: &Client) -> Result<Vec<File>, CallError> {
        let configs = call!(client, list_configs, ListConfigsRequest::default())?.configs;
        let files = configs.into_iter().map(|config| {
            let file = File::new(&config, &config.version_of);
            File { data: config.spec.map(|spec| spec.data).filter(|data| !data.is_empty()), ..file }
        });
        Ok(files.collect())
    }

    async fn create(
        client: &Client,
        annotations: Annotations,
        data: Vec<u8>,
    ) -> Result<(), CallError> {
        let spec = ConfigSpec { annotations: Some(annotations), data, ..ConfigSpec::default() };
        call!(client, create_config, CreateConfigRequest { spec: Some(spec) }).map(drop)
    }

    async fn update(
        client: &Client,
        config: String,
        data: Vec<u8>,
    ) -> Result<UpdateDataResponse, CallError> {
        call!(client, update_config_data, UpdateConfigDataRequest { config, data })
    }

    async fn remove(client: &Client, config: String) -> Result<(), CallError> {
        call!(client, remove_config, RemoveConfigRequest { config, may_remove_stack: false })
            .map(drop)
    }
}
