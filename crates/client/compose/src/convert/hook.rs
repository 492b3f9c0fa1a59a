//! Conversion of the lifecycle hooks `post_start` and `pre_stop`.

use swarm_api::Hook;
use swarm_api::container::hook::MAX_HOOKS;

use super::Converter;
use crate::view::View;

impl<'a> Converter<'a> {
    /// Returns the hooks in the service's list `key`.
    pub fn hooks(&mut self, service: &View<'a>, key: &str) -> Vec<Hook> {
        let items = self.report.list_items(service, key);
        if let Some(excess) = items.get(MAX_HOOKS) {
            self.report.errors.push(excess.error(format!("at most {MAX_HOOKS} hooks are allowed")));
        }
        items.iter().filter_map(|item| self.hook(item)).collect()
    }

    fn hook(&mut self, item: &View<'a>) -> Option<Hook> {
        self.report.ok_or_record(item.entries())?;
        let command = item.required("command");
        let command = self.report.ok_or_record(command.and_then(|view| view.strings()))?;

        let env = self.hook_environment(item);
        let report = &mut *self.report;
        let hook = Hook {
            command,
            env,
            user: report.field_or_default(item, "user", View::string),
            privileged: report.field_or_default(item, "privileged", View::boolean),
            dir: report.field_or_default(item, "working_dir", View::string),
            timeout: report.parse_field(item, "x-timeout", View::duration),
        };

        report.ok_or_record(hook.validate().map_err(|error| item.error(error)))?;
        Some(hook)
    }

    /// Returns sorted `KEY=value` entries. A variable without a value is taken from the caller's
    /// environment, if it is set.
    fn hook_environment(&mut self, item: &View<'a>) -> Vec<String> {
        let mut variables = Vec::new();
        for (entry, view) in self.report.map_entries(item, "environment") {
            let value = if entry.node.is_null() {
                self.context.lookup(&entry.key).cloned()
            } else {
                self.report.ok_or_record(view.string())
            };
            variables.extend(value.map(|value| format!("{}={value}", entry.key)));
        }
        variables.sort();
        variables
    }
}
