//! Conversion of the `build` section. Docker Swarm ignores this section and uses the image name;
//! the same applies here if the Dockerfile is not available at deploy time.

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
    /// Returns the build configuration, or `None` if the service has none or its build files are
    /// unavailable.
    pub fn build_config(&mut self, service: &View<'a>) -> Option<StackBuild> {
        self.missing_build_file = None;
        let build = service.get("build")?;
        self.report.ok_or_record(build.entries())?;

        let context = self.report.parse_field(&build, "context", View::string);
        let context = context.unwrap_or_else(|| ".".to_owned());
        let dockerfile = self.report.parse_field(&build, "dockerfile", View::string);
        let dockerfile = dockerfile.unwrap_or_else(|| DEFAULT_DOCKERFILE.to_owned());

        let mut options = self.build_options(&build);
        if options.platforms.is_empty() {
            // An invalid value is reported with the placement.
            options.platforms.extend(service.get("platform").and_then(|view| view.string().ok()));
        }

        // The node fetches a remote context. Only the user's own files may request that: otherwise
        // an untrusted repository could make the node contact any URL. The caller of a partial
        // load decides what it builds.
        let allows_remote = self.context.access.is_host() || self.context.access.is_partial();
        let (context, dockerfile) = if is_remote(&context) && allows_remote {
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
        let args = self.build_args(build);
        let ulimits = self.ulimits(build);

        let report = &mut *self.report;
        StackBuild {
            args,
            ulimits,
            dockerfile_inline: report.parse_field(build, "dockerfile_inline", View::string),
            target: report.field_or_default(build, "target", View::string),
            network: report.field_or_default(build, "network", View::string),
            no_cache: report.field_or_default(build, "no_cache", View::boolean),
            pull: report.field_or_default(build, "pull", View::boolean),
            labels: report.field_or_default(build, "labels", View::string_map),
            additional_contexts: report.field_or_default(
                build,
                "additional_contexts",
                View::string_map,
            ),
            shm_size: report.field_or_default(build, "shm_size", View::size),
            platforms: report.field_or_default(build, "platforms", View::strings),
            entitlements: report.field_or_default(build, "entitlements", View::strings),
            extra_hosts: report.field_or_default(build, "extra_hosts", View::strings),
            cache_from: report.field_or_default(build, "cache_from", View::strings),
            tags: report.field_or_default(build, "tags", View::strings),
            no_cache_filter: report.field_or_default(build, "no_cache_filter", View::strings),
            ..StackBuild::default()
        }
    }

    fn build_args(&mut self, build: &View<'a>) -> BTreeMap<String, String> {
        let mut args = BTreeMap::new();
        for (entry, view) in self.report.map_entries(build, "args") {
            // An argument without a value is read from the environment.
            let value = if entry.node.is_null() {
                self.context.lookup(&entry.key).cloned()
            } else {
                self.report.ok_or_record(view.string())
            };
            if let Some(value) = value {
                args.insert(entry.key.clone(), value);
            }
        }

        args
    }

    fn build_secrets(&mut self, build: &View<'a>) -> BTreeMap<String, SecretSpec> {
        let mut secrets = BTreeMap::new();
        for item in self.report.list_items(build, "secrets") {
            let result = self.build_secret(&item);
            if let Some((id, spec)) = self.report.ok_or_record(result) {
                secrets.insert(id, spec);
            }
        }
        secrets
    }

    /// Returns the ID and the data of a build secret.
    fn build_secret(&self, item: &View<'a>) -> Result<(String, SecretSpec), Diagnostic> {
        item.entries()?;
        let source = item.get("source").ok_or_else(|| item.error("source is required"))?.str()?;
        let id = match item.get("target") {
            Some(target) => target.str()?,
            None => source,
        };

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

    /// Returns the host paths of the build context and the Dockerfile, or `None` with a diagnostic
    /// if they are not available.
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
        let located = access.host_path(context).and_then(|context| {
            let dockerfile = if is_inline {
                context.join(DEFAULT_DOCKERFILE)
            } else {
                access.host_path(dockerfile)?
            };
            Ok((dockerfile, context))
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
                self.missing_build_file = Some(required_path.to_owned());
                let path = required_path.display();
                let message = format!("ignored: build skipped because {path} was not found");
                self.report.warn(&build.node.position, &build.path, message);
            }
        }

        None
    }
}
