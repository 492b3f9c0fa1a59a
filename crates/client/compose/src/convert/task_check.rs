//! Conversion of `x-checks`.

use swarm_api::TaskCheck;
use swarm_api::service::task_check;

use super::Converter;
use crate::view::View;

const KEY: &str = "x-checks";

impl<'a> Converter<'a> {
    /// Returns the service's checks, sorted by name.
    pub fn task_checks(&mut self, service: &View<'a>) -> Vec<TaskCheck> {
        let known_errors = self.report.errors.len();
        let mut checks = Vec::new();
        for (entry, view) in self.report.map_entries(service, KEY) {
            checks.extend(self.task_check(&entry.key, &view));
        }
        checks.sort_by(|a, b| a.name.cmp(&b.name));

        // A value that could not be parsed would be reported a second time, as missing.
        if self.report.errors.len() == known_errors
            && let Err(error) = task_check::validate(&checks)
        {
            self.report.errors.extend(service.get(KEY).map(|view| view.error(error)));
        }
        checks
    }

    fn task_check(&mut self, name: &str, view: &View<'a>) -> Option<TaskCheck> {
        let report = &mut *self.report;
        report.ok_or_record(view.entries())?;
        let command = report.ok_or_record(view.required("command").and_then(|v| v.strings()))?;

        Some(TaskCheck {
            name: name.to_owned(),
            command,
            interval: report.parse_field(view, "interval", View::duration),
            timeout: report.parse_field(view, "timeout", View::duration),
            traffic: report.field_or_default(view, "traffic", View::boolean),
            problem: report.field_or_default(view, "problem", View::string),
            remedy: report.field_or_default(view, "remedy", View::string),
        })
    }
}
