//! `swarmctl stack clone`.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use swarm_api::stack::stack_clone::{Allowance, parent_among};
use swarm_api::{ClientRole, CloneHost, CloneScrub, CloneSpec, time};
use swarm_client::clone::{self, CloneError, Step};
use swarm_client::stack::StackChange;
use swarm_compose::{FileAccess, HostFiles};
use swarm_rpc::{ApplyStackRequest, CloneRequest, GetClusterRequest};
use swarm_stack_source::ConvertedStack;

use super::change::ChangeFlags;
use super::deploy::{Preparation, ResolvePolicy};
use super::project::ProjectFlags;
use super::stored_variables::StoredVariables;
use super::validate_name;
use crate::client::{Client, call};
use crate::commands::service::print_warnings;
use crate::input::accept::AcceptFlag;
use crate::output;

#[derive(Args, Debug)]
#[command(mut_arg("compose_file", |arg| {
    arg.help("Compose file (\"-\" for STDIN; repeatable; default: the services that SOURCE runs)")
}))]
pub struct CloneFlags {
    #[command(flatten)]
    project: ProjectFlags,
    #[command(flatten)]
    options: CloneOptions,
    /// Run a shell command with the image and settings of a service before the clone serves its data
    #[arg(long, value_name = "SERVICE=COMMAND", value_parser = parse_scrub)]
    scrub: Option<CloneScrub>,
    /// When to look up the digests and platforms of the Compose file's images in the registry
    #[arg(long, value_enum, default_value = "always", value_name = "POLICY")]
    resolve_image: ResolvePolicy,
    /// Do not build images before deploying
    #[arg(long, requires = "compose_file")]
    no_build: bool,
    /// Pass your registry credentials to the nodes for image pulls (see 'swarmctl login')
    #[arg(long, requires = "compose_file")]
    with_registry_auth: bool,
    #[command(flatten)]
    change: ChangeFlags,
    #[command(flatten)]
    accept: AcceptFlag,
    /// Stack whose data is copied
    #[arg(value_name = "SOURCE")]
    source: String,
    /// Name of the clone. An existing clone is updated, and keeps its data
    #[arg(value_name = "NAME")]
    name: String,
}

// Options shared by `stack clone` and `stack restore --to`.
#[derive(Args, Debug)]
pub struct CloneOptions {
    /// Remove the clone with its data this long after its latest deployment, such as 12h or 3d
    #[arg(long, value_name = "DURATION", value_parser = swarm_api::text::duration::parse_with_days)]
    ttl: Option<Duration>,
    /// Serve the routes of the hostname OLD at NEW (repeatable; default: serve no route)
    #[arg(long, value_name = "[OLD=]NEW", value_parser = parse_host)]
    host: Vec<CloneHost>,
    /// Require sign-in for all routes
    #[arg(long, requires = "host")]
    sign_in: bool,
    /// Lift a part of the isolation: egress, egress=RULE, ports, schedules, backups, host-paths,
    /// network=NAME, volume=NAME or empty=NAME (repeatable)
    #[arg(long, value_name = "ALLOWANCE")]
    allow: Vec<Allowance>,
}

impl CloneOptions {
    /// Returns a spec without a source.
    pub fn to_spec(&self) -> CloneSpec {
        CloneSpec {
            lifetime: self.ttl.map(time::to_proto),
            allow: self.allow.iter().map(Allowance::to_string).collect(),
            hosts: self.host.clone(),
            sign_in: self.sign_in,
            ..CloneSpec::default()
        }
    }
}

impl CloneFlags {
    /// Deploys the clone, and waits for its services.
    pub async fn run(self, client: &Client) -> Result<()> {
        let client = &self.accept.apply_to(client);
        validate_name(&self.source)?;
        validate_name(&self.name)?;

        let (source, scrub) = (self.source.clone(), self.scrub.clone());
        let spec = CloneSpec { source, scrub, ..self.options.to_spec() };
        let clone_request = Some(CloneRequest { name: self.name.clone(), spec: Some(spec) });
        let mut request = ApplyStackRequest { clone_request, ..Default::default() };
        if self.project.has_files() {
            request = self.add_files(client, request).await?;
        } else {
            ensure!(!self.project.has_options(), "the options for Compose files require -c");
        }

        if self.change.dry_run {
            return self.change.run(client, StackChange::Deploy(request)).await;
        }
        let is_quiet = self.change.quiet;
        let on_step = |step: Step<'_>| report_step(step, is_quiet);
        let result = clone::create(client, request, &on_step).await;
        let result = result.map_err(|error| convert_error(client, error))?;
        self.change.finish(client, &self.name, &result).await
    }

