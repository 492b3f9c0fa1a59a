//! Images that are built of files beside the compose file. Docker Swarm ignores them and uses the image's name: so does a file
//! that is deployed where the Dockerfile is not.

use super::Converter;
use crate::stack::StackBuild;
use crate::view::View;

const DOCKERFILE: &str = "Dockerfile";

impl<'a> Converter<'a> {
    /// Of what the service's image is to be built; `None` if nothing is to be or can be built.
    pub fn build(&mut self, service: &View<'a>) -> Option<StackBuild> {
        let build = service.get("build")?;
        self.report.keep(build.entries())?;
        self.report.keep(self.place.check_access().map_err(|error| build.problem(error)))?;
        let (place, report) = (self.place, &mut *self.report);
        let mut text = |key| report.field(&build, key, View::text);
        let context = place.path(text("context").as_deref().unwrap_or("."));
        let dockerfile = context.join(text("dockerfile").as_deref().unwrap_or(DOCKERFILE));
        let dockerfile_inline = text("dockerfile_inline");
        let (target, network) =
            (text("target").unwrap_or_default(), text("network").unwrap_or_default());
        let mut flag = |key| report.field(&build, key, View::boolean).unwrap_or(false);
        let (no_cache, pull) = (flag("no_cache"), flag("pull"));
        let mut texts = |key| report.field(&build, key, View::texts).unwrap_or_default();
        let (platforms, extra_hosts) = (texts("platforms"), texts("extra_hosts"));
        let (cache_from, tags) = (texts("cache_from"), texts("tags"));
        let entitlements = texts("entitlements");
        let labels = report.field(&build, "labels", View::pairs).unwrap_or_default();
        let mut args = report.field(&build, "args", View::pairs).unwrap_or_default();
        for (entry, _) in report.map(&build, "args") {
            // A name alone stands for what the environment says.
            if entry.node.is_null() {
                args.remove(&entry.key);
                args.extend(
                    place.env.get_key_value(&entry.key).map(|(k, v)| (k.clone(), v.clone())),
                );
            }
        }
        let (needed, is_there) = match dockerfile_inline {
            Some(_) => (&context, context.is_dir()),
            None => (&dockerfile, dockerfile.is_file()),
        };
        if !is_there {
            let message = format!("ignored: nothing is built without {}", needed.display());
            report.warn(&build.node.at, &build.path, message);
            return None;
        }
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
}
