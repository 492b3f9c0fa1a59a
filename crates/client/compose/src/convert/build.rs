//! Conversion of the `build` section. Docker Swarm ignores this section and uses the image name; the same applies here
//! if the Dockerfile is not available at deploy time.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use swarm_api::SecretSpec;

use super::Converter;
use crate::diagnostic::Diagnostic;
use crate::resolve_paths::is_remote;
use crate::stack::StackBuild;
use crate::view::View;

const DEFAULT_DOCKERFILE: &str = "Dockerfile";

impl<'a> Converter<'a> {
    /// Returns the build configuration, or `None` if the service has none or its build files are unavailable.
    pub fn build_config(&mut self, service: &View<'a>) -> Option<StackBuild> {
        let build = service.get("build")?;
        self.report.ok_or_record(build.entries())?;
        let report = &mut *self.report;
        let mut text = |key| report.parse_field(&build, key, View::string);
        let context = text("context").unwrap_or_else(|| ".".to_owned());
        let dockerfile = text("dockerfile").unwrap_or_else(|| DEFAULT_DOCKERFILE.to_owned());
        let mut options = self.build_options(&build);
        if options.platforms.is_empty() {
            // An invalid value is reported with the placement.
            options.platforms.extend(service.get("platform").and_then(|view| view.string().ok()));
        }
        // The node fetches a remote context, which files with confined access must not make it do.
        let (context, dockerfile) = if is_remote(&context) && self.context.access.is_host() {
            (context.into(), dockerfile.into())
        } else {
            let context = self.context.resolve_path(&context);
            let is_inline = options.dockerfile_inline.is_some();
            self.locate_build(&build, &context, &context.join(dockerfile), is_inline)?
        };
        Some(StackBuild { context, dockerfile, secrets: self.build_secrets(&build), ..options })
    }

    /// Parses the keys other than the paths and secrets.
    fn build_options(&mut self, build: &View<'a>) -> StackBuild {
        let (args, ulimits) = (self.build_args(build), self.ulimits(build));
        let report = &mut *self.report;
        let mut text = |key| report.parse_field(build, key, View::string);
        let (dockerfile_inline, target, network) =
            (text("dockerfile_inline"), text("target"), text("network"));
        let mut flag = |key| report.parse_field(build, key, View::boolean).unwrap_or(false);
        let (no_cache, pull) = (flag("no_cache"), flag("pull"));
        let mut map = |key| report.parse_field(build, key, View::string_map).unwrap_or_default();
        let (labels, additional_contexts) = (map("labels"), map("additional_contexts"));
        let shm_size = report.parse_field(build, "shm_size", View::size).unwrap_or(0);
        let mut strings = |key| report.parse_field(build, key, View::strings).unwrap_or_default();
        StackBuild {
            dockerfile_inline,
            target: target.unwrap_or_default(),
            args,
            labels,
            platforms: strings("platforms"),
            network: network.unwrap_or_default(),
            entitlements: strings("entitlements"),
            extra_hosts: strings("extra_hosts"),
            cache_from: strings("cache_from"),
            tags: strings("tags"),
            no_cache,
            pull,
            no_cache_filter: strings("no_cache_filter"),
            additional_contexts,
            shm_size,
            ulimits,
            ..StackBuild::default()
        }
    }

    fn build_args(&mut self, build: &View<'a>) -> BTreeMap<String, String> {
        let mut args = BTreeMap::new();
        for (entry, view) in self.report.map_entries(build, "args") {
            // An argument without a value is read from the environment.
            let value = match entry.node.is_null() {
                true => self.context.env.get(&entry.key).cloned(),
                false => self.report.ok_or_record(view.string()),
            };
            args.extend(value.map(|value| (entry.key.clone(), value)));
        }
        args
    }

    fn build_secrets(&mut self, build: &View<'a>) -> BTreeMap<String, SecretSpec> {
        let items = self.report.list_items(build, "secrets");
        let secrets: Vec<_> = items.iter().map(|item| self.build_secret(item)).collect();
        secrets.into_iter().filter_map(|secret| self.report.ok_or_record(secret)).collect()
    }

    /// Returns the ID and the data of a build secret.
    fn build_secret(&self, item: &View<'a>) -> Result<(String, SecretSpec), Diagnostic> {
        item.entries()?;
        let source = item.get("source").ok_or_else(|| item.error("source is required"))?.str()?;
        let id = item.get("target").map_or(Ok(source), |view| view.str())?;
        match self.loaded_secrets.iter().find(|secret| secret.key == source) {
            Some(secret) if secret.external || secret.spec.sops.is_some() => {
                Err(item.error(format!(
                    "secret \"{source}\" is only readable in the cluster: a build secret requires \
                 environment or an unencrypted file"
                )))
            }
            Some(secret) => Ok((id.to_owned(), secret.spec.clone())),
            None => Err(item.error(format!(
                "undefined secret \"{source}\": declare it in the top-level secrets section"
            ))),
        }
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
