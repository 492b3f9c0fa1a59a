//! The `RUN` instruction, which executes a command in a new container.

use std::path::PathBuf;

use swarm_dockerfile::{Command, Heredoc, Run};
use swarm_engine::{ContainerSpec, LogLimits, Rootfs, SecretFile};
use swarm_image::{ImageConfig, Layer};
use swarm_standalone::host_config::{ContainerSettings, NetworkMode};
use zeroize::Zeroizing;

use crate::cache::truncate_created_by;
use crate::cache_key::CacheKey;
use crate::emulation;
use crate::entitlement::Entitlement;
use crate::error::{BuildError, Result};
use crate::events::EventKind;
use crate::mounts::RunMounts;
use crate::restriction::StackRestriction;
use crate::stage::Stage;
use crate::step_container::StepContainer;

/// Default hostname. The container ID would make builds non-reproducible.
const HOSTNAME: &str = "build";
/// If the node runs out of memory, the steps of a restricted build are killed before any service.
const RESTRICTED_OOM_SCORE_ADJ: i32 = 1000;
/// Path of a heredoc script that starts with a shebang.
const SCRIPT_PATH: &str = "/dev/shm/script";

/// Command arguments, and the heredoc to execute if it is a script.
struct Invocation {
    args: Vec<String>,
    script: Option<String>,
}

impl Stage {
    /// Executes a `RUN` instruction. Returns whether it was cached.
    pub(crate) async fn run(&mut self, run: Run) -> Result<bool> {
        let settings = self.network_settings_for(&run)?;
        let mut key = CacheKey::new("run").with(self.state.chain_id());
        let planned = self.plan_mounts(&run.mounts, &mut key).await?;

        let Invocation { args, script } = self.invocation(run);
        let build_args = self.build_arg_env();
        let config = &self.state.config;
        let mut key = key
            .with_all(&args)
            .with(script.as_deref().unwrap_or_default())
            .with_all(&config.env)
            .with_all(&build_args)
            .with(&config.user)
            .with(&config.working_dir)
            .with(format!("{:?}", settings.network));
        if let Some(hostname) = &self.session.request.hostname {
            key.add(hostname);
        }
        let key = self.finish_key(key);

        let command = args.join(" ");
        let created_by = match build_args.as_slice() {
            [] => format!("RUN {command}"),
            build_args => format!(
                "RUN |{} {} {command}",
                build_args.len(),
                truncate_created_by(build_args.join(" "))
            ),
        };

        if self.apply_cached(&key, &created_by).await? {
            return Ok(true);
        }

        emulation::check_can_run(self.state.platform.as_ref().unwrap_or(&self.session.platform))
            .await?;
        let mut mounts = self.open_mounts(planned, &self.tree().await?).await?;
        if let Some(text) = script {
            let data = Zeroizing::new(text.into_bytes());
            mounts.files.push(SecretFile {
                target: PathBuf::from(SCRIPT_PATH),
                uid: 0,
                gid: 0,
                mode: 0o555,
                data,
            });
        }

        let env =
            self.proxy_env().chain(build_args).chain(std::mem::take(&mut mounts.env)).collect();
        let layer = self.execute(args, env, settings, mounts).await?;
        self.commit_step(key, created_by, layer).await?;
        Ok(false)
    }

    /// Returns the `ARG` variables as `NAME=value`.
    fn build_arg_env(&self) -> Vec<String> {
        self.state.build_args.iter().map(|(name, value)| format!("{name}={value}")).collect()
    }

    /// Returns the client's proxy variables, except any that the Dockerfile sets.
    fn proxy_env(&self) -> impl Iterator<Item = String> {
        self.session
            .global_args
            .proxies(self.session.request.dialect)
            .into_iter()
            .filter(|(name, _)| {
                !self.state.has_env(name) && !self.state.build_args.contains_key(name)
            })
            .map(|(name, value)| format!("{name}={value}"))
    }

    /// Returns the network settings for a `RUN` instruction after checking its `--network` and
    /// `--security` options.
    fn network_settings_for(&self, run: &Run) -> Result<ContainerSettings> {
        let request = &self.session.request;
        let mut settings = request.network_settings.clone();
        settings.is_confined = request.restriction.is_some();
        match run.network.as_deref() {
            None | Some("default") => {}
            Some("none") => settings.network = NetworkMode::None,
            Some("host") if request.allows_host_network() => settings.network = NetworkMode::Host,
            Some("host") => return Err(BuildError::NotEntitled(Entitlement::NetworkHost)),
            Some(other) => {
                let message =
                    format!("unsupported network mode \"{other}\": expected default, none or host");
                return Err(BuildError::Rejected(message));
            }
        }

        if settings.network != NetworkMode::Private {
            settings.endpoints.clear();
        }
        match run.security.as_deref() {
            None | Some("sandbox") => Ok(settings),
            Some(other) => {
                Err(BuildError::Rejected(format!("RUN --security={other} is not supported")))
            }
        }
    }

