//! Conversion of services to service specs.

use std::sync::LazyLock;

use swarm_api::service_spec::Mode;
use swarm_api::{
    Annotations, EndpointMode, EndpointSpec, LogDriver, PublishMode, ServiceSpec, TaskSpec, name,
};
use swarm_spec::log_driver;

use super::Converter;
use crate::diagnostic::Position;
use crate::node::{Entry, Node, Value};
use crate::stack::{IMAGE_LABEL, NAMESPACE_LABEL, StackService};
use crate::view::View;

/// Null node substituted for a missing section.
static EMPTY_SECTION: LazyLock<Node> =
    LazyLock::new(|| Node::new(Value::Null, &Position { file: "".into(), line: 1, column: 1 }));

impl<'a> Converter<'a> {
    /// Converts all services, sorted by dependency order and then by key.
    pub fn services(&mut self) -> Vec<StackService> {
        let mut services: Vec<StackService> = Vec::new();
        self.must_complete_services = self.find_must_complete_services();
        let entries = self.report.map_entries(&self.root.clone(), "services");

        // A service can refer to one that is defined later, so all keys are collected first.
        for (entry, view) in &entries {
            let container_name = view.get("container_name").and_then(|name| name.str().ok());
            self.service_keys.insert(&entry.key, container_name);
        }

        for (entry, view) in entries {
            if self.report.ok_or_record(view.entries()).is_some() {
                services.push(self.convert_service(entry, &view));
            }
        }

        services.sort_by(|a, b| a.key.cmp(&b.key));
        let mut services = self.sort_by_dependencies(services);
        self.link_services(&mut services);
        services
    }

    /// Records the errors in the modes and extension keys of all services. Conflicts with the task
    /// template are not detected.
    pub fn check_service_extensions(&mut self) {
        self.must_complete_services = self.find_must_complete_services();
        for (entry, view) in self.report.map_entries(&self.root.clone(), "services") {
            let deploy = view.get("deploy").unwrap_or_else(|| view.child("deploy", &EMPTY_SECTION));
            let mode = Some(self.service_mode(entry, &view, &deploy));
            let mut spec = ServiceSpec { mode, ..ServiceSpec::default() };
            self.apply_extensions(&deploy, &mut spec);
            self.apply_routes(&view, &deploy, &mut spec);
            self.apply_canary(&deploy, &mut spec);
        }
    }

    /// Returns the mode of a service, which defaults to a job if it has a schedule or another
    /// service waits for its completion.
    fn service_mode(&mut self, entry: &Entry, view: &View<'a>, deploy: &View<'a>) -> Mode {
        let default_to_job = self.defaults_to_job(entry, deploy);
        self.mode(view, deploy, default_to_job)
    }

    fn defaults_to_job(&self, entry: &Entry, deploy: &View<'a>) -> bool {
        deploy.get("x-schedule").is_some() || self.must_complete_services.contains(&entry.key)
    }

