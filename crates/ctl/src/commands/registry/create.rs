//! `swarmctl registry create`: deploys the registry as a regular service with a generated certificate and credentials.
//! Only managers receive the credentials.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, bail};
use clap::Args;
use swarm_api::{
    Annotations, CheckRegistryAuthRequest, ClusterRegistry, CreateSecretRequest,
    CreateServiceRequest, ListNodesRequest, NodeRole, RegistryAuth, SecretSpec, ServiceSpec,
    SetRegistryRequest, id, name,
};
use swarm_ca::registry_certificate;
use swarm_client::rollout::WaitTarget;
use tokio::time::{Instant, sleep};

use super::build_image::ensure_image;
use super::rm;
use crate::client::{Client, call, into_local_response};
use crate::commands::service;
use crate::commands::service::image;
use crate::output;
use crate::output::record::Record;
use crate::registry_auth::cluster::{OWNER_LABEL, REGISTRY_SERVICE};
use crate::view::progress::{self, TimeoutFlag};

/// Directory in which the registry container stores images.
const STORAGE_PATH: &str = "/var/lib/registry";
const DEFAULT_PORT: u16 = 5000;
/// Name of the secret that contains the registry configuration.
const CONFIG_SECRET: &str = "registry.yml";
/// Name of the secret that contains the TLS certificate and key.
const CERTIFICATE_SECRET: &str = "registry.pem";
/// Name of the secret that contains the htpasswd file.
const HTPASSWD_SECRET: &str = "registry.users";
/// The only registry account. Its password is available to managers and admins, but not to workers.
const USER: &str = "swarm";
/// Default placement constraint. The registry runs on a manager because the node that hosts it can replace any stored image.
const DEFAULT_CONSTRAINT: &str = "node.role==manager";
/// The lowest cost that bcrypt allows. The password is random, so slow hashing adds no security, and the registry
/// verifies it on every request.
const BCRYPT_COST: u32 = 4;
/// Maximum time for the registry to respond after its tasks have started.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Options for `registry create`.
#[derive(Args, Debug)]
pub struct CreateFlags {
    /// Number of tasks (more than one requires a volume shared by all nodes)
    #[arg(long, value_name = "N", default_value_t = 1)]
    replicas: u64,
    /// Image storage: a volume name, a directory shared by all nodes (e.g., /mnt/shared), or a mount specification as in
    /// 'service create --mount' (default: the node-local volume "registry")
    #[arg(long, value_name = "VOLUME")]
    volume: Option<String>,
    /// Registry image (default: built locally from the Debian package)
    #[arg(long, value_name = "IMAGE")]
    image: Option<String>,
    /// Placement constraints (the node that runs the registry can modify any stored image)
    #[arg(long, value_name = "CONSTRAINT", default_value = DEFAULT_CONSTRAINT)]
    constraint: Vec<String>,
    /// Port to publish on all nodes
    #[arg(long, default_value_t = DEFAULT_PORT)]
    port: u16,
    /// Additional hostname that clients outside the cluster use to reach the registry
    #[arg(long, value_name = "NAME")]
    host: Vec<String>,
    #[command(flatten)]
    timeout: TimeoutFlag,
}

