//! The values on this node that may be secret, so that they can be removed from free text.

use std::collections::HashSet;

use swarm_agent::assignment::Assignments;
use swarm_api::{
    Cluster, Config, NotificationTarget, RegistryAuth, Secret, Service, Stack, StackMigration,
    Task, TaskSpec,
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
        for spec in assignments.tasks.values().filter_map(|task| task.spec.as_deref()) {
            self.add_task(spec);
        }
        for auth in assignments.registry_auths.values() {
            self.add_auth(auth);
        }
        for payload in assignments.secrets.values().chain(assignments.configs.values()) {
            self.add_data(payload);
        }
    }

    /// Adds the values in a manager's store.
    pub fn add_cluster(&mut self, view: &View) {
        if let Some(cluster) = view.cluster() {
            self.add_cluster_credentials(cluster);
        }
        self.add_all(view.identity_providers().map(|(_, provider)| &provider.client_secret));
        for endpoint in view.all::<NotificationTarget>().flat_map(|target| &target.endpoint) {
            self.add_all([&endpoint.url, &endpoint.signing_secret]);
            if let Some(email) = &endpoint.email {
                self.add_all([&email.password]);
            }
        }

        for service in view.all::<Service>() {
            let specs = service.spec.iter().chain(&service.previous_spec);
            for task in specs.filter_map(|spec| spec.task.as_ref()) {
                self.add_task(task);
            }
            if let Some(auth) = &service.registry_auth {
                self.add_auth(auth);
            }
        }
        for service in view.all::<StackMigration>().flat_map(|migration| &migration.services) {
            if let Some(task) = service.spec.as_ref().and_then(|spec| spec.task.as_ref()) {
                self.add_task(task);
            }
        }
        // Old tasks can have specs that their service no longer has.
        for spec in view.all::<Task>().filter_map(|task| task.spec.as_deref()) {
            self.add_task(spec);
        }

        for variables in view.all::<Stack>().filter_map(|stack| stack.variables.as_ref()) {
            self.add_all(variables.values.values());
        }
        for inputs in view.all::<swarm_api::StackManifest>().filter_map(|m| m.inputs.as_ref()) {
            self.add_all(inputs.variables.values());
        }
        for spec in view.all::<Secret>().filter_map(|secret| secret.spec.as_ref()) {
            self.add_data(&spec.data);
        }
        for spec in view.all::<Config>().filter_map(|config| config.spec.as_ref()) {
            self.add_data(&spec.data);
        }
    }

    /// Returns the values, shortest first, because passwords are shorter than files.
    pub fn into_sorted(self) -> Vec<String> {
        let mut values: Vec<String> = self.values.into_iter().collect();
        values.sort_unstable_by_key(String::len);
        values
    }

    fn add_cluster_credentials(&mut self, cluster: &Cluster) {
        for auth in cluster.registry.iter().flat_map(|registry| &registry.auth) {
            self.add_auth(auth);
        }
        for auth in cluster.registry_caches.iter().flat_map(|cache| &cache.auth) {
            self.add_auth(auth);
        }

        if let Some(keys) = &cluster.keys {
            self.add_all(keys.registries.values().map(|state| &state.ca_key_pem));
            for target in keys.backup_credentials.values() {
                self.add_all([&target.password, &target.access_key_id, &target.secret_access_key]);
            }
            self.add_all(keys.age_keys.iter().map(|key| &key.private_key));
            for pem in keys.signing_keys.values() {
                self.add_data(pem.as_bytes());
            }
            if let Some(certificates) = &keys.certificates {
                self.add_all(certificates.dns_credentials.values());
            }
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
        self.add_all(spec.checks.iter().flat_map(|check| &check.command));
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
        self.add_assigned_values(env.iter().map(String::as_str));
    }

    /// Adds the values of options, and the values within lists such as `username=a,password=b`.
    fn add_options<'a>(&mut self, values: impl Iterator<Item = &'a String>) {
        for value in values {
            self.add(value);
            self.add_assigned_values(value.split(','));
        }
    }

    /// Adds the contents of a file. Binary data cannot appear verbatim in text.
    fn add_data(&mut self, data: &[u8]) {
        let text = std::str::from_utf8(data).unwrap_or_default();
        self.add(text);
        // Each value of a dotenv file can be a separate variable.
        self.add_assigned_values(text.lines());
    }

    /// Adds the value of each entry that has the form `NAME=VALUE`.
    fn add_assigned_values<'a>(&mut self, entries: impl Iterator<Item = &'a str>) {
        for (_, value) in entries.filter_map(|entry| entry.split_once('=')) {
            self.add(value);
        }
    }

    fn add_all<'a>(&mut self, values: impl IntoIterator<Item = &'a String>) {
        for value in values {
            self.add(value);
        }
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

#[cfg(test)]
mod tests {
    use swarm_api::time::UnixTime;
    use swarm_api::{Annotations, IdentityProvider, StackVariables};
    use swarm_raft_store::Store;

    use super::*;

    #[tokio::test]
    async fn collects_variables_and_client_secrets() {
        let stack = Stack {
            id: "s1".into(),
            annotations: Some(Annotations { name: "shop".into(), ..Annotations::default() }),
            variables: Some(StackVariables {
                values: [("A".into(), "password".into())].into(),
                unset: Vec::new(),
            }),
            ..Stack::default()
        };
        let store = Store::standalone();
        store.transact(UnixTime::EPOCH, |tx| tx.create(stack.clone())).await.unwrap();

        let provider =
            IdentityProvider { client_secret: "client secret".into(), ..Default::default() };
        let provider = Some(provider);
        let row = swarm_api::StoredProvider { id: "p1".into(), provider, ..Default::default() };
        store.transact(UnixTime::EPOCH, |tx| tx.create(row.clone())).await.unwrap();

        let mut values = SecretValues::default();
        values.add_cluster(&store.view());
        assert_eq!(values.into_sorted(), ["password", "client secret"]);
    }
}
