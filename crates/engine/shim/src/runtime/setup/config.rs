//! OCI runtime configuration for a container, and the stages of its hooks, which read it from the
//! bundle directory. Mounts and devices are omitted because the shim creates them directly.

use std::fs;
use std::path::Path;

use nix::unistd::Pid;
use serde_json::{Value, json};

use super::{namespaces, oci_hook};
use crate::error::{Context, OperationError};
use crate::plan::Plan;
use crate::runtime::user::User;
use crate::spec::Sharing;

const OCI_VERSION: &str = "1.0.2";
/// The default environment of the hooks that run before the container's environment is set.
const EMPTY_ENV: &[String] = &[];

/// A configuration that is available to the container's hooks.
pub struct OciConfig<'a> {
    plan: &'a Plan,
    bundle: &'a Path,
}

impl<'a> OciConfig<'a> {
    /// Writes the configuration to the directory `bundle` if the container has hooks.
    pub fn new(
        plan: &'a Plan,
        user: &User,
        bundle: &'a Path,
        root: &Path,
    ) -> Result<Self, OperationError> {
        if !plan.hooks.is_empty() {
            fs::write(bundle.join("config.json"), render(plan, user, root).to_string())
                .context("failed to write OCI configuration")?;
        }
        Ok(Self { plan, bundle })
    }

    /// Runs the `prestart` and `createRuntime` hooks. Called in the host's namespaces.
    pub fn run_runtime_hooks(&self, container_pid: Pid) -> Result<(), OperationError> {
        self.run_stage("prestart", container_pid, EMPTY_ENV)?;
        self.run_stage("createRuntime", container_pid, EMPTY_ENV)
    }

    /// Runs the `createContainer` hooks. Called in the container's namespaces, before `pivot_root`.
    pub fn run_create_hooks(&self) -> Result<(), OperationError> {
        self.run_stage("createContainer", Pid::this(), EMPTY_ENV)
    }

    /// Runs the `startContainer` hooks. Called in the container, with its environment as the
    /// default.
    pub fn run_start_hooks(&self, env: &[String]) -> Result<(), OperationError> {
        self.run_stage("startContainer", Pid::this(), env)
    }

    /// Runs the hooks of `stage` in order until one fails.
    fn run_stage(
        &self,
        stage: &str,
        container_pid: Pid,
        env: &[String],
    ) -> Result<(), OperationError> {
        for (_, hook) in self.plan.hooks.iter().filter(|(name, _)| name == stage) {
            let state = json!({
                "ociVersion": OCI_VERSION,
                "id": self.plan.id,
                "status": "creating",
                "pid": container_pid.as_raw(),
                "bundle": self.bundle,
            });
            oci_hook::run(hook, &state.to_string(), env)
                .with_context(|| format!("failed to run {stage} hook"))?;
        }
        Ok(())
    }
}

/// Returns the part of the configuration that hooks and external runtimes have in common.
pub fn render(plan: &Plan, user: &User, root: &Path) -> Value {
    let mut config = json!({
        "ociVersion": OCI_VERSION,
        "process": {
            "user": { "uid": user.uid, "gid": user.gid, "additionalGids": user.groups },
            "args": plan.args,
            "env": plan.environment(),
            "cwd": plan.workdir,
        },
        "annotations": plan.annotations,
        "root": { "path": root, "readonly": plan.read_only },
        "linux": {
            "namespaces": namespace_list(plan),
            "cgroupsPath": plan.cgroup,
            "sysctl": plan.sysctls,
        },
    });

    if plan.uts != Sharing::Host {
        config["hostname"] = json!(plan.hostname);
    }
    if let Some(domain) = &plan.domainname {
        config["domainname"] = json!(domain);
    }

    for (stage, hook) in &plan.hooks {
        let mut hooks = config["hooks"][stage].as_array().cloned().unwrap_or_default();
        hooks.push(json!(hook));
        config["hooks"][stage] = Value::Array(hooks);
    }
    config
}

fn namespace_list(plan: &Plan) -> Vec<Value> {
    let mut all = vec![("pid", plan.pid.clone())];
    all.extend(namespaces::list(plan).map(|(kind, _, sharing)| (kind, sharing)));

    let mut entries = Vec::new();
    for (kind, sharing) in all {
        match sharing {
            Sharing::Private => entries.push(json!({ "type": kind })),
            Sharing::Other(path) => entries.push(json!({ "type": kind, "path": path })),
            Sharing::Host => {}
        }
    }
    entries
}
