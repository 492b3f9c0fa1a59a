//! Names of notification events and formats, and validation of endpoints.

use http::Uri;

use crate::cluster::feature_gate::Gate;
use crate::cluster::log_export::{NotHttpUrl, http_url};
use crate::cluster::version::MinorVersion;
use crate::generated::{
    EventType, Notification, NotificationFormat, NotificationTarget, Object, WebhookEndpoint,
    object,
};

/// Maximum total size of an endpoint in bytes.
const MAX_ENDPOINT_SIZE: usize = 32 << 10;

/// The formats that version 0.1 would take for JSON.
pub const GATE: Gate = Gate {
    name: "a notification by email, to Teams or as a heartbeat",
    since: MinorVersion::FIRST.next(),
    fields: &["WebhookEndpoint.email"],
    count_uses,
};

fn count_uses(stored: &Object) -> usize {
    let Some(object::Object::NotificationTarget(target)) = &stored.object else { return 0 };
    let has_email = target.endpoint.as_ref().is_some_and(|endpoint| endpoint.email.is_some());
    let has_new_format = target.format > i32::from(NotificationFormat::Text);
    usize::from(has_email || has_new_format)
}

impl EventType {
    /// The groups that a target can select, with the codes of their problems. The problems of one
    /// group and object count as one. A problem needs no group to be notified.
    pub const GROUPS: [(Self, &'static [&'static str]); 10] = [
        (
            Self::DeployFailed,
            &[
                "deploy-failed",
                "crash-loop",
                "service-degraded",
                "update-paused",
                "update-pending",
                "port-closed",
                "route-unanswered",
                "revision-failed",
                "commit-failed",
                "sync-failed",
                "earlier-sync-failed",
            ],
        ),
        (Self::Rollback, &["service-rolled-back", "stack-rolled-back"]),
        (Self::BackupFailed, &["backup-failed", "backup-shrunk", "snapshot-upload-failed"]),
        (Self::StandbyOutdated, &["standby-outdated"]),
        (Self::VolumeFailedOver, &["volume-failed-over"]),
        (Self::NodeDown, &["node-down"]),
        (Self::JobFailed, &["job-failed", "earlier-job-run-failed", "job-run-blocking"]),
        (Self::AutoUpdateFailed, &["auto-update-failed"]),
        (Self::CertificateFailed, &["certificate-invalid", "certificate-not-renewed"]),
        (Self::CriticalVulnerability, &["critical-vulnerability"]),
    ];

    /// Returns the group of the problems with `code`.
    pub fn group_of(code: &str) -> Option<Self> {
        Self::GROUPS.into_iter().find(|(_, codes)| codes.contains(&code)).map(|(group, _)| group)
    }

    /// Returns the name used in requests and on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Test => "test",
            Self::Problem => "problem",
            Self::Resolved => "resolved",
            Self::DeployFailed => "deploy-failed",
            Self::Rollback => "rollback",
            Self::BackupFailed => "backup-failed",
            Self::StandbyOutdated => "standby-outdated",
            Self::VolumeFailedOver => "volume-failed-over",
            Self::NodeDown => "node-down",
            Self::JobFailed => "job-failed",
            Self::AutoUpdateFailed => "auto-update-failed",
            Self::CertificateFailed => "certificate-failed",
            Self::CriticalVulnerability => "critical-vulnerability",
        }
    }
}

impl NotificationFormat {
    /// All formats.
    pub const ALL: [Self; 7] = [
        Self::Json,
        Self::Slack,
        Self::Discord,
        Self::Teams,
        Self::Text,
        Self::Email,
        Self::Heartbeat,
    ];

    /// Returns the name used on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Slack => "slack",
            Self::Discord => "discord",
            Self::Teams => "teams",
            Self::Text => "text",
            Self::Email => "email",
            Self::Heartbeat => "heartbeat",
        }
    }
}

impl NotificationTarget {
    /// Describes what the target receives, for lists.
    pub fn event_names(&self) -> Vec<&'static str> {
        match self.format() {
            NotificationFormat::Heartbeat => vec!["heartbeat"],
            _ if self.events.is_empty() => vec!["all"],
            _ => self.events().map(EventType::name).collect(),
        }
    }
}

