//! Parses the `ContainerSpec` of a service.

use base64::Engine;
use swarm_api::app_armor_options::Mode as AppArmorMode;
use swarm_api::seccomp_options::Mode as SeccompMode;
use swarm_api::time::to_proto;
use swarm_api::{
    AppArmorOptions, ConfigReference, ContainerSpec, DnsConfig, FileTarget, HealthConfig,
    Privileges, SeccompOptions, SecretReference, Ulimit,
};

use crate::error::{Error, Result};
use crate::fields::Fields;

use super::{extensions, mount};

pub(super) fn parse(mut spec: Fields) -> Result<ContainerSpec> {
    let isolation = spec.string("Isolation")?;
    if !matches!(isolation.as_str(), "" | "default") {
        return Err(Error::invalid(format!(
            "invalid isolation \"{isolation}\": only default is supported on Linux"
        )));
    }
    let has_init = spec.has("Init");
    Ok(ContainerSpec {
        image: spec.string("Image")?,
        labels: spec.string_map("Labels")?,
        command: spec.strings("Command")?,
        args: spec.strings("Args")?,
        hostname: spec.string("Hostname")?,
        env: spec.strings("Env")?,
        dir: spec.string("Dir")?,
        user: spec.string("User")?,
        groups: spec.strings("Groups")?,
        privileges: spec.optional_object("Privileges")?.map(parse_privileges).transpose()?,
        init: has_init.then(|| spec.flag("Init")).transpose()?,
        stop_signal: spec.string("StopSignal")?,
        tty: spec.flag("TTY")?,
        open_stdin: spec.flag("OpenStdin")?,
        read_only: spec.flag("ReadOnly")?,
        mounts: parse_list(&mut spec, "Mounts", mount::parse)?,
        stop_grace_period: spec.duration("StopGracePeriod")?.map(to_proto),
        healthcheck: spec.optional_object("Healthcheck")?.map(parse_healthcheck).transpose()?,
        hosts: spec.strings("Hosts")?,
        dns: spec.optional_object("DNSConfig")?.map(parse_dns).transpose()?,
        secrets: parse_list(&mut spec, "Secrets", parse_secret)?,
        configs: parse_list(&mut spec, "Configs", parse_config)?,
        sysctls: spec.string_map("Sysctls")?,
        cap_add: spec.strings("CapabilityAdd")?,
        cap_drop: spec.strings("CapabilityDrop")?,
        ulimits: parse_list(&mut spec, "Ulimits", parse_ulimit)?,
        oom_score_adj: spec.number("OomScoreAdj")?.unwrap_or(0),
        userns: extensions::parse_userns(&mut spec)?.into(),
        docker_socket: extensions::parse_docker_socket(&mut spec)?.into(),
        host_access: spec
            .optional_object("HostAccess")?
            .map(extensions::parse_host_access)
            .transpose()?,
    })
}

fn parse_list<T>(
    parent: &mut Fields,
    key: &str,
    parse: impl Fn(Fields) -> Result<T>,
) -> Result<Vec<T>> {
    parent.objects(key)?.into_iter().map(parse).collect()
}

fn parse_privileges(mut spec: Fields) -> Result<Privileges> {
    spec.reject_if_set("CredentialSpec")?;
    let mut selinux = spec.object("SELinuxContext")?;
    let selinux_disabled = selinux.flag("Disable")?;
    ["User", "Role", "Type", "Level"].iter().try_for_each(|key| selinux.reject_if_set(key))?;
    Ok(Privileges {
        no_new_privileges: spec.flag("NoNewPrivileges")?,
        seccomp: spec.optional_object("Seccomp")?.map(parse_seccomp).transpose()?,
        apparmor: spec.optional_object("AppArmor")?.map(parse_apparmor).transpose()?,
        selinux_disabled,
    })
}

fn parse_seccomp(mut options: Fields) -> Result<SeccompOptions> {
    let modes = [
        ("default", SeccompMode::Default),
        ("unconfined", SeccompMode::Unconfined),
        ("custom", SeccompMode::Custom),
    ];
    let mode = options.one_of("Mode", &modes)?.into();
    let profile = options.string("Profile")?;
    let invalid =
        |_| Error::invalid(format!("invalid {}: expected base64", options.field_path("Profile")));
    let profile = base64::engine::general_purpose::STANDARD.decode(profile).map_err(invalid)?;
    let profile = String::from_utf8(profile).map_err(|_| {
        Error::invalid(format!("invalid {}: expected JSON", options.field_path("Profile")))
    })?;
    Ok(SeccompOptions { mode, profile })
}

fn parse_apparmor(mut options: Fields) -> Result<AppArmorOptions> {
    // `profile` is an extension that selects a profile installed on the nodes.
    let modes = [
        ("default", AppArmorMode::Default),
        ("disabled", AppArmorMode::Disabled),
        ("profile", AppArmorMode::Profile),
    ];
    let mode = options.one_of("Mode", &modes)?.into();
    Ok(AppArmorOptions { mode, profile: options.string("Profile")? })
}

/// Parses a health check. As in Docker, a zero duration means unset.
fn parse_healthcheck(mut config: Fields) -> Result<HealthConfig> {
    let mut parse_duration = |key: &str| {
        let duration = config.duration(key)?.filter(|duration| !duration.is_zero());
        Ok::<_, Error>(duration.map(to_proto))
    };
    let (interval, timeout) = (parse_duration("Interval")?, parse_duration("Timeout")?);
    let (start_period, start_interval) =
        (parse_duration("StartPeriod")?, parse_duration("StartInterval")?);
    Ok(HealthConfig {
        test: config.strings("Test")?,
        interval,
        timeout,
        start_period,
        start_interval,
        retries: config.number("Retries")?.unwrap_or(0),
    })
}

fn parse_dns(mut config: Fields) -> Result<DnsConfig> {
    Ok(DnsConfig {
        nameservers: config.strings("Nameservers")?,
        search: config.strings("Search")?,
        options: config.strings("Options")?,
    })
}

fn parse_secret(mut reference: Fields) -> Result<SecretReference> {
    Ok(SecretReference {
        secret_id: reference.string("SecretID")?,
        secret_name: reference.string("SecretName")?,
        file: reference.optional_object("File")?.map(parse_file_target).transpose()?,
    })
}

fn parse_config(mut reference: Fields) -> Result<ConfigReference> {
    // Runtime targets are used for credential specs, which are Windows-only.
    if reference.has("Runtime") {
        return Err(Error::unsupported(&reference.field_path("Runtime")));
    }
    Ok(ConfigReference {
        config_id: reference.string("ConfigID")?,
        config_name: reference.string("ConfigName")?,
        file: reference.optional_object("File")?.map(parse_file_target).transpose()?,
    })
}

fn parse_file_target(mut target: Fields) -> Result<FileTarget> {
    Ok(FileTarget {
        name: target.string("Name")?,
        uid: target.string("UID")?,
        gid: target.string("GID")?,
        mode: target.number("Mode")?.unwrap_or(0),
    })
}

fn parse_ulimit(mut limit: Fields) -> Result<Ulimit> {
    Ok(Ulimit {
        name: limit.string("Name")?,
        soft: limit.number("Soft")?.unwrap_or(0),
        hard: limit.number("Hard")?.unwrap_or(0),
    })
}
