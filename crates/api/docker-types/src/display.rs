//! Display strings for tasks and services in CLI tables and the web UI, matching Docker CLI output.

mod runtime;

pub use self::runtime::runtime_settings;

use std::time::{Duration, SystemTime};

use prost_types::Timestamp;
use swarm_api::{Node, PortConfig, PublishMode, Reachability, Service, Task, TaskState};
use swarm_reference::ImageRef;

use crate::container::Port;
use crate::node::reachability;
use crate::time::human_duration;

/// Returns the image reference in its familiar `name:tag` form, without the digest.
pub fn without_digest(image: &str) -> String {
    match ImageRef::parse(image) {
        Ok(parsed) if parsed.tag.is_some() => ImageRef { digest: None, ..parsed }.familiar(),
        _ => image.to_owned(),
    }
}

/// Like [`Task::pending_reason`], but describes a restart delay relative to `now`.
pub fn waiting_reason(task: &Task, now: SystemTime) -> String {
    let start_at = task.start_after.as_ref().map_or(0, swarm_api::time::to_nanos);
    let remaining = start_at.saturating_sub(swarm_api::time::unix_nanos(now));
    let remaining = u64::try_from(remaining).ok().filter(|nanos| *nanos > 0);
    let delay = remaining.map(|nanos| human_duration(Duration::from_nanos(nanos)).to_lowercase());

    // A task is prepared during its delay. If that fails, as when its image is missing, the task
    // gets no replacement until the delay has passed.
    if let Some(delay) = &delay
        && task.should_run()
        && task.has_failed()
    {
        return format!("retry in {delay}: {}", task.status_reason());
    }

    let is_held = task.desired_state() == TaskState::Ready && task.state() < TaskState::Running;
    if !is_held || !task.status_reason().is_empty() {
        return task.pending_reason();
    }

    match (delay, task.consecutive_failures) {
        (None, _) => "waiting for the previous task to stop".to_owned(),
        (Some(delay), 0 | 1) => format!("starts in {delay}"),
        (Some(delay), count) => format!("starts in {delay}, after {count} consecutive failures"),
    }
}

/// Formats `time` relative to `now`, such as `5 minutes ago`. Returns an empty string for `None`.
pub fn format_ago(time: Option<&Timestamp>, now: SystemTime) -> String {
    let Some(time) = time else { return String::new() };
    let elapsed = swarm_api::time::unix_nanos(now).saturating_sub(swarm_api::time::to_nanos(time));
    let elapsed = Duration::from_nanos(u64::try_from(elapsed).unwrap_or(0));
    format!("{} ago", human_duration(elapsed))
}

/// Returns the manager status of a node, such as `Leader`. Empty for workers.
pub fn manager_status(node: &Node) -> String {
    match &node.manager_status {
        None => String::new(),
        Some(status) if status.leader => "Leader".into(),
        Some(status) if status.reachability() == Reachability::Unknown => "Unknown".into(),
        Some(status) => capitalize(reachability(status.reachability())),
    }
}

/// Converts the first character to uppercase.
pub fn capitalize(text: &str) -> String {
    let mut chars = text.chars();
    let Some(first) = chars.next() else { return String::new() };
    first.to_uppercase().chain(chars).collect()
}

/// Returns the service mode, such as `replicated job`.
pub fn mode(service: &Service) -> String {
    service.mode_name().replace('-', " ")
}

/// Formats the ports bound on the task's node, such as `*:8080->80/tcp`. Like Docker, it lists each
/// port, unless there are too many for a line.
pub fn host_ports(task: &Task) -> String {
    const MAX_LISTED: usize = 20;

    let bound = task.status.iter().flat_map(|status| &status.host_ports);
    let bound: Vec<&PortConfig> = bound.filter(|port| port.mode() == PublishMode::Host).collect();
    if bound.len() > MAX_LISTED {
        return format_ranges(bound);
    }
    bound.into_iter().map(|port| format_range(port, 1)).collect::<Vec<_>>().join(",")
}

/// Formats ingress ports, merging consecutive ports into ranges such as `*:80-81->80-81/tcp`.
pub fn ports(ports: &[PortConfig]) -> String {
    format_ranges(ports.iter().filter(|p| p.is_ingress() && p.published != 0).collect())
}

fn format_ranges(mut ports: Vec<&PortConfig>) -> String {
    ports.sort_by_key(|p| (p.protocol, &p.host_ip, p.published));

    let mut ranges: Vec<(&PortConfig, u32)> = Vec::new();
    for port in ports {
        match ranges.last_mut() {
            Some((first, length)) if continues_range(first, *length, port) => *length += 1,
            _ => ranges.push((port, 1)),
        }
    }

    let parts: Vec<String> =
        ranges.into_iter().map(|(first, length)| format_range(first, length)).collect();
    parts.join(", ")
}