impl Notification {
    /// Returns a one-line description, such as "node w1: the node is down".
    pub fn summary(&self) -> String {
        let mut subject = format!("{} {}", self.kind, self.name).trim_end().to_owned();
        if !self.node.is_empty() {
            subject += &format!(" on node {}", self.node);
        }
        format!("{subject}: {}", self.message)
    }

    /// Returns the summary, and the remedy on a second line.
    pub fn text(&self) -> String {
        match self.remedy.as_str() {
            "" => self.summary(),
            remedy => format!("{}\nRemedy: {remedy}", self.summary()),
        }
    }
}

/// Error returned for an invalid endpoint. The messages do not contain credentials.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EndpointError {
    #[error("invalid webhook URL: {0}")]
    Url(NotHttpUrl),
    #[error("invalid webhook URL: malformed URL")]
    MalformedUrl,
    #[error(
        "invalid mail server: expected smtp://HOST[:PORT] for STARTTLS or smtps://HOST[:PORT] for \
         TLS, without a user or a password"
    )]
    MailServer,
    #[error("the CA must be a PEM certificate without a private key")]
    Certificate,
    #[error("the settings exceed {MAX_ENDPOINT_SIZE} bytes")]
    TooLarge,
}

impl WebhookEndpoint {
    /// Validates the endpoint. Returns the scheme, host and port of its URL, which are safe to
    /// display.
    pub fn validate(&self) -> Result<String, EndpointError> {
        if prost::Message::encoded_len(self) > MAX_ENDPOINT_SIZE {
            return Err(EndpointError::TooLarge);
        }
        if !crate::cluster::log_export::is_optional_ca_bundle(&self.ca_pem) {
            return Err(EndpointError::Certificate);
        }

        let uri: Uri = if self.email.is_some() {
            self.mail_server()?
        } else {
            http_url(&self.url).map_err(EndpointError::Url)?;
            self.url.parse().map_err(|_| EndpointError::MalformedUrl)?
        };
        let scheme = uri.scheme_str().unwrap_or_default();
        let host = uri.host().unwrap_or_default();
        let port = uri.port().map(|port| format!(":{port}")).unwrap_or_default();
        Ok(format!("{scheme}://{host}{port}"))
    }

    /// Parses the URL as that of a mail server: `smtp` or `smtps`, a host and an optional port.
    pub fn mail_server(&self) -> Result<Uri, EndpointError> {
        let uri: Uri = self.url.parse().map_err(|_| EndpointError::MailServer)?;
        let (scheme, host) = (uri.scheme_str().unwrap_or_default(), uri.host().unwrap_or_default());
        let port = uri.port_u16().map(|port| format!(":{port}")).unwrap_or_default();

        let is_bare = self.url.trim_end_matches('/') == format!("{scheme}://{host}{port}");
        if is_bare && !host.is_empty() && ["smtp", "smtps"].contains(&scheme) {
            Ok(uri)
        } else {
            Err(EndpointError::MailServer)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origin_and_errors_omit_credentials() {
        let validate =
            |url: &str| WebhookEndpoint { url: url.into(), ..Default::default() }.validate();
        let origin = validate("https://u:hunter2@chat.example:8443/hunter2?t=hunter2");
        assert_eq!(origin.unwrap(), "https://chat.example:8443");
        for url in ["", "hunter2", "ftp://chat.example/hunter2", "http://a b/hunter2"] {
            assert!(!validate(url).unwrap_err().to_string().contains("hunter2"), "{url}");
        }
    }

    #[test]
    fn mail_server_has_only_a_scheme_a_host_and_a_port() {
        let validate = |url: &str| {
            let email = Some(Default::default());
            WebhookEndpoint { url: url.into(), email, ..Default::default() }.validate()
        };
        for url in ["smtp://mail.example", "smtps://mail.example:2465", "smtp://[::1]:25"] {
            assert_eq!(validate(url).unwrap(), url);
        }
        for url in
            ["mail.example", "https://a", "smtp://u:p@a", "smtp://a:99999", "smtp://a?tls=no"]
        {
            assert_eq!(validate(url), Err(EndpointError::MailServer), "{url}");
        }
    }
}
