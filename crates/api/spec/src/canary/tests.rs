use std::time::Duration;

use swarm_api::container::mount;
use swarm_api::time::to_proto;
use swarm_api::{CanaryConfig, CanaryState, GlobalMode, Mount, ReplicatedMode, TrafficSplit};

use super::*;

fn error_after(edit: impl FnOnce(&mut ServiceSpec)) -> Option<String> {
    let mut spec = ServiceSpec { canary: Some(CanaryConfig::standard()), ..Default::default() };
    edit(&mut spec);
    validate(&spec).err().map(|error| error.to_string())
}

#[test]
fn rejects_settings_out_of_range() {
    type Edit = fn(&mut CanaryConfig);
    let cases: [(Edit, &str); 9] = [
        (|c| c.steps = vec![50, 100], "steps [50, 100]"),
        (|c| c.steps = vec![0], "steps [0]"),
        (|c| c.steps = vec![20, 20], "steps [20, 20]"),
        (|c| c.interval = Some(to_proto(Duration::ZERO)), "interval 0s"),
        (|c| c.min_requests = Some(0), "minimum of requests 0"),
        (|c| c.max_error_increase = Some(0.0), "error increase 0%"),
        (|c| c.max_error_increase = Some(f32::NAN), "error increase NaN%"),
        (|c| c.max_latency_increase = Some(-1.0), "latency increase -1%"),
        (|c| c.timeout_action = 7, "timeout action 7"),
    ];
    assert_eq!(error_after(|_| {}), None);
    for (edit, expected) in cases {
        let error = error_after(|spec| edit(spec.canary.as_mut().unwrap())).unwrap();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn rejects_services_that_cannot_run_two_versions() {
    let global = error_after(|spec| spec.mode = Some(Mode::Global(GlobalMode {})));
    assert!(global.unwrap().contains("not a global service"));
    let singleton = error_after(|spec| spec.task.get_or_insert_default().singleton = true);
    assert!(singleton.unwrap().contains("singleton"));
    let with_volume = |replicas, read_only| {
        error_after(|spec| {
            let mut mount = Mount { source: "data".into(), read_only, ..Mount::default() };
            mount.set_type(mount::Type::Volume);
            spec.mode = Some(Mode::Replicated(ReplicatedMode { replicas }));
            spec.task.get_or_insert_default().container.get_or_insert_default().mounts.push(mount);
        })
    };
    assert!(with_volume(1, false).unwrap().contains("volume data"));
    assert_eq!((with_volume(1, true), with_volume(2, false)), (None, None));
}

#[test]
fn percentages_require_sign() {
    assert_eq!(parse_percent("0.5%"), Ok(0.5));
    assert!(["0.05", "inf%", "%"].iter().all(|text| parse_percent(text).is_err()));
    assert_eq!((parse_step("10"), parse_step("10%")), (Ok(10), Ok(10)));
}

#[test]
fn superseded_version_receives_no_requests() {
    let canary = Some(CanaryState { spec_version: 7, percent: 25, ..CanaryState::default() });
    let mut service = Service { spec_version: 7, canary, ..Service::default() };
    assert_eq!(traffic_split(&service), Some(TrafficSplit { spec_version: 7, percent: 25 }));
    service.spec_version = 8;
    assert_eq!(traffic_split(&service), Some(TrafficSplit { spec_version: 7, percent: 0 }));
}

#[test]
fn canary_tasks_have_no_more_load_than_stable_tasks() {
    let config = CanaryConfig { steps: vec![10, 25, 50, 99], ..CanaryConfig::default() };
    let tasks = |replicas| [0, 1, 2, 3].map(|step| config.step_tasks(step, replicas));
    assert_eq!([tasks(0), tasks(1), tasks(10)], [[0; 4], [1; 4], [2, 4, 10, 10]]);
}