    fn convert_service(&mut self, entry: &'a Entry, view: &View<'a>) -> StackService {
        let full_name = super::service_name(self.stack, &entry.key);
        if let Err(error) = name::validate_service(&full_name) {
            self.report_error(entry, view, error);
        }

        let build = self.build_config(view);
        if view.get("image").is_none() && build.is_none() {
            let mut message = "no image specified: set the image key".to_owned();
            if let Some(path) = &self.missing_build_file {
                message += &format!(", or create {} to build one", path.display());
            }
            self.report_error(entry, view, message);
        }

        let deploy = view.get("deploy").unwrap_or_else(|| view.child("deploy", &EMPTY_SECTION));
        self.report.ok_or_record(deploy.entries());
        let mut task = self.task(entry, view, &deploy);
        if let Some(container) = &mut task.container
            && container.image.is_empty()
        {
            // Use the same default image name as `docker compose build`.
            container.image = format!("{}-{}", self.stack, entry.key).to_lowercase();
        }

        let mut labels = self.report.field_or_default(&deploy, "labels", View::string_map);
        let image = task.container.as_ref().map(|c| c.image.clone()).unwrap_or_default();
        labels.insert(IMAGE_LABEL.to_owned(), image);
        labels.insert(NAMESPACE_LABEL.to_owned(), self.stack.to_owned());

        let mode = self.service_mode(entry, view, &deploy);
        let states_replicas = deploy.get("replicas").is_some() || view.get("scale").is_some();
        if matches!(mode, Mode::Replicated(_)) && !states_replicas {
            self.context.recorder.add_default_replicas(&full_name);
        }

        let is_job = matches!(mode, Mode::ReplicatedJob(_) | Mode::GlobalJob(_));
        let mut spec = ServiceSpec {
            annotations: Some(Annotations { name: full_name, labels }),
            task: Some(task),
            mode: Some(mode),
            update: self.update_config(&deploy, "update_config", is_job),
            rollback: self.update_config(&deploy, "rollback_config", is_job),
            endpoint: Some(self.endpoint(view, &deploy)),
            depends_on: self.dependencies(view),
            network_policy: self.network_policy(view),
            ..ServiceSpec::default()
        };

        // Order matters: routes, auto-update and canary validate against the fields set so far.
        self.add_implied_dependencies(view, &mut spec);
        self.apply_extensions(&deploy, &mut spec);
        self.apply_routes(view, &deploy, &mut spec);
        if let Err(error) = swarm_api::network::static_address::validate(&spec) {
            self.report_error(entry, view, error);
        }
        self.apply_auto_update(view, &mut spec);
        self.apply_canary(&deploy, &mut spec);

        StackService {
            key: entry.key.clone(),
            spec,
            build,
            lacks_build_files: self.missing_build_file.is_some(),
        }
    }

    fn task(&mut self, entry: &'a Entry, view: &View<'a>, deploy: &View<'a>) -> TaskSpec {
        let mut task = TaskSpec {
            container: Some(self.container(view)),
            resources: self.resources(view, deploy),
            restart: self.restart_policy(view, deploy),
            placement: self.placement(view, deploy),
            log_driver: self.logging(view),
            networks: self.attachments(entry, view),
            force_update: 0,
            singleton: false,
        };
        self.apply_cgroup_options(view, &mut task);
        task
    }

    fn endpoint(&mut self, view: &View<'a>, deploy: &View<'a>) -> EndpointSpec {
        let mode = self.endpoint_mode(deploy);
        let mut ports = self.ports(view);

        // `networks` takes precedence over `network_mode`.
        let uses_host_network = view.get("networks").is_none()
            && view.get("network_mode").is_some_and(|mode| mode.str() == Ok("host"));
        if uses_host_network && !ports.is_empty() {
            let message = "published ports are discarded when using host network mode";
            self.report.warn(&view.node.position, &format!("{}.ports", view.path), message);
            ports.clear();
        }

        // The routing mesh forwards to a virtual IP, which a dnsrr service does not have.
        let has_ingress_port = ports.iter().any(|port| port.mode() == PublishMode::Ingress);
        if mode == EndpointMode::Dnsrr && has_ingress_port {
            let message = "a port published with ingress mode can't be used with dnsrr mode: \
                           publish it with mode: host";
            self.report.errors.push(deploy.error(message));
        }
        EndpointSpec { mode: mode.into(), ports, ..EndpointSpec::default() }
    }

    fn logging(&mut self, service: &View<'a>) -> Option<LogDriver> {
        let view = service.get("logging")?;
        self.report.ok_or_record(view.entries())?;
        let driver = LogDriver {
            name: self.report.field_or_default(&view, "driver", View::string),
            options: self.report.field_or_default(&view, "options", View::string_map),
        };

        if let Err(error) = log_driver::check(&driver) {
            self.report.errors.push(view.error(error));
        }
        Some(driver)
    }
}
