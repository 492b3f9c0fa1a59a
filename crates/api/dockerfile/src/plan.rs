//! Resolves the stages required by a build target and their build order.

use std::collections::BTreeMap;

use crate::error::{ParseError, ParseErrorKind};
use crate::expand::{Budget, Lookup};
use crate::file::Dockerfile;
use crate::instruction::Instruction;

/// Maximum total size of the values substituted in one `FROM` instruction (image reference and
/// platform), in bytes.
const FROM_BUDGET: usize = 8 << 10;

/// The stages to build, in file order except that dependencies precede their dependents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// Index of the target stage in the Dockerfile.
    pub target: usize,
    pub stages: Vec<PlannedStage>,
}

/// A stage selected for building.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedStage {
    /// Index of the stage in the Dockerfile.
    pub index: usize,
    pub base: Base,
    /// Platform of the base image, if specified with `--platform`.
    pub platform: Option<String>,
    /// Indices of the stages that must be built first.
    pub dependencies: Vec<usize>,
}

/// The base of a stage. `scratch` is the empty image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Base {
    Scratch,
    /// Another stage, by index.
    Stage(usize),
    Image(String),
}

impl Dockerfile {
    /// Returns the index of the stage with the given name or number, considering only indices below
    /// `before`.
    pub fn find_stage(&self, name: &str, before: usize) -> Option<usize> {
        let earlier = &self.stages[..before.min(self.stages.len())];
        let by_name = earlier.iter().rposition(|stage| {
            stage.name.as_ref().is_some_and(|stage_name| stage_name.eq_ignore_ascii_case(name))
        });
        by_name.or_else(|| name.parse().ok().filter(|index| *index < earlier.len()))
    }

    /// Resolves a `--from` reference in stage `index` to a stage index. The referenced stage may be
    /// defined later in the file.
    pub fn find_source_stage(&self, name: &str, index: usize) -> Option<usize> {
        self.find_stage(name, index).or_else(|| self.find_stage(name, self.stages.len()))
    }

    /// Plans the build of `target`, which defaults to the last stage. `lookup` provides the
    /// variables for `FROM` instructions.
    pub fn plan(&self, target: Option<&str>, lookup: Lookup<'_>) -> Result<Plan, ParseError> {
        let target = self.find_target(target)?;
        self.plan_roots(target, vec![target], lookup)
    }

    /// Like [`Dockerfile::plan`], but also includes every stage that precedes the target in the
    /// file.
    pub fn plan_through(
        &self,
        target: Option<&str>,
        lookup: Lookup<'_>,
    ) -> Result<Plan, ParseError> {
        let target = self.find_target(target)?;
        self.plan_roots(target, (0..=target).collect(), lookup)
    }

    fn find_target(&self, target: Option<&str>) -> Result<usize, ParseError> {
        let count = self.stages.len();
        match target.filter(|name| !name.is_empty()) {
            None => Ok(count - 1),
            Some(name) => self
                .find_stage(name, count)
                .ok_or_else(|| ParseError::new(1, ParseErrorKind::TargetNotFound(name.to_owned()))),
        }
    }

    /// Plans the stages in `stack` and their dependencies.
    fn plan_roots(
        &self,
        target: usize,
        mut stack: Vec<usize>,
        lookup: Lookup<'_>,
    ) -> Result<Plan, ParseError> {
        let mut required = vec![false; self.stages.len()];
        while let Some(index) = stack.pop() {
            if !required[index] {
                required[index] = true;
                stack.extend(self.plan_stage(index, lookup)?.dependencies);
            }
        }

        let mut stages = self.sorted_stages(lookup)?;
        stages.retain(|stage| required[stage.index]);
        Ok(Plan { target, stages })
    }

    /// Sorts all stages topologically, preserving file order where possible. Invalid stages are
    /// skipped, because they are an error only if the target requires them. Fails if the stages
    /// contain a cycle.
    fn sorted_stages(&self, lookup: Lookup<'_>) -> Result<Vec<PlannedStage>, ParseError> {
        let mut pending = BTreeMap::new();
        for index in 0..self.stages.len() {
            if let Ok(stage) = self.plan_stage(index, lookup) {
                pending.insert(index, stage);
            }
        }

        let mut ordered = Vec::new();
        while let Some(index) = first_ready_stage(&pending) {
            ordered.extend(pending.remove(&index));
        }

        // Every stage that remains waits for another one that remains.
        match pending.into_keys().next() {
            Some(index) => Err(self.cycle_error(index)),
            None => Ok(ordered),
        }
    }

    /// Returns the error for the stage at `index`, which is part of a cycle or depends on one.
    fn cycle_error(&self, index: usize) -> ParseError {
        let stage = &self.stages[index];
        for from in stage.steps.iter().flat_map(|step| from_references(&step.instruction)) {
            if self.find_source_stage(from, index) == Some(index) {
                return ParseError::new(stage.line, ParseErrorKind::SelfReference(from.to_owned()));
            }
        }

        let name = stage.name.clone().unwrap_or_else(|| format!("stage-{index}"));
        ParseError::new(stage.line, ParseErrorKind::Cycle(name))
    }

