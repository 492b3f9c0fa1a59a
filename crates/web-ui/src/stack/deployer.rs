//! Previews, rehearses and deploys a draft, with the rights of the user.
//!
//! The server keeps no state between the two steps. A preview returns a token with the state of the
//! stack and a hash of the request. The deployment converts the draft again, and is rejected if
//! either has changed. The token also has the values that the preview has generated, so that both
//! conversions agree.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use maud::{Html, html};
use prost::Message;
use swarm_api::{Service, StackInputs, StackVariables, VariableChanges};
use swarm_client::clone::{self, CloneError, Rehearsal};
use swarm_client::deploy::{DeployError, Pipeline, ResolveImage};
use swarm_client::frontend::{Frontend, Unattended};
use swarm_client::stack::{StackChange, list_services};
use swarm_client::{CallError, Client, call};
use swarm_rpc::{ApplyStackRequest, GetStackResponse, RevealStackVariablesRequest, StackResult};
use swarm_stack_source::{ConvertRequest, ConvertedStack, Converter, SettingsRequest, SourceError};
use tonic::Code;

use super::draft::{Draft, DraftFiles, editable_files, stored_files};
use super::preview_token::PreviewToken;
use super::source::missing_reason;
use super::{get, latest_revision, plan, running, source_diff};

/// Error returned if a draft cannot be previewed or deployed.
#[derive(Debug, thiserror::Error)]
pub enum DraftError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error(transparent)]
    Deploy(#[from] DeployError),
    #[error(
        "{0}: the web UI cannot build images, and the service has no current image to keep: \
         replace build with image, or deploy with swarmctl or from Git"
    )]
    Build(String),
    #[error("preview the changes before you deploy them")]
    NotPreviewed,
    #[error("the files or the digest of an image have changed since the preview: preview again")]
    ChangedSincePreview,
    #[error("the stack has changed since you opened this form: reload the page")]
    OutdatedForm,
    #[error(transparent)]
    Clone(CloneError),
}

impl From<CloneError> for DraftError {
    fn from(error: CloneError) -> Self {
        match error {
            CloneError::Call(error) => Self::Call(error),
            other => Self::Clone(other),
        }
    }
}

/// A draft as a request.
struct Converted {
    request: ApplyStackRequest,
    warnings: Vec<String>,
    /// The values of the generated variables that the stack does not store yet.
    generated: StackVariables,
}

/// Deploys the changes of the Compose editor and of the forms.
pub struct Deployer {
    /// Converts the files, which are untrusted, in a subprocess.
    pub converter: Converter,
    /// Provides registry credentials for resolving images.
    pub frontend: Arc<dyn Frontend>,
}

impl Deployer {
    /// Creates a deployer without registry credentials.
    pub fn new(converter: Converter) -> Self {
        Self { converter, frontend: Arc::new(Unattended) }
    }

    /// Renders the effect of `draft`, with the token for [`Self::apply`] unless there is nothing to
    /// deploy.
    pub(crate) async fn preview(&self, client: &Client, draft: &Draft) -> Result<Html, DraftError> {
        let Converted { request, warnings, generated } =
            self.prepare(client, draft, StackVariables::default()).await?;
        let hash = request_hash(&request);
        let sources = request.spec.as_ref().map(|spec| spec.sources.clone()).unwrap_or_default();
        let response = plan::simulate(client, StackChange::Deploy(request)).await?;

        // Read after the dry run, so that a concurrent change invalidates the token.
        let current = match get(client, draft.stack(), 0).await {
            Err(CallError::Rejected(status)) if status.code() == Code::NotFound => None,
            result => Some(result?),
        };
        let diff = match &current {
            Some(stack) if stack.sources.is_empty() => {
                html! { p.muted { (missing_reason(stack, 0)) } }
            }
            Some(stack) => source_diff::compute(editable_files(&stack.sources), sources).await,
            None => source_diff::compute(Vec::new(), sources).await,
        };

        let result = response.stack.clone().unwrap_or_default();
        let latest = current.as_ref().map_or(0, latest_revision);
        let has_same_objects = result.changes.is_empty() && result.revision == latest;
        let token = PreviewToken { hash, state: result.base_state, generated };
        Ok(html! {
            @if has_same_objects && draft.variables.is_empty() {
                p.notice {
                    "There is nothing to deploy. Edits that change no object, such as comments, \
                     are not saved as a revision."
                }
            } @else {
                input type="hidden" name="preview" value=(token.encode());
            }
            @if let Some(stack) = &current { (overwrite_warning(draft, stack)) }
            @for warning in &warnings { p.notice.warning { (warning) } }
            (variables_notice(&draft.variables))
            (plan::render(&response, &diff))
        })
    }

