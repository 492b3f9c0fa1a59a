//! Conversion of the `build` section. Docker Swarm ignores this section and uses the image name; the same applies here
//! if the Dockerfile is not available at deploy time.

use std::io;
use std::path::{Path, PathBuf};

use super::Converter;
use crate::stack::StackBuild;
use crate::view::View;

const DEFAULT_DOCKERFILE: &str = "Dockerfile";

impl<'a> Converter<'a> {
    /// Returns the build configuration, or `None` if the service has none or its build files are unavailable.
    pub fn build_config(&mut self, service: &View<'a>) -> Option<StackBuild> {
        let build = service.get("build")?;
        self.report.ok_or_record(build.entries())?;
        let (load_context, report) = (self.context, &mut *self.report);
        let mut text = |key| report.parse_field(&build, key, View::string);
        let context = load_context.resolve_path(text("context").as_deref().unwrap_or("."));
        let dockerfile = context.join(text("dockerfile").as_deref().unwrap_or(DEFAULT_DOCKERFILE));
        let dockerfile_inline = text("dockerfile_inline");
        let (target, network) =
            (text("target").unwrap_or_default(), text("network").unwrap_or_default());
        let mut flag = |key| report.parse_field(&build, key, View::boolean).unwrap_or(false);
        let (no_cache, pull) = (flag("no_cache"), flag("pull"));
        let mut strings = |key| report.parse_field(&build, key, View::strings).unwrap_or_default();
        let (platforms, extra_hosts) = (strings("platforms"), strings("extra_hosts"));
        let (cache_from, tags) = (strings("cache_from"), strings("tags"));
        let entitlements = strings("entitlements");
        let labels = report.parse_field(&build, "labels", View::string_map).unwrap_or_default();
        let mut args = report.parse_field(&build, "args", View::string_map).unwrap_or_default();
        for (entry, _) in report.map_entries(&build, "args") {
            // An argument without a value is read from the environment.
            if entry.node.is_null() {
                args.remove(&entry.key);
                args.extend(
                    load_context.env.get_key_value(&entry.key).map(|(k, v)| (k.clone(), v.clone())),
                );
            }
        }
        let (context, dockerfile) =
            self.locate_build(&build, &context, &dockerfile, dockerfile_inline.is_some())?;
        Some(StackBuild {
            context,
            dockerfile,
            dockerfile_inline,
            target,
            args,
            labels,
            platforms,
            network,
            entitlements,
            extra_hosts,
            cache_from,
            tags,
            no_cache,
            pull,
        })
    }

    /// Returns the host paths of the build context and the Dockerfile, or `None` with a diagnostic if they are not available.
    fn locate_build(
        &mut self,
        build: &View<'a>,
        context: &Path,
        dockerfile: &Path,
        is_inline: bool,
    ) -> Option<(PathBuf, PathBuf)> {
        let access = &self.context.access;
        if access.is_partial() {
            return Some((context.to_owned(), dockerfile.to_owned()));
        }
        let required_path = if is_inline { context } else { dockerfile };
        let located = access.host_path(context).and_then(|context| match is_inline {
            true => Ok((context.join(DEFAULT_DOCKERFILE), context)),
            false => Ok((access.host_path(dockerfile)?, context)),
        });
        match located {
            Ok((dockerfile, context))
                if context.is_dir() && (is_inline || dockerfile.is_file()) =>
            {
                return Some((context, dockerfile));
            }
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                let message = format!("failed to read {}: {error}", required_path.display());
                self.report.errors.push(build.error(message));
            }
            _ => {
                let path = required_path.display();
                let message = format!("ignored: build skipped because {path} was not found");
                self.report.warn(&build.node.position, &build.path, message);
            }
        }
        None
    }
}
