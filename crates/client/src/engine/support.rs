//! Collects diagnostic data from a node.

use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::Method;
use swarm_docker_types::support::{MAX_REPORT_SIZE, Report, Section};

use super::{Engine, EngineError, Result, api_path};

/// Maximum size of a response in bytes. Allows for the escapes that JSON adds.
const MAX_RESPONSE_SIZE: usize = MAX_REPORT_SIZE + MAX_REPORT_SIZE / 2;

impl Engine {
    /// Collects one section of a support bundle. Requires the admin role.
    pub async fn support_report(&self, section: Section) -> Result<Report> {
        let name = match section {
            Section::Node => "node",
            Section::Cluster => "cluster",
        };

        let response = self.request(Method::POST, api_path(&["support-bundle", name], &[])).await?;
        match Limited::new(response.into_body(), MAX_RESPONSE_SIZE).collect().await {
            Ok(body) => Ok(serde_json::from_slice(&body.to_bytes())?),
            Err(error) if error.is::<LengthLimitError>() => {
                Err(EngineError::TooLarge { limit: MAX_RESPONSE_SIZE })
            }
            Err(_) => Err(EngineError::ConnectionLost),
        }
    }
}
