//! Conversion of service mounts: `volumes` in long syntax, and `tmpfs`.

use swarm_api::Mount;
use swarm_api::container::docker_socket;
use swarm_api::container::mount::Type;
use swarm_reference::ImageRef;
use swarm_spec::mount::{check_options, check_tmpfs_option, parse_csv};
use swarm_template as template;

use super::extension::DOCKER_SOCKET_KEY;
use super::{Converter, file_mode};
use crate::diagnostic::Diagnostic;
use crate::stack::NAMESPACE_LABEL;
use crate::view::View;

/// Mount point of the shared memory filesystem.
const SHM_PATH: &str = "/dev/shm";
/// Placeholder passed to the CSV mount parser instead of the real path, which may contain commas.
const PLACEHOLDER_PATH: &str = "/x";

impl<'a> Converter<'a> {
    /// Returns the service's mounts, sorted by target.
    pub fn mounts(&mut self, service: &View<'a>) -> Vec<Mount> {
        let mut mounts = Vec::new();
        let node_loss = self.node_loss(service);
        for item in self.report.list_items(service, "volumes") {
            if self.is_repository_mount(&item) {
                mounts.extend(self.repository_directory_mount(&item));
                continue;
            }

            let mount = self.convert_mount(&item, node_loss);
            if mount.as_ref().is_ok_and(|m| docker_socket::is_socket_mount(m) && !m.read_only) {
                self.warn_docker_socket(service, &item);
            }
            if let Some(tmpfs) = item.get("tmpfs") {
                file_mode::report_if_decimal(&tmpfs, self.report);
            }
            mounts.extend(self.report.ok_or_record(mount));
        }

        for item in self.report.list_items(service, "tmpfs") {
            mounts.extend(self.report.ok_or_record(parse_tmpfs(&item)));
        }

        if self.report.parse_field(service, "use_api_socket", View::boolean) == Some(true)
            && !mounts.iter().any(docker_socket::is_socket_mount)
        {
            self.warn_docker_socket(service, service);
            let path = docker_socket::PATHS[0];
            mounts.push(Mount {
                r#type: Type::Bind.into(),
                source: path.to_owned(),
                target: path.to_owned(),
                ..Mount::default()
            });
        }

        let has_shm_mount = mounts.iter().any(|mount| mount.target == SHM_PATH);
        if has_shm_mount && let Some(view) = service.get("shm_size") {
            // Docker Swarm only supports the explicit mount, so many files specify both.
            let message = "ignored: the service already mounts /dev/shm";
            self.report.warn(&view.node.position, &view.path, message);
        } else if let Some(size) = self.report.parse_field(service, "shm_size", View::size) {
            let target = SHM_PATH.to_owned();
            let r#type = Type::Tmpfs.into();
            mounts.push(Mount { r#type, target, tmpfs_size_bytes: size, ..Mount::default() });
        }

        mounts.sort_by(|a, b| a.target.cmp(&b.target));
        if let Some(pair) = mounts.windows(2).find(|pair| pair[0].target == pair[1].target) {
            let message = format!("duplicate mount target {}", pair[0].target);
            self.report.errors.push(service.error(message));
        }
        mounts
    }

    /// Warns once per stack about a writable Docker socket mount, unless the service sets an explicit access
    /// level.
    fn warn_docker_socket(&mut self, service: &View<'a>, item: &View<'a>) {
        let has_access_level =
            service.get("deploy").is_some_and(|deploy| deploy.get(DOCKER_SOCKET_KEY).is_some());
        if has_access_level || self.warned_docker_socket {
            return;
        }
        self.warned_docker_socket = true;
        let message = "this mount grants full access to the cluster's Docker API and therefore to \
                       every node: add :ro if write access is not required, or else set \
                       deploy.x-docker-socket to full";
        self.report.warn(&item.node.position, &item.path, message);
    }

    /// Converts one mount. `node_loss` is the service's default for named volumes.
    fn convert_mount(
        &mut self,
        item: &View<'a>,
        node_loss: Option<&'static str>,
    ) -> Result<Mount, Diagnostic> {
        item.entries()?;
        let source = item.parse_or_default("source", View::string)?;
        let target = item.required("target")?;

        // The `--mount` parser validates the options. It receives placeholders for the paths.
        let fields = mount_fields(item, !source.is_empty())?;
        let mut mount = parse_csv(&fields.join(",")).map_err(|error| item.error(error))?;
        mount.target = parse_target(&target)?;

        let labels = item.get("volume").and_then(|volume| volume.get("labels"));
        match mount.r#type() {
            Type::Volume if source.is_empty() => {}
            Type::Volume => {
                self.apply_named_volume(item, &source, &mut mount)?;
                self.apply_volume_policy(&source, node_loss, &mut mount);
            }
            Type::Bind => {
                mount.source = self.resolve_bind_source(item, &source)?;
                template::check_value(&mount.source).map_err(|error| item.error(error))?;
                if let Some(bind) = item.get("bind") {
                    mount.bind_create_source =
                        bind.parse_or_default("create_host_path", View::boolean)?;
                }
            }
            Type::Image => {
                ImageRef::parse(&source).map_err(|error| item.error(error))?;
                mount.source = source;
            }
            Type::Tmpfs if source.is_empty() => {}
            Type::Tmpfs => return Err(item.error("source is not supported for tmpfs mounts")),
        }

        if let Some(subpath) = item.get("volume").and_then(|volume| volume.get("subpath")) {
            mount.volume_subpath = subpath.string()?;
            check_options(&mount).map_err(|error| subpath.error(error))?;
        }
        if let Some(image) = item.get("image") {
            image.entries()?;
            if let Some(subpath) = image.get("subpath") {
                mount.image_subpath = subpath.string()?;
                check_options(&mount).map_err(|error| subpath.error(error))?;
            }
        }

        if let Some(labels) = labels {
            mount.volume_labels.extend(labels.string_map()?);
        }
        Ok(mount)
    }

    fn resolve_bind_source(&self, item: &View<'a>, source: &str) -> Result<String, Diagnostic> {
        // A Windows path, such as `C:\data`.
        if source.contains(":\\") || source.contains(":/") {
            return Err(item
                .error(format!("invalid bind source \"{source}\": expected a path on the node")));
        }
        self.context.resolve_bind_source(source).map_err(|error| item.error(error))
    }

    fn apply_named_volume(
        &mut self,
        item: &View<'a>,
        key: &str,
        mount: &mut Mount,
    ) -> Result<(), Diagnostic> {
        let Some(volume) = self.top_level_object("volumes", key) else {
            return Err(item.error(format!(
                "undefined volume \"{key}\": declare it in the top-level volumes section"
            )));
        };

        // Errors in the volume definition are reported by `check_volumes`.
        let explicit_name = volume.parse_optional("name", View::string).unwrap_or_default();
        if volume.parse_or_default("external", View::boolean) == Ok(true) {
            mount.source = explicit_name.unwrap_or_else(|| key.to_owned());
            return Ok(());
        }

        // The node that first mounts the volume creates it, so the mount carries the definition.
        mount.source = super::scoped_name(self.stack, key, explicit_name.as_deref());
        mount.volume_driver = volume.parse_or_default("driver", View::string).unwrap_or_default();
        mount.volume_driver_opts =
            volume.parse_or_default("driver_opts", View::string_map).unwrap_or_default();
        mount.volume_labels =
            volume.parse_or_default("labels", View::string_map).unwrap_or_default();
        mount.volume_labels.insert(NAMESPACE_LABEL.to_owned(), self.stack.to_owned());
        Ok(())
    }
}

/// Converts a long-syntax mount to `--mount` fields.
fn mount_fields(item: &View<'_>, has_source: bool) -> Result<Vec<String>, Diagnostic> {
    let kind = item
        .get("type")
        .ok_or_else(|| item.error("type is required: volume, bind, tmpfs or image"))?;
    let mut fields =
        vec![format!("target={PLACEHOLDER_PATH}"), csv_field("type", kind.str()?, &kind)?];

    if has_source {
        fields.push(format!("source={PLACEHOLDER_PATH}"));
    }
    if let Some(view) = item.get("read_only") {
        fields.push(format!("readonly={}", view.boolean()?));
    }

    if let Some(bind) = item.get("bind") {
        bind.entries()?;
        for key in ["propagation", "recursive"] {
            if let Some(view) = bind.get(key) {
                fields.push(csv_field(&format!("bind-{key}"), view.str()?, &view)?);
            }
        }
    }

    if let Some(volume) = item.get("volume") {
        volume.entries()?;
        let nocopy = volume.parse_or_default("nocopy", View::boolean)?;
        fields.push(format!("volume-nocopy={nocopy}"));
    }

    if let Some(tmpfs) = item.get("tmpfs") {
        tmpfs.entries()?;
        if let Some(view) = tmpfs.get("size") {
            fields.push(csv_field("tmpfs-size", view.str()?, &view)?);
        }
        if let Some(view) = tmpfs.get("mode") {
            fields.push(format!("tmpfs-mode={:o}", file_mode::parse(&view)?));
        }
    }
    Ok(fields)
}

/// Formats `key=value`. A comma in the value would start another field, so it is rejected.
fn csv_field(key: &str, value: &str, view: &View<'_>) -> Result<String, Diagnostic> {
    if value.contains(',') {
        Err(view.error(format!("invalid value \"{value}\"")))
    } else {
        Ok(format!("{key}={value}"))
    }
}

/// Parses a `tmpfs` entry such as `/run:size=64m,mode=1777,exec`.
fn parse_tmpfs(item: &View<'_>) -> Result<Mount, Diagnostic> {
    let text = item.str()?;
    let (target, options) = text.split_once(':').unwrap_or((text, ""));
    let mut fields = vec!["type=tmpfs".to_owned(), format!("target={PLACEHOLDER_PATH}")];
    let mut extra_options: Vec<String> = Vec::new();

    for option in options.split(',').filter(|option| !option.is_empty()) {
        match option.split_once('=') {
            None if option == "ro" => fields.push("readonly=true".into()),
            // These options are the defaults. The last option takes precedence.
            None if ["rw", "nosuid", "nodev"].contains(&option) => {}
            None if option == "noexec" => extra_options.retain(|other| other != "exec"),
            Some((key @ ("size" | "mode"), value)) => fields.push(format!("tmpfs-{key}={value}")),
            _ => {
                check_tmpfs_option(option).map_err(|_| {
                    item.error(format!(
                        "\"{text}\": \"{option}\" is not supported: expected size, mode, uid, \
                         gid, exec or ro"
                    ))
                })?;
                extra_options.push(option.to_owned());
            }
        }
    }

    let mount = parse_csv(&fields.join(",")).map_err(|error| item.error(error))?;
    if !target.starts_with('/') {
        return Err(item.error(format!("\"{text}\": the target must be an absolute path")));
    }
    Ok(Mount { target: target.to_owned(), tmpfs_options: extra_options, ..mount })
}

pub(super) fn parse_target(target: &View<'_>) -> Result<String, Diagnostic> {
    let text = target.str()?;
    if text.starts_with('/') {
        return Ok(text.to_owned());
    }

    let is_drive = text.contains(":/");
    let hint = "; a single-letter name is interpreted as a Windows drive: use the long syntax";
    let hint = if is_drive { hint } else { "" };
    Err(target.error(format!("the target \"{text}\" must be an absolute path{hint}")))
}
