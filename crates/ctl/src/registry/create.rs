//! `swarmctl registry create`: an ordinary service, a certificate and a login. Only managers receive the login.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, bail};
use clap::Args;
use serde_json::json;
use swarm_api::{
    Annotations, CheckRegistryAuthRequest, ClusterRegistry, CreateSecretRequest,
    CreateServiceRequest, ListNodesRequest, NodeRole, RegistryAuth, SecretSpec, ServiceSpec,
    SetRegistryRequest, id, name,
};
use swarm_ca::registry_certificate;
use tokio::time::{Instant, sleep};

use super::build_image::ensure_image;
use super::rm;
use crate::client::{Client, call, local_response};
use crate::progress::{self, TimeoutFlag, WaitTarget};
use crate::registry_auth::cluster::{LABEL, NAME};
use crate::service::image;
use crate::{output, service};

/// Where it keeps its images within its container, and the port that it listens on there.
const STORAGE_PATH: &str = "/var/lib/registry";
const PORT: u16 = 5000;
/// Its files, which are secrets of the cluster: what it is to do, its certificate with the key, and who may use it.
const CONFIG_SECRET: &str = "registry.yml";
const CERTIFICATE_SECRET: &str = "registry.pem";
const HTPASSWD_SECRET: &str = "registry.users";
/// The registry's only user. Managers and admins have its password; workers do not.
const USER: &str = "swarm";
/// The node that runs the registry can replace any image in it, so that is a manager by default.
const DEFAULT_CONSTRAINT: &str = "node.role==manager";
/// The least that there is: the password is random, so that nobody can guess it, and it is checked with each request.
const HASH_COST: u32 = 4;
/// The registry answers soon after its start.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Flags of `registry create`.
#[derive(Args, Debug)]
pub struct CreateFlags {
    /// Number of tasks; several need a volume that all nodes share
    #[arg(long, value_name = "N", default_value_t = 1)]
    replicas: u64,
    /// Volume for the images (default: registry, on the node that runs it), a folder of all nodes such as
    /// /mnt/shared, or type=volume,source=…,volume-opt=… as in 'service create --mount'
    #[arg(long, value_name = "VOLUME")]
    volume: Option<String>,
    /// Image of the registry (default: one made here of Debian's package)
    #[arg(long, value_name = "IMAGE")]
    image: Option<String>,
    /// Placement constraint; repeatable. The node that runs the registry controls all images in it
    #[arg(long, value_name = "CONSTRAINT", default_value = DEFAULT_CONSTRAINT)]
    constraint: Vec<String>,
    /// Port on all nodes
    #[arg(long, default_value_t = PORT)]
    port: u16,
    /// Further name by which machines that are no nodes reach it; repeatable
    #[arg(long, value_name = "NAME")]
    host: Vec<String>,
    #[command(flatten)]
    timeout: TimeoutFlag,
}

impl CreateFlags {
    /// Makes it, waits until it answers, and shows how images there are called.
    pub async fn run(self, client: &Client) -> Result<()> {
        if self.replicas == 0 {
            bail!("a registry needs a task: --replicas must be at least 1");
        }
        if self.replicas > 1 && self.volume.is_none() {
            bail!(
                "each of {} tasks would have images of its own: name a volume that all nodes \
                 share with --volume",
                self.replicas
            );
        }
        let names = self.hostnames(client).await?;
        let host = |name: &String| match name.contains(':') {
            true => format!("[{name}]:{}", self.port),
            false => format!("{name}:{}", self.port),
        };
        let hosts: Vec<String> = names.iter().map(host).collect();
        let (certificate_pem, key) = registry_certificate(names, SystemTime::now())?;
        let auth = RegistryAuth {
            registry: hosts[0].clone(),
            username: USER.to_owned(),
            password: id::random_id(),
            ..RegistryAuth::default()
        };
        let files = [
            (CONFIG_SECRET, config()),
            (CERTIFICATE_SECRET, format!("{certificate_pem}{}", *key)),
            (HTPASSWD_SECRET, format!("{USER}:{}\n", bcrypt::hash(&auth.password, HASH_COST)?)),
        ];
        let image = match &self.image {
            Some(image) => image.clone(),
            None => ensure_image(client).await?.to_owned(),
        };
        let mut spec = self.spec(&image)?;
        let registry = ClusterRegistry { hosts, certificate_pem, auth: Some(auth.clone()) };
        call!(client, set_registry, SetRegistryRequest { registry: Some(registry) })?;
        let service_id = match create_service(client, files, &mut spec).await {
            Ok(service_id) => service_id,
            Err(error) => {
                // What is left of it would be in the way of the next attempt.
                rm::remove(client).await?;
                return Err(error);
            }
        };
        let targets = vec![WaitTarget::converge(&service_id, NAME)];
        progress::wait(client, targets, self.timeout.options(false)).await?;
        wait_until_ready(client, &auth).await?;
        Ok(output::line(format_args!("{}/", auth.registry))?)
    }

