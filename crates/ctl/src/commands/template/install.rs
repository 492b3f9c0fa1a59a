//! `swarmctl template install`: deploys a template, which can read neither the files nor the
//! environment of this machine.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use swarm_api::VariableChanges;
use swarm_client::build::{LocalContexts, is_operator};
use swarm_client::deploy::{BuildAuthor, Pipeline, ServiceBuild, StackBuilds};
use swarm_client::file_warnings;
use swarm_client::stack::{StackChange, list_services};
use swarm_client::template::COMPOSE_FILE;
use swarm_compose::{LoadOptions, MemoryFiles, PartialFiles, Source, Stack};
use swarm_rpc::{ApplyStackRequest, GetTemplateResponse};
use swarm_stack_source::ConvertedStack;

use super::selection::{TemplateFlags, is_beneath, write_project};
use crate::client::Client;
use crate::commands::service::print_warnings;
use crate::commands::stack::change::ChangeFlags;
use crate::commands::stack::deploy::convert_error;
use crate::commands::stack::stored_variables::StoredVariables;
use crate::frontend::Terminal;
use crate::input::accept::AcceptFlag;
use crate::output::json_progress::ProgressOutput;
use crate::{input, output};

#[derive(Args, Debug)]
pub struct InstallFlags {
    #[command(flatten)]
    template: TemplateFlags,
    /// Deploy without showing the Compose file and asking
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    change: ChangeFlags,
    #[command(flatten)]
    accept: AcceptFlag,
}

impl InstallFlags {
    /// Deploys the template as a new stack.
    pub async fn run(self, client: &Client) -> Result<()> {
        let client = &self.accept.apply_to(client);
        let stack = self.template.stack();
        let (template, variables) = self.template.fetch(client).await?;

        let existing = list_services(client, &stack).await;
        ensure!(
            existing.map_err(|error| client.convert_error(error))?.is_empty(),
            "stack {stack} already exists: specify another name after the template"
        );

        let options = load_options(&stack, &template, variables.clone());
        let (loaded, _) = StoredVariables::load_stack(client, options).await?;
        check_secrets(&loaded, &template.compose)?;
        let ConvertedStack { mut spec, builds, warnings, .. } = ConvertedStack::from(&loaded);
        file_warnings::record(&mut spec, &loaded.warning_causes);
        self.confirm(&stack, &template, &warnings).await?;

        let changes = VariableChanges { set: variables, remove: Vec::new() };
        let variables = (!changes.is_empty()).then_some(changes);
        let request = ApplyStackRequest { spec: Some(spec), variables, ..Default::default() };
        let request = self.prepare(client, request, &template, builds).await?;

        let has_summary = !self.change.dry_run && !self.change.quiet;
        self.change.run(client, StackChange::Deploy(request)).await?;
        if has_summary {
            output::multiline(&summary(&stack, &template))?;
        }
        Ok(())
    }

    /// Shows the file and its warnings. Fails unless the user agrees to deploy it.
    async fn confirm(
        &self,
        stack: &str,
        template: &GetTemplateResponse,
        warnings: &[String],
    ) -> Result<()> {
        if !self.yes {
            output::multiline(&template.compose)?;
        }
        for note in &template.notes {
            output::warning(note);
        }
        print_warnings(warnings);

        if !self.yes && !self.change.dry_run {
            let question = format!("This file will be deployed as stack {stack}");
            ensure!(input::confirm_with_hint(&question, "--yes").await?, "nothing was deployed");
        }
        Ok(())
    }

    /// Builds and pins the images.
    async fn prepare(
        &self,
        client: &Client,
        request: ApplyStackRequest,
        template: &GetTemplateResponse,
        mut services: Vec<ServiceBuild>,
    ) -> Result<ApplyStackRequest> {
        let project = tempfile::tempdir().context("failed to create a temporary directory")?;
        write_project(template, project.path())?;
        for build in &mut services {
            locate_build(build, project.path())?;
        }

        let is_restricted =
            is_operator(client).await.map_err(|error| client.convert_error(error))?;
        let stack = self.template.stack();
        let author =
            if is_restricted { BuildAuthor::Operator { stack } } else { BuildAuthor::Admin };
        let builds = StackBuilds { client, services: &services, contexts: &LocalContexts, author };

        let output = if self.change.quiet { ProgressOutput::Quiet } else { ProgressOutput::Stdout };
        let frontend = Terminal::new(output);
        let builds = (!self.change.dry_run).then_some(builds);
        let pipeline = Pipeline { frontend: &frontend, builds, ..Pipeline::new(client) };

        let prepared =
            pipeline.prepare(request).await.map_err(|error| convert_error(client, error))?;
        print_warnings(&prepared.all_warnings());
        Ok(prepared.request)
    }
}

/// Returns options that can read only the template and `variables`.
fn load_options(
    stack: &str,
    template: &GetTemplateResponse,
    variables: BTreeMap<String, String>,
) -> LoadOptions {
    let mut files: MemoryFiles = template.files.clone().into_iter().collect();
    files.insert(COMPOSE_FILE, template.compose.as_str());

    LoadOptions {
        name: Some(stack.to_owned()),
        files: vec![Source::File(COMPOSE_FILE.into())],
        variables,
        project_directory: Some(PathBuf::new()),
        ..LoadOptions::new(PartialFiles(files))
    }
}

/// Fails if the variable of a secret is missing. The loader accepts that, because the editor of the web
/// UI keeps the current data.
fn check_secrets(stack: &Stack, compose: &str) -> Result<()> {
    let empty = stack.secrets.iter().find(|secret| !secret.external && secret.spec.data.is_empty());
    let Some(secret) = empty else { return Ok(()) };

    let document = swarm_compose::from_yaml(COMPOSE_FILE, compose).unwrap_or_default();
    let variable = document.pointer(&format!("/secrets/{}/environment", secret.key));
    let variable = variable.and_then(|name| name.as_str()).unwrap_or("NAME");
    bail!("secret {} has no data: add --env {variable}=VALUE", secret.key)
}

/// Resolves the paths of a local build in `project`, which has only the template's files.
fn locate_build(build: &mut ServiceBuild, project: &Path) -> Result<()> {
    let options = &mut build.options;
    if options.remote_url().is_some() {
        return Ok(());
    }

    for path in options.dockerfile.iter_mut().chain([&mut options.context]) {
        ensure!(is_beneath(path), "{}: {} is outside the template", build.location, path.display());
        *path = project.join(&*path);
    }
    Ok(())
}

/// Returns the addresses of the application, and the way to its passwords.
fn summary(stack: &str, template: &GetTemplateResponse) -> String {
    let mut lines =
        Vec::from_iter(template.hosts.iter().map(|host| format!("Open https://{host}\n")));
    if let Some(first) = template.generated.first() {
        lines.push(format!("Generated values: {}\n", template.generated.join(", ")));
        lines.push(format!("To show one: swarmctl stack variables --show {first} {stack}\n"));
    }
    lines.concat()
}
