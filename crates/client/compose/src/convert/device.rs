//! Conversion of devices and GPUs: `devices`, `device_cgroup_rules`, `gpus`, `runtime` and device
//! reservations.

use swarm_api::container::{gpu, host_access, runtime};
use swarm_api::{Device, GpuRequest, HostAccess};

use super::Converter;
use crate::diagnostic::Diagnostic;
use crate::view::View;

impl<'a> Converter<'a> {
    /// Adds the service's devices and GPUs to `access`. `env` is the service's environment.
    pub fn apply_devices(&mut self, service: &View<'a>, env: &[String], access: &mut HostAccess) {
        let report = &mut *self.report;
        for item in report.list_items(service, "devices") {
            access.devices.extend(report.ok_or_record(parse_device(&item)));
        }
        for item in report.list_items(service, "device_cgroup_rules") {
            let rule = item.parse_with(host_access::parse_device_rule).and_then(|_| item.string());
            access.device_cgroup_rules.extend(report.ok_or_record(rule));
        }

        // `gpus` is either a count or a list of requests, which have the form of reservations.
        let mut requests = Vec::new();
        match service.get("gpus") {
            Some(view) if view.node.scalar().is_some() => {
                let count = report.ok_or_record(view.parse_with(gpu::parse_count));
                access.gpus.extend(count.map(|count| GpuRequest { count, ..Default::default() }));
            }
            _ => requests = report.list_items(service, "gpus"),
        }
        let resources = service.get("deploy").and_then(|deploy| deploy.get("resources"));
        if let Some(reservations) = resources.and_then(|view| view.get("reservations")) {
            requests.extend(report.list_items(&reservations, "devices"));
        }

        for item in requests {
            report.ok_or_record(apply_request(&item, access));
        }

        report.parse_field(service, "runtime", |view| apply_runtime(view, env, access));
    }
}

/// Parses a device in the short or long syntax.
fn parse_device(item: &View<'_>) -> Result<Device, Diagnostic> {
    if item.node.scalar().is_some() {
        return item.parse_with(host_access::parse_device);
    }

    item.entries()?;
    let source = item.required("source")?.str()?;
    let target = item.parse_optional("target", View::str)?.unwrap_or(source);
    let permissions = item.parse_optional("permissions", View::str)?.unwrap_or("rwm");

    // The long syntax of a CDI device repeats its name as the target.
    if host_access::is_cdi_name(source) {
        return Ok(Device { source: source.to_owned(), ..Device::default() });
    }

    // The managers validate the paths.
    Ok(Device { source: source.into(), target: target.into(), access: permissions.into() })
}

/// Adds an item of `gpus` or of the device reservations.
fn apply_request(item: &View<'_>, access: &mut HostAccess) -> Result<(), Diagnostic> {
    item.entries()?;
    let capabilities = item.parse_or_default("capabilities", View::strings)?;
    let device_ids = item.parse_or_default("device_ids", View::strings)?;
    let driver = item.parse_or_default("driver", View::string)?;
    // A count of 0 means that none is set, so it may accompany `device_ids`.
    let count = item.get("count").filter(|view| view.str() != Ok("0"));
    let count = count.map(|view| view.parse_with(gpu::parse_count)).transpose()?;

    if count.is_some() && !device_ids.is_empty() {
        return Err(item.error(gpu::GpuError::CountAndIds));
    }

    if driver == "cdi" {
        if device_ids.is_empty() || !device_ids.iter().all(|id| host_access::is_cdi_name(id)) {
            let message = "the cdi driver requires device_ids such as vendor.com/class=name";
            return Err(item.error(message));
        }
        let devices = device_ids.into_iter().map(|source| Device { source, ..Device::default() });
        access.devices.extend(devices);
        return Ok(());
    }

    for name in &capabilities {
        gpu::check_capability(name).map_err(|error| item.error(error))?;
    }
    let request = GpuRequest { driver, count: count.unwrap_or(0), device_ids };
    request.check().map_err(|error| item.error(error))?;
    access.gpus.push(request);
    Ok(())
}

/// Converts the `nvidia` runtime to the GPU request that has the same effect, unless the service
/// has another request.
fn apply_runtime(
    view: &View<'_>,
    env: &[String],
    access: &mut HostAccess,
) -> Result<(), Diagnostic> {
    let name = view.str()?;
    runtime::check_name(name).map_err(|error| view.error(error))?;
    if name != gpu::NVIDIA_RUNTIME || access.has_cdi_devices() {
        return Ok(());
    }

    let Some(request) = GpuRequest::for_nvidia_runtime(env) else { return Ok(()) };
    request.check().map_err(|error| view.error(error))?;
    access.gpus.push(request);
    Ok(())
}
