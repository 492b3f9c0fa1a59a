//! Conversion of a service's container spec.

use std::collections::BTreeSet;
use std::net::IpAddr;

use swarm_api::app_armor_options::Mode as AppArmorMode;
use swarm_api::container::userns;
use swarm_api::seccomp_options::Mode as SeccompMode;
use swarm_api::text::duration;
use swarm_api::{
    ContainerSpec, DnsConfig, HostAccess, Privileges, PullPolicy, Ulimit, Userns, limits,
};
use swarm_reference::ImageRef;
use swarm_spec::hosts;
use swarm_template as template;

use super::Converter;
use crate::diagnostic::Diagnostic;
use crate::node::Value;
use crate::stack::NAMESPACE_LABEL;
use crate::view::View;

impl<'a> Converter<'a> {
    /// Builds the container spec. Networks and ports are converted separately.
    pub fn container(&mut self, service: &View<'a>) -> ContainerSpec {
        let mut labels = self.container_labels(service);
        labels.insert(NAMESPACE_LABEL.to_owned(), self.stack.to_owned());
        let (cap_add, cap_drop) = self.capabilities(service);

        // `environment` adds a secret reference for each encrypted env file.
        let mut secrets = self.secret_references(service);
        let mut container = ContainerSpec {
            labels,
            env: self.environment(service, &mut secrets),
            mounts: self.mounts(service),
            secrets,
            configs: self.config_references(service),
            healthcheck: self.healthcheck(service),
            post_start: self.hooks(service, "post_start"),
            pre_stop: self.hooks(service, "pre_stop"),
            checks: self.task_checks(service),
            ulimits: self.ulimits(service),
            dns: self.dns(service),
            privileges: self.privileges(service),
            userns: self.userns(service).into(),
            cap_add,
            cap_drop,
            ..ContainerSpec::default()
        };

        let repository_files = self.repository_file_references(service, &container);
        container.configs.extend(repository_files);

        self.apply_host_access(service, &mut container);
        let insecure = insecure_settings(&container);
        if !insecure.is_empty() {
            let message = format!("service runs with reduced isolation: {}", insecure.join(", "));
            self.report.warn(&service.node.position, &service.path, message);
        }

        self.apply_process_settings(service, &mut container);
        container
    }

    /// Applies the process settings to `container`.
    fn apply_process_settings(&mut self, service: &View<'a>, container: &mut ContainerSpec) {
        let report = &mut *self.report;
        container.dir = report.field_or_default(service, "working_dir", parse_working_dir);
        container.user = report.field_or_default(service, "user", View::string);
        container.stop_signal = report.field_or_default(service, "stop_signal", View::string);
        container.domainname = report.field_or_default(service, "domainname", View::string);
        container.init = report.parse_field(service, "init", View::boolean);
        container.read_only = report.field_or_default(service, "read_only", View::boolean);
        container.open_stdin = report.field_or_default(service, "stdin_open", View::boolean);
        container.tty = report.field_or_default(service, "tty", View::boolean);
        container.image = report.field_or_default(service, "image", parse_image);
        container.hostname = report.field_or_default(service, "hostname", parse_template);

        // What Compose calls `entrypoint` and `command`, the Swarm API calls command and args.
        container.command = report.field_or_default(service, "entrypoint", parse_entrypoint);
        container.args = report.field_or_default(service, "command", View::strings);
        // A custom entrypoint already discards the image's command.
        if container.command.is_empty()
            && let Some(command) = service.get("command")
            && command.strings().is_ok_and(|args| args.is_empty())
        {
            let message = "ignored: as in Docker Swarm, the image's command is used: to run its \
                           entrypoint without arguments, set entrypoint";
            report.warn(&command.node.position, &command.path, message);
        }
        if container.command == [""]
            && container.args.is_empty()
            && let Some(entrypoint) = service.get("entrypoint")
        {
            let message =
                "command is required: an empty entrypoint also clears the image's command";
            report.errors.push(entrypoint.error(message));
        }

        container.groups = report.field_or_default(service, "group_add", View::strings);
        container.annotations = report.field_or_default(service, "annotations", View::string_map);
        container.set_pull_policy(report.field_or_default(
            service,
            "pull_policy",
            parse_pull_policy,
        ));
        container.sysctls = report.field_or_default(service, "sysctls", View::string_map);
        container.stop_grace_period =
            report.parse_field(service, "stop_grace_period", View::duration);
        container.oom_score_adj = report.field_or_default(service, "oom_score_adj", |view| {
            view.integer_in(limits::OOM_SCORE_ADJ_RANGE)
        });

        let hosts = report.list_items(service, "extra_hosts");
        container.hosts =
            hosts.iter().filter_map(|item| report.ok_or_record(parse_extra_host(item))).collect();
    }

