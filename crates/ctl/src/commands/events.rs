//! `swarmctl events`: streams node events and, on a manager, cluster events.

use std::time::SystemTime;

use anyhow::Result;
use clap::Args;
use futures::TryStreamExt;
use swarm_client::engine::Engine;
use swarm_docker_types::event::EventMessage;
use swarm_docker_types::time::rfc3339;
use swarm_spec::filter::{Filter, FilterSet};

use crate::client::Client;
use crate::input::filter::FilterKeys;
use crate::input::time::{parse_since, to_docker_timestamp};
use crate::output;
use crate::output::template::{DataKind, Template};

const FILTERS: FilterKeys = FilterKeys(&[
    ("config", &[]),
    ("container", &[]),
    ("daemon", &[]),
    ("event", &[]),
    ("image", &[]),
    ("label", &[]),
    ("network", &[]),
    ("node", &[]),
    ("plugin", &[]),
    ("scope", &["local", "swarm"]),
    ("secret", &[]),
    ("service", &[]),
    (
        "type",
        &[
            "builder",
            "config",
            "container",
            "daemon",
            "image",
            "network",
            "node",
            "plugin",
            "secret",
            "service",
            "stack",
            "volume",
        ],
    ),
    ("volume", &[]),
]);

#[derive(Args, Debug)]
pub struct EventsFlags {
    /// Only show results that match a filter (repeatable)
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = FILTERS)]
    filter: Vec<Filter>,
    /// Format output as "json" or using a Go template (e.g., "{{.Type}} {{.Action}} {{.Actor.ID}}")
    #[arg(long, value_name = "TEMPLATE")]
    format: Option<String>,
    /// Node name or ID (default: the current node)
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Show events since a timestamp (e.g., 2026-01-02T15:04:05Z) or relative time (e.g., 10m)
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Show events until a timestamp or relative time
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
}

/// Output format for events.
enum EventFormat {
    Plain,
    Json,
    Template(Box<Template>),
}

impl EventsFlags {
    /// Prints events as they arrive.
    pub async fn run(self, client: &Client) -> Result<()> {
        let format = match self.format.as_deref() {
            None | Some("") => EventFormat::Plain,
            Some("json") => EventFormat::Json,
            Some(source) => {
                EventFormat::Template(Box::new(Template::parse(source, DataKind::Object)?))
            }
        };

        let now = SystemTime::now();
        let filters = FilterSet::from(self.filter.as_slice()).to_json().to_string();
        let since = to_docker_timestamp(self.since.as_deref(), now)?;
        let until = to_docker_timestamp(self.until.as_deref(), now)?;
        let query = [("filters", &*filters), ("since", &since), ("until", &until)];

        let engine = Engine::new(client, self.node.as_deref());
        let (mut events, complete_since) = engine.events(&query).await?;
        if let (Some(requested), Some(complete_since)) = (&self.since, complete_since)
            && swarm_api::time::to_nanos(&parse_since(requested, now)?) < complete_since
        {
            let time = rfc3339(Some(&swarm_api::time::from_nanos(complete_since)));
            output::warning(format_args!(
                "events before {time} are missing: managers keep the events of cluster \
                 objects for up to seven days, and a node only its most recent other events"
            ));
        }

        if let Some(since) = &self.since {
            let since = Some(parse_since(since, now)?);
            let until = self.until.as_deref().map(|text| parse_since(text, now)).transpose()?;
            let range = swarm_rpc::HistoryRange { since, until, limit: 0 };
            crate::view::history::print_gaps(client, range).await;
        }

        while let Some(event) = events.try_next().await? {
            match &format {
                EventFormat::Plain => output::line(format_event(&event))?,
                EventFormat::Json => output::unescaped_line(event.into_json())?,
                EventFormat::Template(template) => {
                    output::unescaped_line(template.render(&event.into_json())?)?
                }
            }
        }
        Ok(())
    }
}

/// Formats an event as `2026-01-02T15:04:05Z container start 3f2a (image=web:1, name=web)`.
fn format_event(event: &EventMessage) -> String {
    let EventMessage { kind, action, actor, .. } = event;
    let time = rfc3339(Some(&swarm_api::time::from_nanos(event.time_nano)));
    let attributes: Vec<String> =
        actor.attributes.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let line = format!("{time} {kind} {action} {}", actor.id);
    if attributes.is_empty() { line } else { format!("{line} ({})", attributes.join(", ")) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn formats_event_with_attributes() {
        let event = json!({
            "Type": "container", "Action": "die", "timeNano": 1_000_000_000,
            "Actor": {"ID": "c1", "Attributes": {"name": "web", "exitCode": "1"}},
        });
        let line = format_event(&serde_json::from_value(event.clone()).unwrap());
        assert!(line.starts_with("1970-01-01T00:00:01"), "{line}");
        assert!(line.ends_with(" container die c1 (exitCode=1, name=web)"), "{line}");
        let template =
            Template::parse("{{.Actor.Attributes.name}} {{.TimeNano}}", DataKind::Object);
        assert_eq!(template.unwrap().render(&event).unwrap(), "web 1000000000");
    }
}