/// Returns whether `port` directly follows the range of `length` ports that starts at `first`.
fn continues_range(first: &PortConfig, length: u32, port: &PortConfig) -> bool {
    first.protocol == port.protocol
        && first.host_ip == port.host_ip
        && first.published + length == port.published
        && first.target + length == port.target
}

fn format_range(first: &PortConfig, length: u32) -> String {
    let address = swarm_api::network::port::format_host(&first.host_ip);
    let published = format_span(first.published, length);
    let target = format_span(first.target, length);
    let protocol = swarm_api::network::port::protocol_name(first.protocol());
    format!("{address}:{published}->{target}/{protocol}")
}

fn format_span(start: u32, length: u32) -> String {
    match length {
        1 => start.to_string(),
        _ => format!("{start}-{}", start + length - 1),
    }
}

/// Formats ports as `0.0.0.0:8080->80/tcp, 443/tcp`.
pub fn container_ports(ports: &[Port]) -> String {
    ports.iter().map(format_container_port).collect::<Vec<_>>().join(", ")
}

fn format_container_port(port: &Port) -> String {
    let Port { ip, private_port, public_port, protocol } = port;
    match public_port {
        None => format!("{private_port}/{protocol}"),
        Some(public) if ip.contains(':') => format!("[{ip}]:{public}->{private_port}/{protocol}"),
        Some(public) => format!("{ip}:{public}->{private_port}/{protocol}"),
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::TaskStatus;

    use super::*;

    fn task(state: TaskState, message: &str) -> Task {
        let status =
            TaskStatus { state: state.into(), message: message.into(), ..TaskStatus::default() };
        let desired_state = TaskState::Running.into();
        Task { status: Some(status), desired_state, ..Task::default() }
    }

    #[test]
    fn waiting_reason_explains_pending_start() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(400);
        let mut waiting = task(TaskState::Ready, "prepared");
        waiting.desired_state = TaskState::Ready.into();
        assert_eq!(waiting_reason(&waiting, now), "waiting for the previous task to stop");
        waiting.start_after = Some(Timestamp { seconds: 408, nanos: 0 });
        assert_eq!(waiting_reason(&waiting, now), "starts in 8 seconds");
        let rejected = task(TaskState::Rejected, "no such image");
        let rejected = Task { start_after: waiting.start_after, ..rejected };
        assert_eq!(waiting_reason(&rejected, now), "retry in 8 seconds: no such image");
        let preparing = |message| task(TaskState::Preparing, message);
        assert_eq!(waiting_reason(&preparing("preparing"), now), "");
        assert_eq!(
            waiting_reason(&preparing("no node has the image yet"), now),
            "no node has the image yet"
        );
    }

    #[test]
    fn strips_digest_from_image() {
        let digest = format!("sha256:{}", "a".repeat(64));
        assert_eq!(without_digest(&format!("nginx:1@{digest}")), "nginx:1");
        assert_eq!(without_digest("web"), "web:latest");
    }

    #[test]
    fn merges_only_long_lists_of_host_ports() {
        let describe = |range: &str| {
            let mut bound = swarm_api::network::port::parse_short(range).unwrap();
            for port in &mut bound {
                port.set_mode(PublishMode::Host);
            }
            let status = swarm_api::TaskStatus { host_ports: bound, ..Default::default() };
            host_ports(&Task { status: Some(status), ..Task::default() })
        };
        assert_eq!(describe("80-81:80-81"), "*:80->80/tcp,*:81->81/tcp");
        assert_eq!(describe("100-200:100-200/udp"), "*:100-200->100-200/udp");
    }

    #[test]
    fn merges_consecutive_ports_into_ranges() {
        let mut list = swarm_api::network::port::parse_short("80-81:80-81").unwrap();
        list.extend(swarm_api::network::port::parse_short("53:53/udp").unwrap());
        list.extend(swarm_api::network::port::parse_short("8080:80").unwrap());
        list.extend(swarm_api::network::port::parse("published=9,target=9,mode=host").unwrap());
        list.extend(swarm_api::network::port::parse_short("127.0.0.1:82:82").unwrap());
        let expected = "*:80-81->80-81/tcp, *:8080->80/tcp, 127.0.0.1:82->82/tcp, *:53->53/udp";
        assert_eq!(ports(&list), expected);
    }
}
