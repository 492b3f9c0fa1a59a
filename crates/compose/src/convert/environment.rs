//! A service's environment and its containers' labels. Values in the compose file override those in env files.

use std::collections::BTreeMap;
use std::io;

use swarm_api::template;

use super::Converter;
use crate::env_file::{self, EnvFile};
use crate::problem::Problem;
use crate::view::View;

impl<'a> Converter<'a> {
    /// `KEY=value`, sorted; a key without any value stands alone.
    pub fn environment(&mut self, service: &View<'a>) -> Vec<String> {
        let mut variables = BTreeMap::new();
        for item in self.report.list(service, "env_file") {
            let file = self.env_file(&item);
            let file = self.report.keep(file).unwrap_or_default();
            variables.extend(file.into_iter().map(|(name, value)| (name, Some(value))));
        }
        for (entry, view) in self.report.map(service, "environment") {
            let value = if entry.node.is_null() {
                self.place.env.get(&entry.key).cloned()
            } else {
                self.report.keep(view.text())
            };
            match &value {
                Some(value) => {
                    if let Err(error) = template::check(value) {
                        self.report.problems.push(view.problem(error));
                    }
                }
                None if entry.node.is_null() => {
                    let message =
                        format!("the variable {} is not set: containers do not have it", entry.key);
                    self.report.warn(&entry.at, &view.path, message);
                }
                None => {}
            }
            variables.insert(entry.key.clone(), value);
        }
        let line = |(key, value): (String, Option<String>)| match value {
            Some(value) => format!("{key}={value}"),
            None => key,
        };
        variables.into_iter().map(line).collect()
    }

    fn env_file(&mut self, item: &View<'a>) -> Result<Vec<(String, String)>, Problem> {
        item.entries()?;
        let path = item.get("path").ok_or_else(|| item.problem("path is required"))?;
        let required = item.get("required").map(|r| r.boolean()).transpose()?.unwrap_or(true);
        let raw = item.get("format").map(|f| f.choice(&[("raw", ())])).transpose()?.is_some();
        let hint = (!raw).then_some(" (format: raw says that it is meant)");
        let variables = self.lines(&path, required, hint)?;
        for (name, value) in &variables {
            template::check(value).map_err(|error| {
                path.problem(format!("{}: {name}: {error}", path.str().unwrap_or_default()))
            })?;
        }
        Ok(variables)
    }

    /// The variables of an env file. Possible mistakes in it are reported with `hint`, if there is one.
    fn lines(
        &mut self,
        view: &View<'a>,
        required: bool,
        hint: Option<&str>,
    ) -> Result<Vec<(String, String)>, Problem> {
        let path = self.place.path(view.str()?);
        let shown = path.display();
        let text = match self.place.read_text(&path) {
            Ok(text) => text,
            Err(error) if !required && error.kind() == io::ErrorKind::NotFound => {
                return Ok(Vec::new());
            }
            Err(error) => return Err(view.problem(format!("cannot read {shown}: {error}"))),
        };
        let own = |name: &str| self.place.env.get(name).cloned();
        let EnvFile { variables, remarks } = env_file::parse(&text, own)
            .map_err(|error| view.problem(format!("{shown}: {error}")))?;
        for (remark, hint) in remarks.iter().flat_map(|remark| hint.map(|hint| (remark, hint))) {
            self.report.warn(&view.node.at, &view.path, format!("{shown}: {remark}{hint}"));
        }
        Ok(variables)
    }

    /// `labels` over `label_file`.
    pub fn container_labels(&mut self, service: &View<'a>) -> BTreeMap<String, String> {
        let mut labels = BTreeMap::new();
        for item in self.report.list(service, "label_file") {
            let lines = self.lines(&item, true, Some(""));
            let lines = self.report.keep(lines).unwrap_or_default();
            labels.extend(lines);
        }
        labels.extend(self.report.field(service, "labels", View::pairs).unwrap_or_default());
        labels
    }
}
