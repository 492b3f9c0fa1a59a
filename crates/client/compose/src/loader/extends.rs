//! `extends`: merges a service over a copy of another service, from the same document or from
//! another file.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{Loader, MAX_DEPTH, Scope, cycle_message, depth_message};
use crate::diagnostic::{ComposeErrors, Diagnostic};
use crate::files::Variables;
use crate::node::{Entry, MergeMode, Node, Value};
use crate::view::{View, join_path};
use crate::{merge, path};

/// The services of the extending document or of an extended file.
struct ServiceTable {
    file_name: Arc<str>,
    /// Base of relative paths, relative to the project directory.
    dir: PathBuf,
    services: Vec<Entry>,
    indices: HashMap<String, usize>,
}

impl ServiceTable {
    fn new(file_name: Arc<str>, dir: &Path, services: Vec<Entry>) -> Self {
        let mut indices = HashMap::new();
        for (index, entry) in services.iter().enumerate() {
            // A service tagged `!reset` is a removal, not a definition that can be extended.
            if entry.node.merge_mode != MergeMode::Reset {
                indices.insert(entry.key.clone(), index);
            }
        }
        Self { file_name, dir: dir.to_owned(), services, indices }
    }
}

/// Index of a table, and of a service in that table.
type ServiceId = (usize, usize);

struct Resolver<'a, 'l> {
    loader: &'a mut Loader<'l>,
    env: &'a Variables,
    /// The extending document, followed by the extended files.
    tables: Vec<ServiceTable>,
    /// Index in `tables`, by path.
    files: HashMap<PathBuf, usize>,
    /// The services that are being resolved, outermost first.
    chain: Vec<ServiceId>,
}

impl Loader<'_> {
    /// Resolves and removes the `extends` key of each service in `document`.
    pub(super) fn apply_extends(
        &mut self,
        document: &mut Node,
        scope: Scope<'_>,
    ) -> Result<(), ComposeErrors> {
        let file_name = document.position.file.clone();
        let Some(Value::Map(services)) = document.get_mut("services").map(|node| &mut node.value)
        else {
            return Ok(());
        };

        let count = services.len();
        let tables = vec![ServiceTable::new(file_name, scope.dir, std::mem::take(services))];
        let mut resolver = Resolver {
            loader: self,
            env: scope.env,
            tables,
            files: HashMap::new(),
            chain: Vec::new(),
        };
        for index in 0..count {
            resolver.resolve((0, index))?;
        }

        *services = resolver.tables.swap_remove(0).services;
        Ok(())
    }
}

impl Resolver<'_, '_> {
    fn service(&mut self, (table, index): ServiceId) -> &mut Entry {
        &mut self.tables[table].services[index]
    }

    /// Merges the service `id` over its base. A second call does nothing, as `extends` is gone.
    fn resolve(&mut self, id: ServiceId) -> Result<(), ComposeErrors> {
        let service = self.service(id);
        let path = join_path(&join_path("services", &service.key), "extends");
        let Some(extends) = service.node.remove("extends").filter(|node| !node.is_null()) else {
            return Ok(());
        };

        let extends = View::new(&extends, path);
        let base_id = self.find_base(id.0, &extends)?;

        // The base may extend another service, which has to be merged into it first.
        self.chain.push(id);
        self.check_chain(base_id, &extends)?;
        self.resolve(base_id)?;
        self.chain.pop();

        // Each extending service copies its base, so a small file could otherwise exhaust memory.
        let base_bytes = self.service(base_id).node.memory_bytes();
        self.loader.state.charge(0, base_bytes, &extends)?;
        let mut base = self.service(base_id).node.clone();
        // The tags of the base service refer to its own earlier definitions.
        base.remove_tags();

        let service = &mut self.service(id).node;
        let merge_mode = service.merge_mode;
        let position = service.position.clone();
        let own = Node::new(std::mem::replace(&mut service.value, Value::Null), &position);
        merge::merge(&mut base, own, "services.*");
        *service = Node { value: base.value, position, merge_mode };
        Ok(())
    }

    /// Fails if following `extends` to `next` closes a cycle or makes the chain too long.
    fn check_chain(&self, next: ServiceId, extends: &View<'_>) -> Result<(), Diagnostic> {
        if let Some(start) = self.chain.iter().position(|id| *id == next) {
            let describe = |&(table, index): &ServiceId| {
                let table = &self.tables[table];
                format!("{} ({})", table.services[index].key, table.file_name)
            };
            let names = self.chain[start..].iter().chain([&next]).map(describe);
            return Err(extends.error(cycle_message("extends", names)));
        }

        if self.chain.len() > MAX_DEPTH {
            return Err(extends.error(depth_message("extends")));
        }
        Ok(())
    }

    /// Returns the service that `extends`, which is in the table `table`, refers to.
    fn find_base(&mut self, table: usize, extends: &View<'_>) -> Result<ServiceId, ComposeErrors> {
        let name = match &extends.node.value {
            Value::Scalar(_) => extends.clone(),
            Value::Map(_) => {
                extends.get("service").ok_or_else(|| extends.error("service is required"))?
            }
            _ => return Err(extends.type_error("a service name or a map").into()),
        };

        let table = match extends.get("file") {
            Some(reference) => self.load_file(table, &reference)?,
            None => table,
        };

        let key = name.str()?;
        let ServiceTable { file_name, indices, services, .. } = &self.tables[table];
        let Some(&index) = indices.get(key) else {
            return Err(name
                .error(format!("service \"{key}\" is not defined in {file_name}"))
                .into());
        };

        // The base must be a map.
        View::new(&services[index].node, join_path("services", key)).entries()?;
        Ok((table, index))
    }

    /// Returns the table of the file that `reference`, which is in the table `from`, specifies.
    fn load_file(&mut self, from: usize, reference: &View<'_>) -> Result<usize, ComposeErrors> {
        let file = self.loader.locate(reference, &self.tables[from].dir)?;
        if let Some(table) = self.files.get(&file) {
            return Ok(*table);
        }

        let parsed = self.loader.read_referenced(&file, reference)?;
        let dir = path::parent(&file);

        let mut merged: Option<Node> = None;
        for mut document in parsed.documents {
            // Only the extended services are used, and their keys are checked after merging.
            self.loader.prepare(&mut document, Scope { dir: &dir, env: self.env }, false)?;
            if let Some(earlier) = &mut merged {
                earlier.remove_tags();
            }
            merge::merge_document(&mut merged, document);
        }

        let services = match merged.and_then(|mut root| root.remove("services")) {
            Some(Node { value: Value::Map(services), .. }) => services,
            _ => Vec::new(),
        };

        self.files.insert(file, self.tables.len());
        self.tables.push(ServiceTable::new(parsed.name, &dir, services));
        Ok(self.tables.len() - 1)
    }
}