    /// Its names, those of every node first. Whoever is no node reaches it through a manager.
    async fn hostnames(&self, client: &Client) -> Result<Vec<String>> {
        let request =
            ListNodesRequest { roles: vec![NodeRole::Manager.into()], ..Default::default() };
        let managers = call!(client, list_nodes, request)?.nodes;
        let manager_names = managers.iter().flat_map(|node| {
            let address = node.status.as_ref().map(|status| status.addr.clone());
            [Some(node.hostname().to_owned()), address]
        });
        let loopback = ["localhost", "127.0.0.1"].map(str::to_owned).into_iter();
        let is_valid = |text: &String| name::validate_hostname(text).is_ok() || text.contains(':');
        let candidates = loopback.chain(self.host.iter().cloned()).chain(manager_names.flatten());
        let mut names: Vec<String> = Vec::new();
        for name in candidates.filter(is_valid) {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        Ok(names)
    }

    fn spec(&self, image: &str) -> Result<ServiceSpec> {
        let mount = match self.volume.as_deref().unwrap_or(NAME) {
            mount_spec if mount_spec.contains('=') => mount_spec.to_owned(),
            path if path.starts_with('/') => format!("type=bind,source={path}"),
            name => format!("type=volume,source={name}"),
        };
        let secret = |file| format!("source={file},target={file},mode=0400");
        let config = format!("/run/secrets/{CONFIG_SECRET}");
        let constraints = self.constraint.iter().flat_map(|rule| ["--constraint", rule.as_str()]);
        let constraints: Vec<&str> = constraints.collect();
        let flags = [
            "--name",
            NAME,
            "--label",
            &format!("{LABEL}=true"),
            "--replicas",
            &self.replicas.to_string(),
            "--publish",
            &format!("{}:{PORT}", self.port),
            "--mount",
            &format!("{mount},target={STORAGE_PATH}"),
            "--secret",
            &secret(CONFIG_SECRET),
            "--secret",
            &secret(CERTIFICATE_SECRET),
            "--secret",
            &secret(HTPASSWD_SECRET),
            image,
            "serve",
            &config,
        ];
        service::spec_from_args(&[&constraints[..], &flags].concat())
    }
}

/// Makes the secrets and the service, and gives its id.
async fn create_service(
    client: &Client,
    files: [(&str, String); 3],
    spec: &mut ServiceSpec,
) -> Result<String> {
    for (name, text) in files {
        let labels = BTreeMap::from([(LABEL.to_owned(), "true".to_owned())]);
        let spec = SecretSpec {
            annotations: Some(Annotations { name: name.to_owned(), labels }),
            data: text.into_bytes(),
            ..SecretSpec::default()
        };
        call!(client, create_secret, CreateSecretRequest { spec: Some(spec) })?;
    }
    image::pin(client, spec).await?;
    let request = CreateServiceRequest { spec: Some(spec.clone()), registry_auth: None };
    let response = call!(client, create_service, request)?;
    service::print_warnings(&response.warnings);
    Ok(response.service.unwrap_or_default().id)
}

/// What the registry is to do, as JSON, which is YAML too.
fn config() -> String {
    let (certificate, users) =
        (format!("/run/secrets/{CERTIFICATE_SECRET}"), format!("/run/secrets/{HTPASSWD_SECRET}"));
    json!({
        "version": "0.1",
        "log": { "level": "error", "accesslog": { "disabled": true } },
        "storage": {
            "filesystem": { "rootdirectory": STORAGE_PATH },
            "delete": { "enabled": true },
        },
        "http": {
            "addr": format!(":{PORT}"),
            // All tasks must have the same one: an upload may go to several.
            "secret": id::random_id(),
            "tls": { "certificate": certificate, "key": certificate },
        },
        "auth": { "htpasswd": { "realm": NAME, "path": users } },
    })
    .to_string()
}

/// The nodes are told of the registry while it starts.
async fn wait_until_ready(client: &Client, auth: &RegistryAuth) -> Result<()> {
    let started = Instant::now();
    loop {
        let request = CheckRegistryAuthRequest { auth: Some(auth.clone()) };
        match local_response(client.images().check_registry_auth(request).await) {
            Ok(_) => return Ok(()),
            Err(error) if started.elapsed() >= STARTUP_TIMEOUT => {
                return Err(error).context("its tasks run, but this node does not reach them");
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
        let spec = cli.flags.spec("registry:2").unwrap();
        spec.task.unwrap().container.unwrap().mounts.remove(0)
    }

    #[test]
    fn volume_flag_accepts_name_path_or_mount() {
        assert_eq!(mount(&[]).source, NAME);
        assert_eq!(mount(&["--volume", "own"]).source, "own");
        let dir = mount(&["--volume", "/mnt/shared"]);
        assert_eq!((dir.source.as_str(), dir.target.as_str()), ("/mnt/shared", STORAGE_PATH));
        let text = "type=volume,source=nfs,volume-opt=type=nfs,volume-opt=device=:/images,\
                    volume-opt=o=addr=10.0.0.9";
        assert_eq!(mount(&["--volume", text]).source, "nfs");
    }
}