    fn capabilities(&mut self, service: &View<'a>) -> (Vec<String>, Vec<String>) {
        let add = self.report.field_or_default(service, "cap_add", View::strings);
        let drop = self.report.field_or_default(service, "cap_drop", View::strings);
        effective_capabilities(&add, &drop)
    }

    fn userns(&mut self, service: &View<'a>) -> Userns {
        self.report.field_or_default(service, "userns_mode", |view| view.parse_with(userns::parse))
    }

    /// Parses host access settings. Docker services do not support these keys, but Compose files
    /// commonly use them.
    fn apply_host_access(&mut self, service: &View<'a>, container: &mut ContainerSpec) {
        let privileged = self.report.field_or_default(service, "privileged", View::boolean);
        let mut access = HostAccess { privileged, ..HostAccess::default() };
        self.apply_devices(service, &container.env, &mut access);
        container.edit_host_access(|stored| *stored = access);
        self.apply_namespaces(service, container);

        // `apply_devices` has reported an invalid value.
        if let Some(view) = service.get("runtime")
            && let Ok(name) = view.str()
        {
            container.runtime = swarm_api::container::runtime::canonical(name).to_owned();
        }
    }

    fn privileges(&mut self, service: &View<'a>) -> Option<Privileges> {
        let mut privileges = Privileges::default();

        for item in self.report.list_items(service, "security_opt") {
            // Docker accepts both `name=value` and the older `name:value`.
            let option = item.str().unwrap_or_default();
            if option.split(['=', ':']).next().map(str::trim) == Some("label") {
                let message = "label is ignored: SELinux labeling is not supported";
                self.report.warn(&item.node.position, &item.path, message);
                continue;
            }

            let read = |path: &str| self.context.read_input(path);
            let result = item.parse_with(|option| privileges.apply_option(option, read));
            self.report.ok_or_record(result);
        }

        (privileges != Privileges::default()).then_some(privileges)
    }

    fn dns(&mut self, service: &View<'a>) -> Option<DnsConfig> {
        let servers = self.report.list_items(service, "dns");
        let report = &mut *self.report;
        let dns = DnsConfig {
            nameservers: servers
                .iter()
                .filter_map(|item| report.ok_or_record(parse_address(item)))
                .collect(),
            search: report.field_or_default(service, "dns_search", View::strings),
            options: report.field_or_default(service, "dns_opt", View::strings),
        };
        (dns != DnsConfig::default()).then_some(dns)
    }

    /// Parses the `ulimits` of a service or build.
    pub fn ulimits(&mut self, service: &View<'a>) -> Vec<Ulimit> {
        let mut limits = Vec::new();
        for (entry, view) in self.report.map_entries(service, "ulimits") {
            limits.extend(self.report.ok_or_record(parse_ulimit(&entry.key, &view)));
        }
        limits.sort_by(|a, b| a.name.cmp(&b.name));
        limits
    }
}

/// Returns the Compose names of the settings that weaken container isolation.
fn insecure_settings(container: &ContainerSpec) -> Vec<&'static str> {
    let host_access = container.host_access_options();
    let privileges = container.privileges.clone().unwrap_or_default();
    let seccomp = privileges.seccomp.is_some_and(|s| s.mode() == SeccompMode::Unconfined);
    let apparmor = privileges.apparmor.is_some_and(|a| a.mode() == AppArmorMode::Disabled);

    let settings = [
        (seccomp, "seccomp=unconfined"),
        (apparmor, "apparmor=unconfined"),
        (container.userns() == Userns::Host, "userns_mode: host"),
    ];
    let names = settings.into_iter().filter_map(|(enabled, name)| enabled.then_some(name));
    names.chain(host_access).collect()
}

/// Returns the effective lists of added and dropped capabilities, sorted and normalized to
/// uppercase with a `CAP_` prefix. `ALL` replaces all other entries in its list, and adding takes
/// precedence over dropping.
pub fn effective_capabilities(add: &[String], drop: &[String]) -> (Vec<String>, Vec<String>) {
    let add = normalize_capabilities(add);
    let drop = normalize_capabilities(drop).difference(&add).cloned().collect();
    (add.into_iter().collect(), drop)
}

