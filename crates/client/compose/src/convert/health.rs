//! Conversion of `healthcheck`.

use swarm_api::HealthConfig;

use super::Converter;
use crate::diagnostic::Diagnostic;
use crate::view::View;

impl<'a> Converter<'a> {
    /// Parses the service's `healthcheck`. Returns `None` if it is not set.
    pub fn healthcheck(&mut self, service: &View<'a>) -> Option<HealthConfig> {
        let view = service.get("healthcheck")?;
        self.report.ok_or_record(view.entries())?;

        let report = &mut *self.report;
        let test = report.parse_field(&view, "test", parse_test);
        if let Some([kind, _, _, ..]) = test.as_deref()
            && kind == "CMD-SHELL"
            && let Some(view) = view.get("test")
        {
            let message = "the items after CMD-SHELL are joined with spaces, whereas Docker runs \
                           only the first: write one string, or use CMD";
            report.warn(&view.node.position, &view.path, message);
        }
        let disable = report.field_or_default(&view, "disable", View::boolean);
        let mut health = HealthConfig {
            test: test.unwrap_or_default(),
            interval: report.parse_field(&view, "interval", View::duration),
            timeout: report.parse_field(&view, "timeout", View::duration),
            start_period: report.parse_field(&view, "start_period", View::duration),
            start_interval: report.parse_field(&view, "start_interval", View::duration),
            retries: report.field_or_default(&view, "retries", View::integer),
        };

        if disable {
            let no_test = health.test.is_empty() || health.test == ["NONE"];
            if !no_test {
                report.errors.push(view.error("test and disable can't be set at the same time"));
            }
            // In the Docker API, the test `NONE` also disables the health check of the image.
            health = HealthConfig { test: vec!["NONE".into()], ..HealthConfig::default() };
        }
        Some(health)
    }
}

fn parse_test(view: &View<'_>) -> Result<Vec<String>, Diagnostic> {
    let args = view.strings()?;
    match args.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
        [] | ["NONE"] | ["CMD" | "CMD-SHELL", _, ..] => Ok(args),
        _ => Err(view.error(
            "expected a shell command string or one of [NONE], [CMD, executable, args…], \
             [CMD-SHELL, command]",
        )),
    }
}
