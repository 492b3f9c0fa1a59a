//! Problems that the checks of a service report. Their texts come from the spec, and never from a
//! task, so every role and every receiver of notifications may read them.

use std::collections::BTreeSet;

use swarm_api::time::UnixTime;
use swarm_api::{Service, Task, TaskState};
use swarm_problem::{Check, Kind, Object, Report, Severity};
use swarm_raft_store::View;

use super::remedy;

const APPLICATION_PROBLEM: Kind = Kind::new(
    "application-problem",
    Severity::Error,
    "A running task fails one of the checks in its `x-checks` that name a problem.",
);
const TRAFFIC_WITHHELD: Kind = Kind::new(
    "traffic-withheld",
    Severity::Error,
    "A service gets no connections, because none of its running tasks passes its traffic checks.",
);

/// Reports each failing check once per service, for the first task that fails it.
pub struct TaskChecks;

impl Check<View> for TaskChecks {
    fn kinds(&self) -> &'static [Kind] {
        &[APPLICATION_PROBLEM, TRAFFIC_WITHHELD]
    }

    fn check(&self, view: &View, _now: UnixTime, report: &mut Report) {
        for service in view.all::<Service>() {
            let mut tasks: Vec<&Task> = view
                .tasks_by_service(service.id())
                .filter(|task| task.should_run() && task.state() == TaskState::Running)
                .filter(|task| view.node_of(task).is_some_and(|node| !node.is_down()))
                .collect();
            tasks.sort_by_key(|task| task.slot);

            check_traffic(service, &tasks, report);
            check_problems(service, &tasks, report);
        }
    }
}

fn check_traffic(service: &Service, tasks: &[&Task], report: &mut Report) {
    let Some(task) = tasks.first() else { return };
    let Some(check) = task.withholding_check() else { return };
    if tasks.iter().any(|task| task.withholding_check().is_none()) {
        return;
    }

    let cause = format!("gets no connections, because no task passes the check {}", check.name);
    let remedy = remedy::read_log(service);
    report.add(&TRAFFIC_WITHHELD, Object::of(service), cause, remedy).log_of(&task.id);
}

fn check_problems(service: &Service, tasks: &[&Task], report: &mut Report) {
    let mut reported = BTreeSet::new();
    for task in tasks {
        for check in task.checks() {
            if check.traffic || task.passes(check) != Some(false) || !reported.insert(&check.name) {
                continue;
            }

            let cause = format!("{} {}", task.slot_name(), check.problem);
            let remedy = match check.remedy.as_str() {
                "" => remedy::read_log(service),
                remedy => remedy.to_owned(),
            };
            report
                .add(&APPLICATION_PROBLEM, Object::of(service), cause, remedy)
                .part(&check.name)
                .log_of(&task.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::TaskCheck;
    use swarm_orchestrator::testing::{World, task_template};

    use super::*;

    fn report(world: &World, slot: u64, name: &str, passes: bool) {
        let task = world.active_tasks("db").into_iter().find(|task| task.slot == slot).unwrap();
        world.edit::<Task>(&task.id, |task| {
            let observations = task.status.as_mut().unwrap().observations.get_or_insert_default();
            observations.checks.insert(name.into(), passes);
        });
    }

    fn problems(world: &World) -> Vec<String> {
        let problems = TaskChecks.problems(&world.store.view(), world.now);
        problems.iter().map(|problem| format!("{}/{}", problem.part, problem.cause)).collect()
    }

    #[test]
    fn deployment_needs_one_task_that_gets_connections() {
        let mut world = World::new(&["a"]);
        world.create_service("db", 2, |spec| {
            let check = TaskCheck { name: "lead".into(), traffic: true, ..TaskCheck::default() };
            task_template(spec).container.as_mut().unwrap().checks = vec![check];
        });
        world.converge();
        let unanswered = |world: &World| {
            let view = world.store.view();
            crate::status::find_unanswered(&view, &world.get_service("db")).map(|f| f.to_string())
        };

        report(&world, 1, "lead", false);
        let expected = "no task gets connections: db.1 does not pass the check lead";
        assert_eq!(unanswered(&world).as_deref(), Some(expected));

        report(&world, 2, "lead", true);
        assert_eq!(unanswered(&world), None);
    }

    #[test]
    fn each_failing_check_is_one_problem_and_one_serving_task_suffices() {
        let mut world = World::new(&["a"]);
        world.create_service("db", 2, |spec| {
            let named = |name: &str| TaskCheck { name: name.into(), ..TaskCheck::default() };
            task_template(spec).container.as_mut().unwrap().checks = vec![
                TaskCheck { problem: "lags".into(), ..named("lag") },
                TaskCheck { traffic: true, ..named("lead") },
                TaskCheck { problem: "is full".into(), ..named("space") },
            ];
        });
        world.converge();
        assert_eq!(
            problems(&world),
            ["/gets no connections, because no task passes the check lead"]
        );

        report(&world, 1, "lead", false);
        report(&world, 2, "lead", true);
        assert_eq!(problems(&world), [""; 0]);

        report(&world, 1, "lag", false);
        report(&world, 2, "lag", false);
        report(&world, 2, "space", false);
        assert_eq!(problems(&world), ["lag/db.1 lags", "space/db.2 is full"]);
    }
}