fn normalize_capabilities(names: &[String]) -> BTreeSet<String> {
    let names: BTreeSet<String> = names.iter().map(|name| normalize_capability(name)).collect();
    if names.contains("ALL") { ["ALL".to_owned()].into() } else { names }
}

fn normalize_capability(name: &str) -> String {
    let name = name.trim().to_ascii_uppercase();
    if name == "ALL" || name == "RESET" || name.starts_with("CAP_") {
        name
    } else {
        format!("CAP_{name}")
    }
}

fn parse_image(view: &View<'_>) -> Result<String, Diagnostic> {
    view.parse_with(ImageRef::parse)?;
    view.string()
}

/// Parses `pull_policy`. Every deployment builds images and resolves tags, which satisfies the
/// policies that ask for either.
fn parse_pull_policy(view: &View<'_>) -> Result<PullPolicy, Diagnostic> {
    match view.str()? {
        "always" => Ok(PullPolicy::Always),
        "never" => Ok(PullPolicy::Never),
        "missing" | "if_not_present" | "build" | "refresh" | "daily" | "weekly" => {
            Ok(PullPolicy::Missing)
        }
        text if is_pull_interval(text) => Ok(PullPolicy::Missing),
        text => Err(view.error(format!(
            "must be one of always, never, missing, build, daily, weekly, every_DURATION, not \
             \"{text}\""
        ))),
    }
}

/// Returns whether `text` has the form `every_DURATION`.
fn is_pull_interval(text: &str) -> bool {
    let Some(interval) = text.strip_prefix("every_") else { return false };
    // Days and weeks are valid here, but not in a Go duration. Only the syntax matters.
    duration::parse(&interval.replace(['d', 'w'], "h")).is_ok()
}

fn parse_working_dir(view: &View<'_>) -> Result<String, Diagnostic> {
    let path = view.string()?;
    if path.is_empty() || path.starts_with('/') {
        Ok(path)
    } else {
        Err(view.error(format!("must be an absolute path, not \"{path}\"")))
    }
}

fn parse_template(view: &View<'_>) -> Result<String, Diagnostic> {
    view.parse_with(template::check_value)?;
    view.string()
}

/// Parses an entrypoint. An empty list is encoded as a single empty string, which clears the
/// image's entrypoint.
fn parse_entrypoint(view: &View<'_>) -> Result<Vec<String>, Diagnostic> {
    let args = view.strings()?;
    Ok(if args.is_empty() { vec![String::new()] } else { args })
}

fn parse_address(view: &View<'_>) -> Result<String, Diagnostic> {
    let text = view.str()?;
    match text.parse::<IpAddr>() {
        Ok(_) => Ok(text.to_owned()),
        Err(_) => Err(view.error(format!("invalid address \"{text}\""))),
    }
}

/// Converts `name:address` or `name=address` to a hosts file line.
fn parse_extra_host(view: &View<'_>) -> Result<String, Diagnostic> {
    let text = view.str()?;
    let invalid = |reason: &str| view.error(format!("invalid host \"{text}\": {reason}"));
    let (name, address) =
        text.split_once(['=', ':']).ok_or_else(|| invalid("expected name=address"))?;

    // An IPv6 address may be written in brackets.
    let unbracketed = address.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    let address = unbracketed.unwrap_or(address).trim();
    if hosts::is_address(address) && !name.trim().is_empty() {
        Ok(format!("{address} {}", name.trim()))
    } else {
        Err(invalid("expected name=address or name=host-gateway"))
    }
}

fn parse_ulimit(name: &str, view: &View<'_>) -> Result<Ulimit, Diagnostic> {
    let name = name.to_owned();
    if let Value::Scalar(_) = view.node.value {
        let value = parse_ulimit_value(view)?;
        return Ok(Ulimit { name, soft: value, hard: value });
    }

    view.entries()?;
    let field = |key: &str| {
        parse_ulimit_value(&view.get(key).ok_or_else(|| view.error("soft and hard are required"))?)
    };
    Ok(Ulimit { name, soft: field("soft")?, hard: field("hard")? })
}

fn parse_ulimit_value(view: &View<'_>) -> Result<i64, Diagnostic> {
    let text = view.str()?;
    let number = text.parse::<i64>().ok().filter(|number| *number >= -1);
    number.ok_or_else(|| {
        view.error(format!("must be an integer, or -1 for no limit, not \"{text}\""))
    })
}