    /// Resolves the base, platform and dependencies of the stage at `index`.
    pub fn plan_stage(&self, index: usize, lookup: Lookup<'_>) -> Result<PlannedStage, ParseError> {
        let stage = &self.stages[index];
        let budget = Budget::new(FROM_BUDGET);
        let expand = |text: &str| {
            budget
                .expand(text, self.escape, lookup)
                .map_err(|error| ParseError::new(stage.line, error))
        };

        let name = expand(&stage.base)?;

        let base = match name.as_str() {
            "" => {
                let kind = ParseErrorKind::BlankBase(stage.base.clone());
                return Err(ParseError::new(stage.line, kind));
            }
            "scratch" => Base::Scratch,
            // A number in `FROM` is an image name, not a stage index.
            _ if name.parse::<usize>().is_ok() => Base::Image(name),
            _ => match self.find_stage(&name, index) {
                Some(other) => Base::Stage(other),
                None => Base::Image(name),
            },
        };

        let mut dependencies: Vec<usize> = match base {
            Base::Stage(other) => vec![other],
            _ => Vec::new(),
        };
        for from in stage.steps.iter().flat_map(|step| from_references(&step.instruction)) {
            dependencies.extend(self.find_source_stage(from, index));
        }
        dependencies.sort_unstable();
        dependencies.dedup();

        let platform = stage.platform.as_deref().map(expand).transpose()?;
        let platform = platform.filter(|text| !text.is_empty());
        Ok(PlannedStage { index, base, platform, dependencies })
    }
}

/// Returns the index of the first pending stage that depends on no pending stage.
fn first_ready_stage(pending: &BTreeMap<usize, PlannedStage>) -> Option<usize> {
    pending
        .values()
        .find(|stage| stage.dependencies.iter().all(|other| !pending.contains_key(other)))
        .map(|stage| stage.index)
}

/// Returns the names of the stages and images that an instruction copies or mounts files from.
fn from_references(instruction: &Instruction) -> Vec<&str> {
    match instruction {
        Instruction::Copy(copy) => copy.from.as_deref().into_iter().collect(),
        Instruction::Run(run) => {
            let options = run.mounts.iter().flat_map(|mount| mount.split(','));
            let names = options.filter_map(|option| option.trim().strip_prefix("from="));
            names.map(|name| name.trim_matches(['"', '\''])).collect()
        }
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "ARG BASE=a\nFROM $BASE AS one\nFROM b AS two\nRUN x\nFROM c AS unused\n\
                        FROM one\nCOPY --from=two /x /\nRUN --mount=type=bind,from=0,target=/y z\n\
                        FROM scratch AS last\nCOPY --from=3 / /";

    fn plan(target: Option<&str>) -> Result<Vec<PlannedStage>, ParseError> {
        let lookup = |name: &str| (name == "BASE").then(|| "a".to_owned());
        Ok(Dockerfile::parse(FILE)?.plan(target, &lookup)?.stages)
    }

    #[test]
    fn plans_only_stages_required_by_target() {
        let indices = |target| plan(target).unwrap().iter().map(|s| s.index).collect::<Vec<_>>();
        assert_eq!(indices(None), [0, 1, 3, 4]);
        assert_eq!(indices(Some("two")), [1]);
        assert_eq!(indices(Some("2")), [2]);
        let error = plan(Some("none")).unwrap_err();
        assert!(error.kind.to_string().contains("target stage \"none\" could not be found"));
    }

    #[test]
    fn allows_forward_references_but_rejects_cycles() {
        let plan = |text: &str| Dockerfile::parse(text).unwrap().plan(Some("a"), &|_| None);
        let later = "FROM x AS a\nCOPY --from=b /x /\nFROM y AS b\nRUN z\nFROM a";
        let stages = plan(later).unwrap().stages;
        assert_eq!(stages.iter().map(|stage| stage.index).collect::<Vec<_>>(), [1, 0]);
        for cycle in [
            "FROM x AS a\nCOPY --from=a /x /",
            "FROM x AS a\nCOPY --from=1 /x /\nFROM a",
            "FROM x AS a\nFROM x\nCOPY --from=2 / /\nFROM x\nCOPY --from=1 / /",
        ] {
            let error = plan(cycle).unwrap_err();
            assert!(error.kind.to_string().contains("circular dependency"), "{cycle}: {error:?}");
        }
    }

    #[test]
    fn resolves_image_stage_and_scratch_bases() {
        let stages = plan(None).unwrap();
        assert_eq!(stages[0].base, Base::Image("a".into()));
        assert_eq!(
            (&stages[2].base, stages[2].dependencies.as_slice()),
            (&Base::Stage(0), &[0, 1][..])
        );
        assert_eq!(stages[3].base, Base::Scratch);
        let blank = Dockerfile::parse("FROM $x").unwrap().plan(None, &|_| None).unwrap_err();
        assert!(blank.kind.to_string().contains("should not be blank"));
    }
}