    /// Deploys `draft` if it has the effect that its preview showed.
    pub(crate) async fn apply(
        &self,
        client: &Client,
        draft: &Draft,
    ) -> Result<StackResult, DraftError> {
        let (request, state) = self.prepare_as_previewed(client, draft).await?;
        let request = ApplyStackRequest { expected_state: state, ..request };
        Ok(StackChange::Deploy(request).commit(client).await?)
    }

    /// Deploys what the preview of `draft` showed to a temporary clone. `allow` lifts parts of its
    /// isolation.
    pub(crate) async fn rehearse(
        &self,
        client: &Client,
        draft: &Draft,
        allow: Vec<String>,
    ) -> Result<Rehearsal, DraftError> {
        let (request, _) = self.prepare_as_previewed(client, draft).await?;
        Ok(clone::rehearse(client, request, allow, &|_| {}).await?)
    }

    /// Returns the request of the draft's preview, and the state that the stack had then.
    async fn prepare_as_previewed(
        &self,
        client: &Client,
        draft: &Draft,
    ) -> Result<(ApplyStackRequest, String), DraftError> {
        let token = PreviewToken::decode(&draft.preview).ok_or(DraftError::NotPreviewed)?;
        let PreviewToken { hash, state, generated } = token;

        let request = self.prepare(client, draft, generated).await?.request;
        if request_hash(&request) != hash {
            return Err(DraftError::ChangedSincePreview);
        }
        Ok((request, state))
    }

    /// Converts the draft and pins its images. `previewed` has the values that a preview has generated.
    async fn prepare(
        &self,
        client: &Client,
        draft: &Draft,
        previewed: StackVariables,
    ) -> Result<Converted, DraftError> {
        let services = list_services(client, draft.stack()).await?;
        let (mut files, base) = self.files(client, draft, &services).await?;
        let request =
            RevealStackVariablesRequest { stack: draft.stack().to_owned(), ..Default::default() };
        let revealed = call!(client, reveal_stack_variables, request)?;
        let stored = revealed.variables.unwrap_or_default();

        let recorded = revealed.inputs.clone().unwrap_or_default();
        let recorded = recorded.without_variables(&stored.unset);
        let mut fallback = recorded.without_variables(&draft.variables.remove);
        fallback.variables.extend(previewed.values);
        files.options.fallback = fallback.into();
        files.options.variables.clone_from(&stored.values);
        draft.variables.apply_to(&mut files.options.variables);
        let mut stack = self.converter.convert(&files).await?;

        let inputs = stack.spec.inputs.clone().unwrap_or_default();
        let mut generated = StackVariables { values: inputs.variables, unset: Vec::new() };
        generated.values.retain(|name, _| {
            inputs.generated_variables.contains(name) && !files.options.variables.contains_key(name)
        });

        if let Some(base) = base {
            match self.converter.convert(&as_deployed(base, revealed.inputs, stored)).await {
                Ok(base) => running::apply_edits(&base.spec, &mut stack.spec, &services),
                // A revision of version 0.1 can lack a variable that this form supplies.
                Err(error) if !error.is_transient() => stack.warnings.push(
                    "the inputs of the latest revision are unknown, so all services get the values \
                     of the Compose files: check the changes below"
                        .to_owned(),
                ),
                Err(error) => return Err(error.into()),
            }
        } else if !draft.prune {
            stack.warnings.extend(undefined_services_warning(&stack, &services));
        }
        keep_built_images(&mut stack, &services)?;

        let request = ApplyStackRequest {
            spec: Some(stack.spec),
            prune: draft.prune,
            keep_omitted_files: true,
            variables: Some(draft.variables.clone()),
            ..ApplyStackRequest::default()
        };

        let resolve_image =
            if draft.update_images { ResolveImage::Always } else { ResolveImage::Changed };
        let pipeline =
            Pipeline { frontend: &*self.frontend, resolve_image, ..Pipeline::new(client) };
        let prepared = pipeline.prepare(request).await?;
        let warnings = [stack.warnings, prepared.all_warnings()].concat();
        Ok(Converted { request: prepared.request, warnings, generated })
    }