    fn invocation(&self, run: Run) -> Invocation {
        let line = match &run.command {
            Command::Shell(line) if !run.heredocs.is_empty() => line,
            _ => return Invocation { args: self.state.command_args(run.command), script: None },
        };

        // In `RUN <<EOF`, the heredoc is the whole command.
        let is_whole_command =
            |heredoc: &&Heredoc| heredoc.marker.split_whitespace().eq(line.split_whitespace());
        match run.heredocs.first().filter(is_whole_command) {
            Some(Heredoc { content, .. }) if content.starts_with("#!") => {
                Invocation { args: vec![SCRIPT_PATH.to_owned()], script: Some(content.clone()) }
            }
            Some(Heredoc { content, .. }) => {
                let args = self.state.command_args(Command::Shell(content.clone()));
                Invocation { args, script: None }
            }
            // Pass the heredocs inline for the shell to interpret.
            None => {
                let mut text = line.clone();
                for heredoc in &run.heredocs {
                    text += &format!("\n{}{}", heredoc.content, heredoc.delimiter);
                }
                Invocation { args: self.state.command_args(Command::Shell(text)), script: None }
            }
        }
    }

    /// Runs a command and returns the layer with its changes, if any.
    async fn execute(
        &self,
        args: Vec<String>,
        env: Vec<String>,
        settings: ContainerSettings,
        mut mounts: RunMounts,
    ) -> Result<Option<Layer>> {
        let engine = &self.session.builder.engine;
        let request = &self.session.request;
        let restriction = request.restriction.as_ref();

        // This lock is taken after those of the cache mounts, so its holder waits for no other.
        if let Some(name) = restriction.map(StackRestriction::step_lock) {
            mounts.locks.push(self.session.builder.named_lock(&name).lock_owned().await);
        }

        let command = args.join(" ");
        let spec = ContainerSpec {
            entrypoint: Some(Vec::new()),
            cmd: args,
            env,
            hostname: Some(request.hostname.as_deref().unwrap_or(HOSTNAME).to_owned()),
            mounts: std::mem::take(&mut mounts.mounts),
            resources: restriction
                .map_or_else(|| request.resources.clone(), StackRestriction::resources),
            cgroup: engine.runtime_config().default_cgroup_namespace.clone(),
            cgroup_parent: request.cgroup_parent.clone(),
            ulimits: request.ulimits.clone(),
            shm_size: request.shm_size,
            oom_score_adj: restriction.map(|_| RESTRICTED_OOM_SCORE_ADJ),
            // No log is needed, because the output is streamed as events.
            log: LogLimits { max_size: 0, ..LogLimits::default() },
            ..ContainerSpec::default()
        };

        let files = std::mem::take(&mut mounts.files);
        let secret_env = std::mem::take(&mut mounts.secret_env);
        let mount_points = std::mem::take(&mut mounts.mount_points);

        let rootfs = self.rootfs().await?;
        let container =
            StepContainer::create(self.session.clone(), spec, settings, rootfs, mounts).await?;
        let id = container.id().to_owned();
        self.progress.emit(EventKind::ContainerCreated(id.clone())).await;

        let attached = engine.attach(&id).await?;
        let container = container.start(files, secret_env).await?;
        if let Some((mut output, _)) = attached.wait_for_start().await {
            while let Some((stream, bytes)) = output.next().await {
                self.progress.emit(EventKind::Output(stream, bytes)).await;
            }
        }

        let status = engine.wait(&id).await?;
        if status.code != 0 {
            self.release(container, status.code).await?;
            return Err(BuildError::CommandFailed { command, code: status.code });
        }

        let parents = &self.state.layers;
        let max_mtime = self.session.source_date_epoch;
        let layer =
            engine.commit_layer(&id, parents, &self.session.lease, mount_points, max_mtime).await?;
        self.release(container, status.code).await?;
        Ok(layer)
    }

    /// Returns the root filesystem for a command.
    async fn rootfs(&self) -> Result<Rootfs> {
        let mut layers = self.session.images().unpack_layers(&self.state.layers).await?;
        layers.reverse();
        let ImageConfig { env, user, working_dir, mut volumes, .. } = self.state.config.clone();
        // Data written to a volume is missing from the layer. Only Docker's classic builder
        // discards it.
        if !self.session.is_classic() {
            volumes.clear();
        }
        let config = ImageConfig { env, user, working_dir, volumes, ..ImageConfig::default() };
        Ok(Rootfs { id: String::new(), layers, config })
    }

    /// Removes a container that has exited with `code`, unless the client wants to keep it.
    async fn release(&self, container: StepContainer, code: i32) -> Result<()> {
        let id = container.id().to_owned();
        if self.session.request.dialect.keeps_container(code) {
            // The image retains the container's layers and makes it possible to commit the
            // container.
            self.session.builder.engine.set_image(&id, self.store_image().await?).await?;
            container.keep();
        } else {
            container.remove().await?;
            self.progress.emit(EventKind::ContainerRemoved(id)).await;
        }
        Ok(())
    }
}
