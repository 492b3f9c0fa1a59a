//! Keeps a template within its stack: it cannot name the objects of other stacks, or the files,
//! variables and commands of the client that deploys it.

use serde_json::Value;

use crate::Notes;
use crate::blueprint::COMPOSE_FILE;
use crate::environment::Environment;
use crate::error::RenderError;
use crate::generated::Generated;
use crate::mounts::{self, Files};
use crate::tree::{self, Object};

/// The top-level sections that define objects other than services.
const OBJECT_SECTIONS: [&str; 4] = ["networks", "volumes", "configs", "secrets"];
/// The external network of Dokploy's proxy. Ours needs none.
const PROXY_NETWORK: &str = "dokploy-network";
/// The keys of `build` that neither read from the client nor write other images.
const BUILD_KEYS: [&str; 4] = ["context", "dockerfile", "args", "target"];

/// Parses the Compose file, and returns the sections that have an effect.
pub fn parse(text: &str) -> Result<Object, RenderError> {
    let document = swarm_compose::from_yaml(COMPOSE_FILE, text);
    let document = document.map_err(|error| RenderError::Yaml(error.to_string()))?;
    let Value::Object(mut root) = document else {
        return Err(RenderError::Yaml(format!("{COMPOSE_FILE}: expected a map")));
    };

    // The extensions hold anchors, which the parser has expanded.
    root.retain(|key, _| !key.starts_with("x-") && key != "name" && key != "version");
    let is_known = |key: &str| key == "services" || OBJECT_SECTIONS.contains(&key);
    if let Some(key) = root.keys().find(|key| !is_known(key)) {
        return Err(RenderError::unsupported(key, "a template cannot use this section"));
    }
    Ok(root)
}

/// Removes the services whose profiles are not enabled, because nothing would check their host access.
pub fn select_profiles(root: &mut Object, environment: &Environment) {
    let enabled = environment.get("COMPOSE_PROFILES").unwrap_or_default();
    let is_enabled = |profile: &Value| enabled.split(',').any(|name| profile == name.trim());
    let Some(Value::Object(services)) = root.get_mut("services") else { return };

    services.retain(|_, service| {
        let profiles = service.as_object_mut().map(|service| tree::take_items(service, "profiles"));
        profiles.is_none_or(|profiles| profiles.is_empty() || profiles.iter().any(is_enabled))
    });
}

/// Removes the service's labels for Dokploy's proxy, and checks its build.
pub fn service(
    name: &str,
    service: &mut Object,
    environment: &Environment,
    notes: &mut Notes,
) -> Result<(), RenderError> {
    let in_deploy = service.get_mut("deploy").and_then(Value::as_object_mut);
    let had_labels = in_deploy.is_some_and(remove_proxy_labels);
    if remove_proxy_labels(service) || had_labels {
        notes.insert(format!("services.{name}: the labels for Traefik were removed"));
    }

    let mut build = match service.remove("build") {
        None => return Ok(()),
        Some(Value::Object(build)) => build,
        Some(context) => Object::from_iter([("context".to_owned(), context)]),
    };
    check_build(name, &build)?;

    let mut args = tree::take_pairs(&mut build, "args");
    environment.complete(&mut args);
    tree::extend_map(&mut build, "args", args);
    service.insert("build".to_owned(), Value::Object(build));
    // The build would replace any image of this name.
    service.remove("image");
    Ok(())
}

/// Returns whether there were any. Such labels could claim any hostname.
fn remove_proxy_labels(owner: &mut Object) -> bool {
    let mut labels = tree::take_pairs(owner, "labels");
    let count = labels.len();
    labels.retain(|name, _| !name.to_ascii_lowercase().starts_with("traefik."));

    let has_changed = labels.len() < count;
    tree::extend_map(owner, "labels", labels);
    has_changed
}

fn check_build(service: &str, build: &Object) -> Result<(), RenderError> {
    let context = build.get("context").and_then(Value::as_str).unwrap_or_default();
    if !context.starts_with("https://") {
        let reason = "a template can only build from an https:// URL, not from local files";
        return Err(RenderError::unsupported(format!("services.{service}.build"), reason));
    }

    match build.keys().find(|key| !BUILD_KEYS.contains(&key.as_str())) {
        Some(key) => Err(RenderError::unsupported(
            format!("services.{service}.build.{key}"),
            format!("a template can only set {}", BUILD_KEYS.join(", ")),
        )),
        None => Ok(()),
    }
}

/// Gives all objects names in the stack, and puts the data of configs and secrets in the file.
pub fn objects(
    root: &mut Object,
    environment: &Environment,
    files: &Files,
    generated: &mut Generated,
) -> Result<(), RenderError> {
    for section in OBJECT_SECTIONS {
        for (key, object) in tree::objects_mut(root, section) {
            let name = object.remove("name");
            let is_proxy_network = section == "networks"
                && name.as_ref().and_then(Value::as_str).unwrap_or(key) == PROXY_NETWORK;
            let is_external = object.remove("external").is_some_and(|value| value != false);

            let result = match section {
                _ if is_external && !is_proxy_network => {
                    Err("a template cannot use an external object")
                }
                "configs" => inline_config(object, environment, files),
                "secrets" => bind_secret(object, environment, generated),
                "volumes" => {
                    remove_empty_options(object);
                    Ok(())
                }
                _ => Ok(()),
            };
            result
                .map_err(|reason| RenderError::unsupported(format!("{section}.{key}"), reason))?;
        }
    }
    Ok(())
}

/// Templates offer a network share through variables that are empty by default.
fn remove_empty_options(volume: &mut Object) {
    let mut options = tree::take_pairs(volume, "driver_opts");
    options.retain(|_, value| value.as_str() != Some(""));
    tree::extend_map(volume, "driver_opts", options);
}

fn inline_config(
    config: &mut Object,
    environment: &Environment,
    files: &Files,
) -> Result<(), &'static str> {
    let content = match (config.remove("file"), config.remove("environment")) {
        (Some(path), _) => path.as_str().and_then(|path| files.read(path)),
        (None, Some(name)) => name.as_str().and_then(|name| environment.get(name)),
        (None, None) => return Ok(()),
    };
    config.extend(mounts::config(content.ok_or("its data is not part of the template")?));
    Ok(())
}

/// Replaces the secret's definition with a reference to its generated value.
fn bind_secret(
    secret: &mut Object,
    environment: &Environment,
    generated: &mut Generated,
) -> Result<(), &'static str> {
    let variable = secret.get("environment").and_then(Value::as_str);
    let index = variable.and_then(|name| generated.find(environment.get(name)?));
    let index = index.ok_or("the secret of a template must be a variable with a random value")?;

    secret.clear();
    secret.insert("environment".to_owned(), generated.use_name(index).into());
    Ok(())
}
