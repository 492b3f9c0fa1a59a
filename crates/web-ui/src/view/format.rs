//! Formatting helpers for times, sizes and task blocks.

use std::time::SystemTime;

use maud::{Html, html};
use prost_types::Timestamp;
use swarm_api::Task;
use swarm_api::time::unix_nanos;
use swarm_docker_types::time::{parse, rfc3339};

use crate::cluster::ClusterState;
use crate::cluster::task_style::TaskStyle;

const NANOS_PER_SEC: i64 = 1_000_000_000;
/// Opening markup of an empty `<time>` element, which [`TIME_SUFFIX`] closes.
const TIME_PREFIX: &str = "<time datetime=\"";
const TIME_SUFFIX: &str = "\"></time>";

/// Renders an empty `<time>` element. The relative time changes independently of cluster state, so
/// [`fill_times`] and the browser script insert it later.
pub fn time_element(at: Option<&Timestamp>) -> Html {
    let truncated = at.map(|at| Timestamp { nanos: 0, ..*at });
    let text = rfc3339(truncated.as_ref()).replace(".000000000", "");
    Html::from_already_escaped(if text.is_empty() {
        text
    } else {
        format!("{TIME_PREFIX}{text}{TIME_SUFFIX}")
    })
}

/// Inserts the time relative to `now` into every empty `<time>` element.
pub fn fill_times(html: &str, now: SystemTime) -> String {
    let mut output = String::with_capacity(html.len() + html.len() / 16);
    let mut rest = html;
    while let Some((before, after)) = rest.split_once(TIME_SUFFIX) {
        let at = before.rsplit_once(TIME_PREFIX).and_then(|(_, at)| parse(at));
        let elapsed = at.map(|at| unix_nanos(now) / NANOS_PER_SEC - at.seconds);

        output.push_str(before);
        output.push_str("\">");
        output.push_str(&elapsed.map(format_age).unwrap_or_default());
        output.push_str("</time>");
        rest = after;
    }
    output + rest
}

/// Formats an age in seconds using a single unit. Must match the browser script.
fn format_age(seconds: i64) -> String {
    let text = match seconds.unsigned_abs() {
        s @ 0..60 => format!("{s} s"),
        s @ 60..3600 => format!("{} min", s / 60),
        s @ 3600..172_800 => format!("{} h", s / 3600),
        s => format!("{} d", s / 86_400),
    };
    if seconds < 0 { format!("in {text}") } else { text }
}

/// Renders a task as a small box (a block) with the text `label`. Color and shape indicate the
/// task's state.
pub fn render_block(cluster: &ClusterState, task: &Task, label: &str, body: Html) -> Html {
    let style = TaskStyle::for_task(task, cluster.nodes.get(&task.node_id)).as_str();
    let name = cluster.task_name(task);
    let reason = task.pending_reason();
    let image = task.container().map_or("", |container| &container.image);
    let since = task.status.as_ref().and_then(|status| status.timestamp);

    html! {
        a.task.(style) href={ "/task/" (task.id) } data-slot=(name)
            data-service=(task.service_name())
            data-image=(image.split('@').next().unwrap_or_default())
            data-since=[since.map(|at| at.seconds)]
            data-reason=[Some(reason).filter(|reason| !reason.is_empty())]
            aria-label={ (name) ", " (style) }
        { span { (label) } (body) }
    }
}

/// Formats a byte count with three significant digits, such as `1.2 GB`.
pub fn format_size(bytes: u64) -> String {
    let text = swarm_api::text::size::format_decimal(bytes);
    let unit_start = text.find(|c: char| c.is_ascii_alphabetic()).unwrap_or(text.len());
    format!("{} {}", &text[..unit_start], &text[unit_start..])
}

/// Returns `part` as an integer percentage of `total`, or `None` if `total` is zero.
pub fn percent(part: u64, total: u64) -> Option<u64> {
    (total > 0).then(|| (u128::from(part) * 100 / u128::from(total)) as u64)
}

/// Formats a count with a pluralized noun: `1 task`, `2 tasks`.
pub fn pluralize(number: usize, noun: &str) -> String {
    if number == 1 { format!("1 {noun}") } else { format!("{number} {noun}s") }
}

/// Renders the result of a revision, or nothing if none was recorded.
pub fn result_badge(result: swarm_api::DeployResult) -> Html {
    use swarm_api::DeployResult;

    let class = match result {
        DeployResult::Unknown => return html! {},
        DeployResult::Deploying | DeployResult::Scheduled => "info",
        DeployResult::Succeeded => "success",
        DeployResult::Failed | DeployResult::RolledBack => "danger",
        DeployResult::Superseded => "muted",
    };
    html! { span.badge.(class) { (result.as_str()) } }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn fills_times_relative_to_page_load() {
        let at = |seconds| time_element(Some(&Timestamp { seconds, nanos: 5 })).into_string();
        let html = format!("<p>{}, {}</p>", at(60), at(4000));
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(200);
        assert_eq!(
            fill_times(&html, now),
            "<p><time datetime=\"1970-01-01T00:01:00Z\">2 min</time>, <time \
             datetime=\"1970-01-01T01:06:40Z\">in 1 h</time></p>"
        );
        assert_eq!(fill_times("plain", now), "plain");
    }

    #[test]
    fn formats_sizes_and_percentages() {
        assert_eq!(format_size(1_234_567_890), "1.23 GB");
        assert_eq!((percent(1, 3), percent(1, 0)), (Some(33), None));
    }
}
