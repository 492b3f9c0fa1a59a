//! Reports mutating BuildKit calls to the audit log.
//!
//! Calls of the `Control` service are reported unless they are listed as exempt, so new methods are
//! audited by default.

use std::convert::Infallible;
use std::sync::{Arc, OnceLock};

use http::{Request, Response};
use hyper::body::Incoming;
use tonic::body::Body;
use tonic::service::Routes;
use tonic::{Code, Status};
use tower::ServiceExt;

const CONTROL_PATH_PREFIX: &str = "/moby.buildkit.v1.Control/";

/// A completed call.
#[derive(Debug)]
pub struct AuditedCall {
    /// The audit action, such as `build_image`.
    pub action: &'static str,
    /// Kind and name of the object, such as `image web:1`.
    pub object: String,
    /// The status, or `None` if the client disconnected first.
    pub code: Option<Code>,
}

/// Receives the audited calls of one connection.
pub type Auditor = Arc<dyn Fn(AuditedCall) + Send + Sync>;

/// Request extension in which a handler stores the names of the images that it builds.
#[derive(Clone, Default)]
struct ImageNames(Arc<OnceLock<Vec<String>>>);

/// Response extension of a call that had no effect, such as a capability probe. The call is not
/// reported.
#[derive(Clone, Copy)]
pub struct NoEffect;

/// Reports its call on drop, which also covers canceled calls.
struct PendingCall {
    auditor: Auditor,
    action: &'static str,
    object_kind: &'static str,
    names: ImageNames,
    code: Option<Code>,
    has_effect: bool,
}

impl Drop for PendingCall {
    fn drop(&mut self) {
        if !self.has_effect {
            return;
        }
        let names = self.names.0.get().map(|names| names.join(", ")).unwrap_or_default();
        let object = format!("{} {names}", self.object_kind).trim_end().to_owned();
        (self.auditor)(AuditedCall { action: self.action, object, code: self.code });
    }
}

/// Returns the action and the kind of object of the call at `path`, or `None` if it is exempt.
fn classify(path: &str) -> Option<(&'static str, &'static str)> {
    match path.strip_prefix(CONTROL_PATH_PREFIX) {
        Some("Solve") => Some(("build_image", "image")),
        Some("Prune") => Some(("prune_build_cache", "build cache")),
        Some(
            "Status" | "Session" | "ListWorkers" | "Info" | "DiskUsage" | "ListenBuildHistory",
        ) => None,
        Some(_) => Some(("call_builder", "builder")),
        // Gateway calls are not audited separately, because they are steps of a build that `Solve`
        // started. There are no other services.
        None => None,
    }
}

/// Records the image names of the build that `request` starts.
pub fn set_image_names<T>(request: &tonic::Request<T>, names: impl Iterator<Item = String>) {
    if let Some(ImageNames(slot)) = request.extensions().get() {
        slot.get_or_init(|| names.collect());
    }
}

/// Serves one call, and reports it to `auditor` unless it is exempt.
pub async fn serve(
    routes: Routes,
    auditor: Auditor,
    mut request: Request<Incoming>,
) -> Result<Response<Body>, Infallible> {
    let Some((action, object_kind)) = classify(request.uri().path()) else {
        return routes.oneshot(request).await;
    };

    let names = ImageNames::default();
    request.extensions_mut().insert(names.clone());
    let mut pending =
        PendingCall { auditor, action, object_kind, names, code: None, has_effect: true };

    let response = routes.oneshot(request).await?;
    pending.code = Some(Status::from_header_map(response.headers()).map_or(Code::Ok, |s| s.code()));
    pending.has_effect = response.extensions().get::<NoEffect>().is_none();
    drop(pending);
    Ok(response)
}

#[cfg(test)]
mod tests {
    use crate::buildkit::proto::control::control_server;
    use crate::buildkit::proto::frontend::llb_bridge_server;

    use super::*;

    #[test]
    fn builds_prunes_and_unlisted_calls_are_audited() {
        let control = |method| classify(&format!("/{}/{method}", control_server::SERVICE_NAME));
        assert_eq!(control("Solve"), Some(("build_image", "image")));
        assert!(["Prune", "UpdateBuildHistory", "New"].into_iter().all(|m| control(m).is_some()));
        assert_eq!(control("Status"), None);
        assert_eq!(classify(&format!("/{}/Solve", llb_bridge_server::SERVICE_NAME)), None);
    }
}
