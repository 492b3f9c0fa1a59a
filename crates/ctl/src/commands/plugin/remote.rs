//! A plugin in a registry, with the privileges that the user granted to it.

use anyhow::{Context, Result, bail};
use hyper::Request;
use swarm_api::RegistryAuth;
use swarm_api::text::sanitize::escape_single_line;
use swarm_client::engine::{Engine, Query, api_path, empty_body, read_json, with_json};
use swarm_docker_types::plugin::PluginPrivilege;
use swarm_reference::ImageRef;

use super::NodeSelection;
use crate::commands::image::transfer::with_auth;
use crate::output::json_progress::{ProgressOutput, display_progress};
use crate::{input, output, registry_auth};

/// A plugin that can be pulled on any number of nodes. Each node verifies that it requires exactly
/// the granted privileges.
pub struct Remote {
    /// Fully qualified reference.
    pub reference: String,
    auth: Option<RegistryAuth>,
    privileges: Vec<PluginPrivilege>,
    progress: ProgressOutput,
}

impl Remote {
    /// Fetches the required privileges through `engine`, and prompts for them unless `grant_all` is
    /// set.
    pub(super) async fn authorize(
        engine: &Engine,
        reference: &str,
        grant_all: bool,
        nodes: &NodeSelection,
    ) -> Result<Self> {
        let reference = ImageRef::parse(reference)?.to_string();
        let auth = registry_auth::try_auth_for(&reference).await;
        let request = Request::get(api_path(&["plugins", "privileges"], &[("remote", &reference)]));
        let request = with_auth(request, auth.clone())?.body(empty_body())?;
        let privileges: Vec<PluginPrivilege> = read_json(engine.send(request).await?).await?;

        if !grant_all && !privileges.is_empty() {
            confirm(&reference, &privileges).await?;
        }

        let progress = if nodes.all_nodes { ProgressOutput::Quiet } else { ProgressOutput::Stdout };
        Ok(Self { reference, auth, privileges, progress })
    }

    /// Sends a pull or upgrade request and displays its progress.
    pub async fn pull(&self, engine: &Engine, segments: &[&str], query: &Query<'_>) -> Result<()> {
        let query = [query, &[("remote", self.reference.as_str())]].concat();
        let request = with_auth(Request::post(api_path(segments, &query)), self.auth.clone())?;
        let response = engine.send(with_json(request, &self.privileges)?).await?;
        display_progress(response, self.progress).await.map(drop)
    }
}

async fn confirm(reference: &str, privileges: &[PluginPrivilege]) -> Result<()> {
    output::diagnostic(format_args!(
        "Plugin \"{reference}\" is requesting the following privileges:"
    ));
    for PluginPrivilege { name, value, .. } in privileges {
        output::diagnostic(escape_single_line(&format!(" - {name}: [{}]", value.join(" "))));
    }

    output::diagnostic("Do you grant the above permissions? [y/N]");
    let reply = tokio::task::spawn_blocking(input::terminal::read_line)
        .await?
        .context("failed to read confirmation from stdin")?;
    if !input::is_yes(&reply) {
        bail!("privileges were not granted: confirm the prompt or use --grant-all-permissions");
    }
    Ok(())
}
