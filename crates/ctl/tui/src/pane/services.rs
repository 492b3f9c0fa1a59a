//! Services pane: replica counts, update status and task errors.

use std::cmp::Ordering;

use swarm_api::rollout_status::State as RolloutState;
use swarm_api::{Service, ServiceSpec, ServiceStatus};
use swarm_docker_types::display::{mode, ports, without_digest};
use swarm_docker_types::service::update_state;

use super::{cpu_cell, memory_cell};
use crate::state::State;
use crate::table::{Cell, Column, Highlight, Row};

pub const COLUMNS: &[Column] = &[
    Column::new("NAME", 18).growing(),
    Column::new("MODE", 14).min_pane_width(120),
    Column::new("REPLICAS", 8),
    Column::new("UPDATE", 18),
    Column::new("CPU", 6).descending(),
    Column::new("MEMORY", 8).descending(),
    Column::new("ERROR", 16).growing(),
    Column::new("IMAGE", 16).growing().min_pane_width(120),
    Column::new("PORTS", 16).growing().min_pane_width(120),
];

pub fn rows(state: &State) -> Vec<Row> {
    state.cache.services.values().map(|service| row(service, state)).collect()
}

fn row(service: &Service, state: &State) -> Row {
    let unknown = ServiceStatus::default();
    let status = state.cache.statuses.get(&service.id).unwrap_or(&unknown);
    let container = service.spec.as_ref().and_then(ServiceSpec::container);
    let sample = state.usage.services.get(&service.id);
    let published = service.endpoint.as_ref().map_or(&[][..], |endpoint| &endpoint.ports);
    let problem = state.service_problems.get(&service.id).map(String::as_str);

    let cells = vec![
        Cell::new(service.spec_name()),
        Cell::new(&mode(service)),
        replicas_cell(service, status),
        update_cell(service, status),
        cpu_cell(sample),
        memory_cell(sample),
        Cell::new(error(status).or(problem).unwrap_or_default()).highlight(Highlight::Error),
        Cell::new(&without_digest(container.map_or("", |container| &container.image))),
        Cell::new(&ports(published)),
    ];
    Row { id: service.id.clone(), cells }
}

fn replicas_cell(service: &Service, status: &ServiceStatus) -> Cell {
    if service.is_sleeping() {
        return Cell::new("sleeping");
    }

    let counts = status.counts.unwrap_or_default();
    let highlight = match counts.running.cmp(&counts.desired) {
        _ if service.is_job() => Highlight::Plain,
        Ordering::Less if counts.running == 0 => Highlight::Error,
        Ordering::Equal => Highlight::Success,
        Ordering::Less | Ordering::Greater => Highlight::Warning,
    };
    Cell::new(&format!("{}/{}", counts.running, counts.desired)).highlight(highlight)
}

/// Returns the update state of a service, or the progress of a job.
fn update_cell(service: &Service, status: &ServiceStatus) -> Cell {
    if service.is_job() {
        let counts = status.counts.unwrap_or_default();
        return Cell::new(&format!("{}/{} completed", counts.completed, counts.total_completions));
    }

    let highlight = if service.is_update_paused() {
        Highlight::Error
    } else if service.is_updating() {
        Highlight::Warning
    } else {
        Highlight::Muted
    };
    Cell::new(update_state(service.update_state())).highlight(highlight)
}

/// Returns the reason for a failed rollout, or otherwise the first task error.
fn error(status: &ServiceStatus) -> Option<&str> {
    if let Some(rollout) = &status.rollout
        && rollout.state() == RolloutState::Failed
    {
        return Some(&rollout.reason);
    }
    status.errors.first().map(|error| error.message.as_str())
}

#[cfg(test)]
mod tests {
    use swarm_api::{ReplicatedJobMode, ServiceCounts, service_spec};

    use super::*;

    #[test]
    fn completed_job_shows_counts_of_manager() {
        let mode = ReplicatedJobMode { max_concurrent: 2, total_completions: 2 };
        let mode = Some(service_spec::Mode::ReplicatedJob(mode));
        let job = Service {
            spec: Some(ServiceSpec { mode, ..Default::default() }),
            ..Default::default()
        };
        let counts = ServiceCounts { running: 0, desired: 2, completed: 2, total_completions: 2 };
        let mut state = State::default();
        let status = ServiceStatus { counts: Some(counts), ..ServiceStatus::default() };
        state.cache.statuses.insert(job.id.clone(), status);
        let cells = row(&job, &state).cells;
        assert_eq!([&cells[2].text, &cells[3].text], ["0/2", "2/2 completed"]);
    }
}