impl CreateFlags {
    /// Creates the registry, waits until it responds, and prints the prefix for its image names.
    pub async fn run(self, client: &Client) -> Result<()> {
        if self.replicas == 0 {
            bail!("--replicas must be at least 1");
        }
        if self.replicas > 1 && self.volume.is_none() {
            bail!(
                "{} replicas require shared storage: use --volume to specify a volume shared by \
                 all nodes",
                self.replicas
            );
        }
        let names = self.hostnames(client).await?;
        let with_port = |name: &String| match name.contains(':') {
            true => format!("[{name}]:{}", self.port),
            false => format!("{name}:{}", self.port),
        };
        let hosts: Vec<String> = names.iter().map(with_port).collect();
        let (certificate_pem, key) = registry_certificate(names, SystemTime::now())?;
        let auth = RegistryAuth {
            registry: hosts[0].clone(),
            username: USER.to_owned(),
            password: id::random_id(),
            ..RegistryAuth::default()
        };
        let secret_files = [
            (CONFIG_SECRET, registry_config()),
            (CERTIFICATE_SECRET, format!("{certificate_pem}{}", *key)),
            (HTPASSWD_SECRET, format!("{USER}:{}\n", bcrypt::hash(&auth.password, BCRYPT_COST)?)),
        ];
        let image = match &self.image {
            Some(image) => image.clone(),
            None => ensure_image(client).await?.to_owned(),
        };
        let mut spec = self.service_spec(&image)?;
        let registry = ClusterRegistry { hosts, certificate_pem, auth: Some(auth.clone()) };
        call!(client, set_registry, SetRegistryRequest { registry: Some(registry) })?;
        let service_id = match create_service(client, secret_files, &mut spec).await {
            Ok(service_id) => service_id,
            Err(error) => {
                // Clean up so that leftover objects do not block the next attempt.
                if let Err(cleanup) = rm::remove(client).await {
                    output::diagnostic(format_args!(
                        "failed to clean up: {cleanup:#}; run 'swarmctl registry rm'"
                    ));
                }
                return Err(error);
            }
        };
        let targets = vec![WaitTarget::converge(&service_id, REGISTRY_SERVICE)];
        progress::wait(client, targets, self.timeout.to_wait_options(false)).await?;
        wait_until_ready(client, &auth).await?;
        Ok(output::line(format_args!("{}/", auth.registry))?)
    }

