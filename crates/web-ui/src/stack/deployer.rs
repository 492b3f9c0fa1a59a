//! Previews and deploys a draft, with the rights of the user.
//!
//! The server keeps no state between the two steps. A preview returns a token with the state of the
//! stack and a hash of the request. The deployment converts the draft again, and is rejected if
//! either has changed.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use maud::{Markup, html};
use prost::Message;
use swarm_api::Service;
use swarm_client::deploy::{DeployError, Pipeline, ResolveImage, keep_deployed_image};
use swarm_client::frontend::{Frontend, Unattended};
use swarm_client::stack::{StackChange, list_services};
use swarm_client::{CallError, Client};
use swarm_rpc::{ApplyStackRequest, GetStackResponse, StackResult};
use swarm_stack_source::{ConvertedStack, Converter, SourceError};
use tonic::Code;

use super::draft::{Draft, editable_files};
use super::source::missing_reason;
use super::{get, latest_revision, plan, source_diff};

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
}

/// Deploys the files of the Compose editor.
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
    pub(crate) async fn preview(
        &self,
        client: &Client,
        draft: &Draft,
    ) -> Result<Markup, DraftError> {
        let (request, warnings) = self.prepare(client, draft).await?;
        let hash = request_hash(&request);
        let sources = request.spec.as_ref().map(|spec| spec.sources.clone()).unwrap_or_default();
        let response = StackChange::Deploy(request).simulate(client).await?;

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
        Ok(html! {
            @if result.changes.is_empty() && result.revision == latest {
                p.notice {
                    "There is nothing to deploy. Edits that change no object, such as comments, \
                     are not saved as a revision."
                }
            } @else {
                input type="hidden" name="preview" value={ (hash) "." (result.base_state) };
            }
            @if let Some(stack) = &current { (overwrite_warning(draft, stack)) }
            @for warning in &warnings { p.notice.warning { (warning) } }
            (plan::render(&response, &diff))
        })
    }

    /// Deploys `draft` if it has the effect that its preview showed.
    pub(crate) async fn apply(
        &self,
        client: &Client,
        draft: &Draft,
    ) -> Result<StackResult, DraftError> {
        let token = draft.preview.split_once('.').filter(|(_, state)| !state.is_empty());
        let (hash, state) = token.ok_or(DraftError::NotPreviewed)?;

        let (request, _) = self.prepare(client, draft).await?;
        if request_hash(&request) != hash {
            return Err(DraftError::ChangedSincePreview);
        }

        let request = ApplyStackRequest { expected_state: state.to_owned(), ..request };
        Ok(StackChange::Deploy(request).commit(client).await?)
    }

    /// Converts the draft and pins its images. Returns the request and the warnings.
    async fn prepare(
        &self,
        client: &Client,
        draft: &Draft,
    ) -> Result<(ApplyStackRequest, Vec<String>), DraftError> {
        let mut stack = self.converter.convert(&draft.files).await?;
        if !stack.builds.is_empty() {
            keep_built_images(&mut stack, &list_services(client, draft.stack()).await?)?;
        }

        let request = ApplyStackRequest {
            spec: Some(stack.spec),
            prune: draft.prune,
            keep_omitted_files: true,
            ..ApplyStackRequest::default()
        };

        let resolve_image =
            if draft.update_images { ResolveImage::Always } else { ResolveImage::Changed };
        let pipeline =
            Pipeline { frontend: &*self.frontend, resolve_image, ..Pipeline::new(client) };
        let prepared = pipeline.prepare(request).await?;
        let warnings = [stack.warnings, prepared.all_warnings()].concat();
        Ok((prepared.request, warnings))
    }
}

/// Warns if the deployment replaces changes that the user may not have seen in the editor.
fn overwrite_warning(draft: &Draft, stack: &GetStackResponse) -> Markup {
    let latest = latest_revision(stack);
    html! {
        @if draft.base_revision == 0 && latest > 0 {
            p.notice.warning { "Stack " (draft.stack()) " already exists and will be updated." }
        } @else if draft.base_revision != latest {
            p.notice.warning {
                "Revision " (latest) " was deployed after you opened the editor. This deployment \
                 replaces its changes."
            }
        } @else if stack.modified {
            p.notice.warning {
                "The stack was modified after revision " (latest) ", for example by scaling. \
                 This deployment replaces those modifications."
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
        let spec =
            stack.spec.services.get_mut(build.index).and_then(|service| service.spec.as_mut());
        let image = spec.and_then(|spec| keep_deployed_image(spec, existing));
        let image = image.ok_or_else(|| DraftError::Build(build.location.clone()))?;
        stack.warnings.push(format!(
            "{}: the service keeps its image {image}; to use another image, remove build",
            build.location
        ));
    }
    Ok(())
}
