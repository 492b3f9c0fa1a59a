//! The values on this node that may be secret, so that they can be removed from free text.

use std::collections::HashSet;

use swarm_agent::assignment::Assignments;
use swarm_api::{
    Cluster, Config, NotificationTarget, RegistryAuth, Secret, Service, Task, TaskSpec,
};
use swarm_engine::{ContainerSpec, MountKind};
use swarm_raft_store::View;

use crate::Sources;

/// Minimum length of a value in bytes. Shorter values would match ordinary words.
const MIN_LEN: usize = 8;
/// Maximum total size of the values that are retained, in bytes.
const MAX_SIZE: usize = 16 << 20;

/// A set of values. A value with several lines is stored line by line.
#[derive(Default)]
pub struct SecretValues {
    values: HashSet<String>,
    size: usize,
}

impl SecretValues {
    /// Adds the credentials in the daemon's configuration and the settings of its containers.
    pub fn add_host(&mut self, sources: &Sources) {
        self.add_options(sources.log_options.iter().map(|(_, value)| value));
        let engine = &sources.engine;
        for container in engine.list().iter().chain(&engine.list_plugin_containers()) {
            self.add_container(container.spec());
        }
    }

    /// Adds the values that the managers have sent to this node.
    pub fn add_assignments(&mut self, assignments: &Assignments) {
        let specs = assignments.tasks.values().filter_map(|task| task.spec.as_deref());
        specs.for_each(|spec| self.add_task(spec));
        assignments.registry_auths.values().for_each(|auth| self.add_auth(auth));
        for payload in assignments.secrets.values().chain(assignments.configs.values()) {
            self.add_data(payload);
        }
    }

    /// Adds the values in a manager's store.
    pub fn add_cluster(&mut self, view: &View) {
        view.cluster().into_iter().for_each(|cluster| self.add_cluster_credentials(cluster));
        for endpoint in view.all::<NotificationTarget>().flat_map(|target| &target.endpoint) {
            self.add_all([&endpoint.url, &endpoint.signing_secret]);
        }
        for service in view.all::<Service>() {
            let specs = service.spec.iter().chain(&service.previous_spec);
            specs.filter_map(|spec| spec.task.as_ref()).for_each(|task| self.add_task(task));
            service.registry_auth.iter().for_each(|auth| self.add_auth(auth));
        }
        // Old tasks can have specs that their service no longer has.
        let specs = view.all::<Task>().filter_map(|task| task.spec.as_deref());
        specs.for_each(|spec| self.add_task(spec));
        let secrets = view.all::<Secret>().filter_map(|secret| Some(&secret.spec.as_ref()?.data));
        let configs = view.all::<Config>().filter_map(|config| Some(&config.spec.as_ref()?.data));
        secrets.chain(configs).for_each(|data| self.add_data(data));
    }

    /// Returns the values, shortest first, because passwords are shorter than files.
    pub fn into_sorted(self) -> Vec<String> {
        let mut values: Vec<String> = self.values.into_iter().collect();
        values.sort_unstable_by_key(String::len);
        values
    }

    fn add_cluster_credentials(&mut self, cluster: &Cluster) {
        cluster.registry.iter().flat_map(|r| &r.auth).for_each(|auth| self.add_auth(auth));
        cluster.registry_caches.iter().flat_map(|c| &c.auth).for_each(|auth| self.add_auth(auth));
        let registries = cluster.keys.iter().flat_map(|keys| keys.registries.values());
        self.add_all(registries.map(|state| &state.ca_key_pem));
        for target in cluster.keys.iter().flat_map(|keys| keys.backup_credentials.values()) {
            self.add_all([&target.password, &target.access_key_id, &target.secret_access_key]);
        }
        self.add_all(cluster.keys.iter().flat_map(|k| &k.age_keys).map(|key| &key.private_key));
        for pem in cluster.keys.iter().flat_map(|keys| keys.signing_keys.values()) {
            self.add_data(pem.as_bytes());
        }
        for keys in cluster.keys.iter().flat_map(|keys| &keys.certificates) {
            self.add_all(keys.dns_credentials.values());
        }
        let Some(spec) = &cluster.spec else { return };
        self.add_options(spec.default_log_driver.iter().flat_map(|log| log.options.values()));
        self.add_all(spec.log_export.iter().flat_map(|export| export.headers.values()));
    }

    fn add_task(&mut self, task: &TaskSpec) {
        self.add_options(task.log_driver.iter().flat_map(|driver| driver.options.values()));
        let Some(spec) = &task.container else { return };
        self.add_env(&spec.env);
        self.add_all(spec.command.iter().chain(&spec.args));
        for hook in spec.hooks() {
            self.add_env(&hook.env);
            self.add_all(&hook.command);
        }
        self.add_all(spec.healthcheck.iter().flat_map(|check| &check.test));
        self.add_options(spec.mounts.iter().flat_map(|mount| mount.volume_driver_opts.values()));
    }

    fn add_container(&mut self, spec: &ContainerSpec) {
        self.add_env(&spec.env);
        self.add_all(spec.entrypoint.iter().flatten().chain(&spec.cmd));
        self.add_all(spec.healthcheck.iter().flat_map(|check| &check.test));
        self.add_options(spec.log_config.options.values());
        for mount in &spec.mounts {
            if let MountKind::Volume { options, .. } = &mount.kind {
                self.add_options(options.values());
            }
        }
    }

    fn add_auth(&mut self, auth: &RegistryAuth) {
        self.add_all([&auth.password, &auth.identity_token]);
    }

    fn add_env(&mut self, env: &[String]) {
        env.iter().filter_map(|entry| entry.split_once('=')).for_each(|(_, value)| self.add(value));
    }

    /// Adds the values of options, and the values within lists such as `username=a,password=b`.
    fn add_options<'a>(&mut self, values: impl Iterator<Item = &'a String>) {
        for value in values {
            self.add(value);
            let pairs = value.split(',').filter_map(|option| option.split_once('='));
            pairs.for_each(|(_, value)| self.add(value));
        }
    }

    /// Adds the contents of a file. Binary data cannot appear verbatim in text.
    fn add_data(&mut self, data: &[u8]) {
        let text = std::str::from_utf8(data).unwrap_or_default();
        self.add(text);
        // Each value of a dotenv file can be a separate variable.
        text.lines().filter_map(|line| line.split_once('=')).for_each(|(_, value)| self.add(value));
    }

    fn add_all<'a>(&mut self, values: impl IntoIterator<Item = &'a String>) {
        values.into_iter().for_each(|value| self.add(value));
    }

    fn add(&mut self, value: &str) {
        for line in value.lines().map(str::trim).filter(|line| line.len() >= MIN_LEN) {
            if self.size + line.len() > MAX_SIZE || self.values.contains(line) {
                continue;
            }
            self.size += line.len();
            self.values.insert(line.to_owned());
            // Messages quote values in this form.
            if line.contains(['"', '\\', '\t']) {
                self.values.insert(format!("{line:?}"));
            }
        }
    }
}