    /// Converts the Compose files with the variables of the source, and prepares their images.
    async fn add_files(
        &self,
        client: &Client,
        request: ApplyStackRequest,
    ) -> Result<ApplyStackRequest> {
        let mut options = self.project.load_options(Some(self.name.clone())).await?;
        options.access = Arc::new(CloneFiles);
        let (loaded, stored) =
            StoredVariables::load_clone(client, options, &self.name, &self.source).await?;

        let ConvertedStack { spec, builds, warnings, .. } = ConvertedStack::from(&loaded);
        print_warnings(&warnings);

        let preparation = Preparation {
            change: &self.change,
            resolve_image: self.resolve_image.into(),
            no_build: self.no_build,
            with_registry_auth: self.with_registry_auth,
            image_stack: self.image_stack(client).await?,
            is_for_clone: true,
        };
        let request = ApplyStackRequest { spec: Some(spec), ..request };
        let mut request = preparation.run(client, request, &builds).await?;
        stored.store_new_values(&mut request);
        Ok(request)
    }

    /// Returns the prefix of the built images. An operator needs the parent's, because the clone has no
    /// policy before it exists. The clone's name keeps the builds of two pull requests apart.
    async fn image_stack(&self, client: &Client) -> Result<String> {
        let response = call!(client, get_cluster, GetClusterRequest {})?;
        let operator = response.caller.filter(|caller| caller.role() == ClientRole::Operator);
        let policies = response.cluster.unwrap_or_default().stack_policies;

        let stacks = operator.iter().flat_map(|operator| &operator.stacks).map(String::as_str);
        let parent = parent_among(stacks.filter(|stack| policies.contains_key(*stack)), &self.name);
        Ok(parent.map_or_else(|| self.name.clone(), |parent| format!("{parent}/{}", self.name)))
    }
}

/// Prints the steps of a clone or a rehearsal that can take long.
pub fn report_step(step: Step<'_>, is_quiet: bool) {
    let text = match step {
        _ if is_quiet => return,
        Step::Copying(name) => format!("Deploying clone {name}"),
        Step::Scrubbing => "Scrubbing the data".to_owned(),
        Step::Starting(_) => "Waiting for the services".to_owned(),
        Step::Removing => "Removing the clone".to_owned(),
    };
    output::diagnostic(text);
}

pub fn convert_error(client: &Client, error: CloneError) -> anyhow::Error {
    match error {
        CloneError::Call(error) => client.convert_error(error),
        other @ CloneError::Scrub(_) => other.into(),
    }
}

fn parse_host(text: &str) -> Result<CloneHost, String> {
    let (original, host) = text.split_once('=').unwrap_or(("", text));
    if host.is_empty() {
        return Err("expected a hostname".to_owned());
    }
    Ok(CloneHost { original: original.to_owned(), host: host.to_owned() })
}

fn parse_scrub(text: &str) -> Result<CloneScrub, String> {
    let parts = text.split_once('=').filter(|(service, _)| !service.contains(' '));
    let (service, command) = parts.ok_or("expected SERVICE=COMMAND")?;
    Ok(CloneScrub { service: service.to_owned(), command: command.to_owned() })
}

/// The user's files, without the need for those of secrets and configs. A pipeline does not have the
/// files of production, so the clone gets their data from its source.
#[derive(Debug)]
struct CloneFiles;

impl FileAccess for CloneFiles {
    fn read(&self, path: &Path, max_bytes: usize) -> io::Result<Vec<u8>> {
        HostFiles.read(path, max_bytes)
    }

    fn exists(&self, path: &Path) -> bool {
        HostFiles.exists(path)
    }

    fn host_path(&self, path: &Path) -> io::Result<PathBuf> {
        HostFiles.host_path(path)
    }

    fn is_host(&self) -> bool {
        true
    }

    fn may_omit_data(&self) -> bool {
        true
    }
}
