//! Relates a form to the services as they run. They can differ from the Compose files, for example
//! after `service scale`, so a form shows their values, and changes only what the user has edited.

use swarm_api::object::Stored;
use swarm_api::stack::IMAGE_LABEL;
use swarm_api::text::size;
use swarm_api::{Service, ServiceSpec, StackSpec};
use swarm_client::image::PinnedImage;
use swarm_spec::{resource, spec_diff};
use swarm_stack_source::{
    Converter, ENVIRONMENT_PREFIX, ServiceSettings, Settings, SettingsRequest, SourceError,
};

const NANOCPUS_PER_CPU: f64 = 1e9;

/// Returns the file and the settings that the form of a service shows. `request` selects the service
/// among the running `services`.
pub async fn shown_settings(
    converter: &Converter,
    request: SettingsRequest,
    services: &[Service],
) -> Result<ServiceSettings, SourceError> {
    let file = converter.settings(request.clone()).await?;
    let Some(service) = services.iter().find(|service| service.spec_name() == request.service)
    else {
        return Ok(file);
    };

    let running = with_running_values(file.settings.clone(), service, services);
    if running == file.settings {
        return Ok(file);
    }
    // A value from a YAML anchor cannot be edited, which must not block the other settings.
    let request = SettingsRequest { wanted: Some(running), ..request };
    Ok(converter.settings(request).await.unwrap_or(file))
}

/// Replaces the literal `settings` that `service` no longer has. The value of a variable can be a
/// password, which belongs neither in the page nor in the file.
fn with_running_values(
    mut settings: Settings,
    service: &Service,
    services: &[Service],
) -> Settings {
    let Some(spec) = &service.spec else { return settings };
    if let Some(count) = service.replicas().filter(|count| *count != 1 && spec.autoscale.is_none())
    {
        settings.entry("replicas".to_owned()).or_insert_with(|| count.to_string());
    }

    let image = PinnedImage::from_spec(spec).filter(|image| {
        let is_built = services.iter().any(|s| image_label(s) == Some(&image.reference));
        !is_built && spec.auto_update.is_none()
    });
    let limits = spec.task.as_ref().and_then(|task| task.resources.as_ref()?.limits.as_ref());

    for (name, text) in
        settings.iter_mut().filter(|(_, text)| !text.is_empty() && !text.contains('$'))
    {
        let running = match name.as_str() {
            "replicas" => {
                service.replicas().filter(|_| spec.autoscale.is_none()).map(|n| n.to_string())
            }
            "image" => image.as_ref().filter(|image| !image.is_pin_of(text)).map(without_digest),
            "cpus" => limits
                .map(|limits| limits.nano_cpus)
                .filter(|cpus| *cpus > 0 && resource::parse_cpus(text).ok() != Some(*cpus))
                .map(|cpus| (cpus as f64 / NANOCPUS_PER_CPU).to_string()),
            "memory" => limits
                .map(|limits| limits.memory_bytes)
                .filter(|bytes| *bytes > 0 && size::parse_ram(text).ok() != Some(*bytes))
                .map(format_memory),
            other => other.strip_prefix(ENVIRONMENT_PREFIX).and_then(|name| variable(spec, name)),
        };
        if let Some(running) = running {
            *text = running;
        }
    }
    settings
}

fn image_label(service: &Service) -> Option<&String> {
    service.labels()?.get(IMAGE_LABEL)
}

fn without_digest(image: &PinnedImage) -> String {
    let name = image.reference.split('@').next().filter(|name| name.contains(':'));
    name.unwrap_or(&image.reference).to_owned()
}

fn format_memory(bytes: i64) -> String {
    if bytes % (1 << 20) == 0 { format!("{}M", bytes >> 20) } else { bytes.to_string() }
}

/// Returns the value of an environment variable as it is written in a Compose file.
fn variable(spec: &ServiceSpec, name: &str) -> Option<String> {
    let mut entries = spec.container()?.env.iter().filter_map(|entry| entry.split_once('='));
    entries.find(|(key, _)| *key == name).map(|(_, value)| value.replace('$', "$$"))
}

/// Replaces each service of `edited` with the running one, plus its differences from `base`.
pub fn apply_edits(base: &StackSpec, edited: &mut StackSpec, services: &[Service]) {
    let has_same_files =
        edited.secrets.iter().map(|s| &s.spec).eq(base.secrets.iter().map(|s| &s.spec))
            && edited.configs.iter().map(|c| &c.spec).eq(base.configs.iter().map(|c| &c.spec));

    for spec in edited.services.iter_mut().filter_map(|service| service.spec.as_mut()) {
        let mut originals = base.services.iter().filter_map(|service| service.spec.as_ref());
        let mut running = services.iter().filter_map(|service| service.spec.as_ref());
        let original = originals.find(|original| original.name() == spec.name());
        let running = running.find(|running| running.name() == spec.name());
        let (Some(original), Some(running)) = (original, running) else { continue };

        let mut merged = spec_diff::apply_changes(original, spec, running);
        if let Some(image) = PinnedImage::from_spec(spec)
            && PinnedImage::from_spec(original).as_ref() != Some(&image)
        {
            // The running platforms are those of the old image.
            image.apply(&mut merged);
        }
        if !has_same_files {
            use_declared_files(spec, &mut merged);
        }
        *spec = merged;
    }
}

/// Copies the references to secrets and configs, which select new versions only by declared name.
fn use_declared_files(declared: &ServiceSpec, merged: &mut ServiceSpec) {
    if declared.routes.iter().any(|route| route.secret_names().next().is_some()) {
        merged.routes.clone_from(&declared.routes);
    }

    let container = merged.task.as_mut().and_then(|task| task.container.as_mut());
    if let (Some(container), Some(declared)) = (container, declared.container()) {
        container.secrets.clone_from(&declared.secrets);
        container.configs.clone_from(&declared.configs);
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::ReplicatedMode;
    use swarm_api::service_spec::Mode;

    use super::*;

    #[test]
    fn form_shows_running_values_except_those_of_variables() {
        let mode = Some(Mode::Replicated(ReplicatedMode { replicas: 4 }));
        let mut spec = ServiceSpec { mode, ..ServiceSpec::default() };
        let task = spec.task.get_or_insert_default();
        task.resources.get_or_insert_default().limits.get_or_insert_default().memory_bytes =
            64 << 20;
        let container = task.container.get_or_insert_default();
        container.image = "app:fix".into();
        container.env = ["BARE=hunter2", "KEY=hunter2", "MODE=a$b"].map(String::from).into();
        let service = Service { spec: Some(spec), ..Service::default() };

        let rows = [
            ("replicas", "2", "4"),
            ("image", "app:1", "app:fix"),
            ("memory", "32m", "64M"),
            ("environment.BARE", "", ""),
            ("environment.KEY", "${KEY}", "${KEY}"),
            ("environment.MODE", "fast", "a$$b"),
        ];
        let file = rows.map(|(name, text, _)| (name.to_owned(), text.to_owned()));
        let shown = rows.map(|(name, _, text)| (name.to_owned(), text.to_owned()));
        assert_eq!(with_running_values(file.into(), &service, &[]), Settings::from(shown));
    }
}
