//! Prepares a list of problems for its readers.

use std::collections::{BTreeMap, HashSet};

use crate::{Object, Problem, Severity};

/// Removes past events, and the problems that another one explains.
pub fn root_causes(mut problems: Vec<Problem>) -> Vec<Problem> {
    problems.retain(|problem| problem.severity() != Severity::Event);
    unexplained(problems)
}

/// Removes the problems that another one, or an event, explains.
pub fn unexplained(problems: Vec<Problem>) -> Vec<Problem> {
    // Hiding spreads from the roots, so problems that only blame each other stay visible.
    let all = Causes::of(&problems);
    let (mut dependents, mut visible): (Vec<_>, Vec<_>) =
        problems.into_iter().partition(|problem| all.explain(problem));

    let mut causes = Causes::of(&visible);
    while !causes.0.is_empty() {
        let hidden: Vec<_> = dependents.extract_if(.., |problem| causes.explain(problem)).collect();
        causes = Causes::of(&hidden);
    }

    visible.extend(dependents);
    visible
}

/// The reporting node, code and object ID of each problem that can hide others.
struct Causes(HashSet<[String; 3]>);

impl Causes {
    fn of(problems: &[Problem]) -> Self {
        let mut keys = HashSet::new();
        for problem in problems.iter().filter(|problem| problem.severity() != Severity::Note) {
            keys.insert([
                problem.node_id.clone(),
                problem.code.clone(),
                problem.object_id().into(),
            ]);
        }
        Self(keys)
    }

    /// Only a problem of the same reporter counts, so a node cannot hide those of others.
    fn explain(&self, problem: &Problem) -> bool {
        problem.caused_by.iter().any(|cause| {
            self.0.contains(&[problem.node_id.clone(), cause.code.clone(), cause.object_id.clone()])
        })
    }
}

/// Sorts by severity, and replaces the problems of a code beyond `max_per_code` with their number.
pub fn abbreviate(problems: Vec<Problem>, max_per_code: usize) -> Vec<Problem> {
    let mut groups = BTreeMap::<(i32, String), Vec<Problem>>::new();
    for problem in problems {
        groups.entry((problem.severity, problem.code.clone())).or_default().push(problem);
    }

    let mut listed = Vec::new();
    for ((severity, code), group) in groups {
        let omitted = group.len().saturating_sub(max_per_code);
        listed.extend(group.into_iter().take(max_per_code));
        if omitted > 0 {
            listed.push(Problem {
                object: Some(Object::only(&code)),
                code,
                severity,
                cause: format!("{omitted} more are not listed"),
                remedy: "resolve the listed problems first".into(),
                ..Problem::default()
            });
        }
    }
    listed
}

/// Removes the details that only admins may read. The problems remain, so that the cluster does not
/// look healthy to other roles.
pub fn withhold_admin_details(problems: &mut [Problem]) {
    for problem in problems.iter_mut().filter(|problem| problem.admin_only) {
        *problem = Problem {
            code: problem.code.clone(),
            severity: problem.severity,
            started_at: problem.started_at,
            node_id: problem.node_id.clone(),
            object: problem.object.as_ref().map(|object| Object::only(&object.kind)),
            cause: "only admins can read the cause, once it has reached the leader".into(),
            remedy: "check the swarmd log, or run 'swarmctl doctor' in a minute as an admin on a \
                     manager"
                .into(),
            ..Problem::default()
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Kind, Report};

    const BROKEN: Kind = Kind::new("broken", Severity::Error, "");

    /// Returns a problem for each pair of an object and the object that it blames.
    fn blaming(pairs: &[(&str, &str)]) -> Vec<Problem> {
        let mut report = Report::default();
        for (id, cause) in pairs {
            let object = Object { id: (*id).into(), ..Object::default() };
            report.add(&BROKEN, object, "", "").caused_by(&BROKEN, cause);
        }
        report.problems
    }

    #[test]
    fn root_cause_hides_a_chain_but_a_cycle_stays_visible() {
        let problems = blaming(&[("c", "b"), ("b", "a"), ("a", "absent"), ("x", "y"), ("y", "x")]);
        let visible = root_causes(problems);
        assert_eq!(visible.iter().map(Problem::object_id).collect::<Vec<_>>(), ["a", "x", "y"]);
    }

    #[test]
    fn node_cannot_hide_a_problem_of_the_cluster() {
        let mut problems = blaming(&[("a", "absent"), ("b", "a")]);
        problems[0].node_id = "w1".into();
        assert_eq!(root_causes(problems).len(), 2);
    }

    #[test]
    fn abbreviation_is_stated() {
        let listed = abbreviate(blaming(&[("a", ""); 5]), 2);
        assert_eq!((listed.len(), listed[2].cause.as_str()), (3, "3 more are not listed"));
    }

    #[test]
    fn other_roles_see_that_a_problem_exists_without_its_details() {
        let mut report = Report::default();
        report.add(&BROKEN, Object::named("target", "hunter2"), "hunter2", "hunter2").admin_only();
        withhold_admin_details(&mut report.problems);
        assert!(report.problems[0].is_unhealthy() && !format!("{report:?}").contains("hunter2"));
    }
}