    /// Returns the hostnames of the registry, starting with the loopback names that work on every node. External clients
    /// connect through a manager.
    async fn hostnames(&self, client: &Client) -> Result<Vec<String>> {
        let request =
            ListNodesRequest { roles: vec![NodeRole::Manager.into()], ..Default::default() };
        let managers = call!(client, list_nodes, request)?.nodes;
        let manager_names = managers.iter().flat_map(|node| {
            let address = node.status.as_ref().map(|status| status.addr.clone());
            [Some(node.hostname().to_owned()), address]
        });
        let loopback = ["localhost", "127.0.0.1"].map(str::to_owned).into_iter();
        let is_valid =
            |text: &String| name::validate_container_hostname(text).is_ok() || text.contains(':');
        let candidates = loopback.chain(self.host.iter().cloned()).chain(manager_names.flatten());
        let mut names: Vec<String> = Vec::new();
        for name in candidates.filter(is_valid) {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        Ok(names)
    }

    fn service_spec(&self, image: &str) -> Result<ServiceSpec> {
        let mount = match self.volume.as_deref().unwrap_or(REGISTRY_SERVICE) {
            mount_spec if mount_spec.contains('=') => mount_spec.to_owned(),
            path if path.starts_with('/') => format!("type=bind,source={path}"),
            name => format!("type=volume,source={name}"),
        };
        let secret_flag = |file| format!("source={file},target={file},mode=0400");
        let config_path = format!("/run/secrets/{CONFIG_SECRET}");
        let constraints = self.constraint.iter().flat_map(|rule| ["--constraint", rule.as_str()]);
        let constraints: Vec<&str> = constraints.collect();
        let flags = [
            "--name",
            REGISTRY_SERVICE,
            "--label",
            &format!("{OWNER_LABEL}=true"),
            "--replicas",
            &self.replicas.to_string(),
            "--publish",
            &format!("{}:{DEFAULT_PORT}", self.port),
            "--mount",
            &format!("{mount},target={STORAGE_PATH}"),
            "--secret",
            &secret_flag(CONFIG_SECRET),
            "--secret",
            &secret_flag(CERTIFICATE_SECRET),
            "--secret",
            &secret_flag(HTPASSWD_SECRET),
            image,
            "serve",
            &config_path,
        ];
        service::spec_from_args(&[&constraints[..], &flags].concat())
    }
}

/// Creates the secrets and the service. Returns the service ID.
async fn create_service(
    client: &Client,
    secret_files: [(&str, String); 3],
    spec: &mut ServiceSpec,
) -> Result<String> {
    for (name, text) in secret_files {
        let labels = BTreeMap::from([(OWNER_LABEL.to_owned(), "true".to_owned())]);
        let spec = SecretSpec {
            annotations: Some(Annotations { name: name.to_owned(), labels }),
            data: text.into_bytes(),
            ..SecretSpec::default()
        };
        call!(client, create_secret, CreateSecretRequest { spec: Some(spec) })?;
    }
    image::pin(client, spec).await?;
    let request = CreateServiceRequest {
        spec: Some(spec.clone()),
        registry_auth: None,
        ..Default::default()
    };
    let response = call!(client, create_service, request)?;
    service::print_warnings(&response.warnings);
    Ok(response.service.unwrap_or_default().id)
}

/// Returns the registry configuration as JSON, which is also valid YAML.
fn registry_config() -> String {
    let (certificate_path, htpasswd_path) =
        (format!("/run/secrets/{CERTIFICATE_SECRET}"), format!("/run/secrets/{HTPASSWD_SECRET}"));
    let enabled = |key| Record::new().set(key, true);
    let log = Record::new().set("level", "error").set("accesslog", enabled("disabled"));
    let filesystem = Record::new().set("rootdirectory", STORAGE_PATH);
    let storage = Record::new().set("filesystem", filesystem).set("delete", enabled("enabled"));
    let tls = Record::new().set("certificate", &certificate_path).set("key", &certificate_path);
    // All replicas must share this secret because the requests of one upload can reach different replicas.
    let http = Record::new().set("secret", id::random_id());
    let htpasswd = Record::new().set("realm", REGISTRY_SERVICE).set("path", htpasswd_path);
    Record::new()
        .set("version", "0.1")
        .set("log", log)
        .set("storage", storage)
        .set("http", http.set("addr", format!(":{DEFAULT_PORT}")).set("tls", tls))
        .set("auth", Record::new().set("htpasswd", htpasswd))
        .to_string()
}

/// Polls the registry until it accepts `auth`. The first attempts may fail because the registry's certificate and
/// credentials are still propagating to the nodes.
async fn wait_until_ready(client: &Client, auth: &RegistryAuth) -> Result<()> {
    let started = Instant::now();
    loop {
        let request = CheckRegistryAuthRequest { auth: Some(auth.clone()) };
        match into_local_response(client.images().check_registry_auth(request).await) {
            Ok(_) => return Ok(()),
            Err(error) if started.elapsed() >= STARTUP_TIMEOUT => {
                return Err(error)
                    .context("registry tasks are running but are not reachable from this node");
            }
            Err(_) => sleep(RETRY_DELAY).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        flags: CreateFlags,
    }

    fn mount(volume: &[&str]) -> swarm_api::Mount {
        let cli = TestCli::parse_from(std::iter::once(&"create").chain(volume));
        let spec = cli.flags.service_spec("registry:2").unwrap();
        spec.task.unwrap().container.unwrap().mounts.remove(0)
    }

    #[test]
    fn volume_flag_accepts_name_path_or_mount() {
        assert_eq!(mount(&[]).source, REGISTRY_SERVICE);
        assert_eq!(mount(&["--volume", "own"]).source, "own");
        let dir = mount(&["--volume", "/mnt/shared"]);
        assert_eq!((dir.source.as_str(), dir.target.as_str()), ("/mnt/shared", STORAGE_PATH));
        let text = "type=volume,source=nfs,volume-opt=type=nfs,volume-opt=device=:/images,\
                    volume-opt=o=addr=10.0.0.9";
        assert_eq!(mount(&["--volume", text]).source, "nfs");
    }
}