    /// Returns the Compose files that `draft` deploys. For a form, also returns the files with the
    /// values that the form has shown.
    async fn files(
        &self,
        client: &Client,
        draft: &Draft,
        services: &[Service],
    ) -> Result<(ConvertRequest, Option<ConvertRequest>), DraftError> {
        if let DraftFiles::Submitted(files) = &draft.files {
            return Ok((files.clone(), None));
        }

        // A form submits all of its values, so it would undo the changes of a newer revision.
        let stack = get(client, draft.stack(), 0).await?;
        let has_own_files = stack.follow.is_none() && !stack.sources.is_empty();
        if !has_own_files || latest_revision(&stack) != draft.base_revision {
            return Err(DraftError::OutdatedForm);
        }

        let mut files = stored_files(draft.stack(), &stack);
        let mut base = files.clone();
        if let DraftFiles::Edited { service, settings } = &draft.files {
            let request = SettingsRequest {
                stack: draft.stack().to_owned(),
                service: service.clone(),
                contents: files.contents.clone(),
                wanted: None,
            };
            let shown = running::shown_settings(&self.converter, request.clone(), services).await?;
            base.contents.insert(shown.file, shown.text);

            let request = SettingsRequest { wanted: Some(settings.clone()), ..request };
            let edited = self.converter.settings(request).await?;
            files.contents.insert(edited.file, edited.text);
            files.options.already_deployed = false;
        }
        Ok((files, Some(base)))
    }
}

/// Gives `files` the `recorded` inputs of their revision, or the `stored` variables if it has none.
fn as_deployed(
    mut files: ConvertRequest,
    recorded: Option<StackInputs>,
    stored: StackVariables,
) -> ConvertRequest {
    match recorded {
        Some(recorded) => {
            files.options.variables.clone_from(&recorded.variables);
            files.options.fallback = recorded.into();
        }
        None => files.options.variables = stored.values,
    }
    files
}

/// Names the running `services` that the files of `stack` do not define.
fn undefined_services_warning(stack: &ConvertedStack, services: &[Service]) -> Option<String> {
    let defined = || stack.spec.services.iter().filter_map(|service| service.spec.as_ref());
    let mut names: Vec<&str> =
        services.iter().filter(|service| !service.is_one_off()).map(Service::spec_name).collect();
    names.retain(|name| defined().all(|spec| spec.name() != *name));

    (!names.is_empty()).then(|| {
        format!(
            "the files do not define {}: to remove such a service, select \"Remove services that \
             are not defined\"",
            names.join(", ")
        )
    })
}

/// Names the variables that the deployment stores or removes.
fn variables_notice(changes: &VariableChanges) -> Html {
    let set: Vec<&str> = changes.set.keys().map(String::as_str).collect();
    html! {
        @if !set.is_empty() { p.notice { "Variables to store: " (set.join(", ")) } }
        @if !changes.remove.is_empty() {
            p.notice { "Variables to remove: " (changes.remove.join(", ")) }
        }
    }
}

/// Warns if the deployment replaces changes that the user may not have seen in the editor.
fn overwrite_warning(draft: &Draft, stack: &GetStackResponse) -> Html {
    let latest = latest_revision(stack);
    html! {
        @if stack.is_removed {
            p.notice {
                "Stack " (draft.stack()) " was removed. This deployment uses the data, secrets and \
                 variables that were kept."
            }
        } @else if draft.base_revision == 0 && latest > 0 {
            p.notice.warning { "Stack " (draft.stack()) " already exists and will be updated." }
        } @else if draft.base_revision != latest {
            p.notice.warning {
                "Revision " (latest) " was deployed after you opened the editor. This deployment \
                 replaces its changes."
            }
        } @else if stack.modified && matches!(draft.files, DraftFiles::Submitted(_)) {
            p.notice.warning {
                "The stack was modified after revision " (latest) ", for example by scaling. \
                 This deployment replaces those modifications, except for a number of replicas that \
                 the files do not state."
            }
        }
    }
}

fn request_hash(request: &ApplyStackRequest) -> String {
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    format!("{:x}", hasher.hash_one(request.encode_to_vec()))
}

/// Gives each service that has a `build` section its current image.
pub(super) fn keep_built_images(
    stack: &mut ConvertedStack,
    existing: &[Service],
) -> Result<(), DraftError> {
    for build in &stack.builds {
        let image = build.keep_deployed_image(&mut stack.spec, existing);
        let image = image.ok_or_else(|| DraftError::Build(build.location.clone()))?;
        stack.warnings.push(format!(
            "{}: the service keeps its image {image}; to use another image, remove build",
            build.location
        ));
    }
    Ok(())
}
