//! Which stages a target needs, and in which order they can be made.

use std::collections::BTreeMap;

use crate::ParseError;
use crate::expand::{Budget, Lookup};
use crate::file::{Dockerfile, Stage};
use crate::instruction::Instruction;

/// Maximum total bytes of the variables in one `FROM`, which substitutes an image reference and a platform.
const FROM_BUDGET: usize = 8 << 10;

/// The stages that are made, in the order of the file but for those that others need earlier. The last one is the target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    pub stages: Vec<Planned>,
}

/// A stage that is made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Planned {
    /// Its place in the file.
    pub index: usize,
    pub base: Base,
    /// What the base image is to be for, if the file says so.
    pub platform: Option<String>,
    /// Places of other stages that must be made before it.
    pub needs: Vec<usize>,
}

/// What a stage begins with; `scratch` is nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Base {
    Scratch,
    /// The stage at this place of the file.
    Stage(usize),
    Image(String),
}

impl Dockerfile {
    /// The place of the stage with this name or number, among those before `before`.
    pub fn stage(&self, name: &str, before: usize) -> Option<usize> {
        let earlier = &self.stages[..before.min(self.stages.len())];
        let named = |stage: &Stage| {
            stage.name.as_ref().is_some_and(|known| known.eq_ignore_ascii_case(name))
        };
        let by_number = || name.parse().ok().filter(|at| *at < earlier.len());
        earlier.iter().rposition(named).or_else(by_number)
    }

    /// The place of the stage that an instruction of the stage at `at` takes files from. That may be a later one.
    pub fn source(&self, name: &str, at: usize) -> Option<usize> {
        self.stage(name, at).or_else(|| self.stage(name, self.stages.len()))
    }

    /// Plans what is needed for a target, or else for the last stage. `lookup` has the variables for names of base images.
    pub fn plan(&self, target: Option<&str>, lookup: Lookup<'_>) -> Result<Plan, ParseError> {
        let count = self.stages.len();
        let target = match target.filter(|name| !name.is_empty()) {
            None => count - 1,
            Some(name) => self.stage(name, count).ok_or_else(|| {
                ParseError::new(1, format!("target stage \"{name}\" could not be found"))
            })?,
        };
        let (mut wanted, mut waiting) = (vec![false; count], vec![target]);
        while let Some(index) = waiting.pop() {
            if !std::mem::replace(&mut wanted[index], true) {
                waiting.extend(self.planned(index, lookup)?.needs);
            }
        }
        let mut stages = self.ordered(lookup)?;
        stages.retain(|stage| wanted[stage.index]);
        Ok(Plan { stages })
    }

    /// All stages in the order of the file, but none before those that it needs. What is wrong with one counts only if that is
    /// wanted.
    fn ordered(&self, lookup: Lookup<'_>) -> Result<Vec<Planned>, ParseError> {
        let planned = (0..self.stages.len()).filter_map(|index| self.planned(index, lookup).ok());
        let mut waiting: BTreeMap<usize, Planned> =
            planned.map(|stage| (stage.index, stage)).collect();
        let mut ordered = Vec::new();
        while !waiting.is_empty() {
            let is_ready =
                |stage: &&Planned| stage.needs.iter().all(|other| !waiting.contains_key(other));
            let Some(next) = waiting.values().find(is_ready).map(|stage| stage.index) else {
                break;
            };
            ordered.extend(waiting.remove(&next));
        }
        let Some(index) = waiting.into_keys().next() else { return Ok(ordered) };
        let Stage { name, line, .. } = &self.stages[index];
        let name = name.clone().unwrap_or_else(|| format!("stage-{index}"));
        Err(ParseError::new(*line, format!("circular dependency detected on stage: {name}")))
    }

    /// Plans the stage at this place.
    pub fn planned(&self, index: usize, lookup: Lookup<'_>) -> Result<Planned, ParseError> {
        let stage = &self.stages[index];
        let budget = Budget::new(FROM_BUDGET);
        let name = budget
            .expand(&stage.base, self.escape, lookup)
            .map_err(|why| ParseError::new(stage.line, why))?;
        let base = match name.as_str() {
            "" => {
                let why = format!("base name ({}) should not be blank", stage.base);
                return Err(ParseError::new(stage.line, why));
            }
            "scratch" => Base::Scratch,
            // A number would be the name of an image.
            _ => match self.stage(&name, index).filter(|_| name.parse::<usize>().is_err()) {
                Some(other) => Base::Stage(other),
                None => Base::Image(name),
            },
        };
        let mut needs: Vec<usize> = match base {
            Base::Stage(other) => vec![other],
            _ => Vec::new(),
        };
        for step in &stage.steps {
            needs.extend(sources(&step.instruction).filter_map(|from| self.source(&from, index)));
        }
        needs.sort_unstable();
        needs.dedup();
        let platform = stage.platform.as_ref().map(|text| budget.expand(text, self.escape, lookup));
        let platform = platform.transpose().map_err(|why| ParseError::new(stage.line, why))?;
        let platform = platform.filter(|text| !text.is_empty());
        Ok(Planned { index, base, platform, needs })
    }
}

/// Names of the stages and images that an instruction takes files from.
fn sources(instruction: &Instruction) -> impl Iterator<Item = String> {
    let (copied, mounts) = match instruction {
        Instruction::Copy(copy) => (copy.from.clone(), &[][..]),
        Instruction::Run(run) => (None, run.mounts.as_slice()),
        _ => (None, &[][..]),
    };
    let fields = mounts.iter().flat_map(|mount| mount.split(','));
    let mounted = fields.filter_map(|field| field.trim().strip_prefix("from=")).map(str::to_owned);
    copied.into_iter().chain(mounted).collect::<Vec<_>>().into_iter()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "ARG BASE=a\nFROM $BASE AS one\nFROM b AS two\nRUN x\nFROM c AS unused\n\
                        FROM one\nCOPY --from=two /x /\nRUN --mount=type=bind,from=0,target=/y z\n\
                        FROM scratch AS last\nCOPY --from=3 / /";

    fn plan(target: Option<&str>) -> Result<Vec<Planned>, ParseError> {
        let lookup = |name: &str| (name == "BASE").then(|| "a".to_owned());
        Ok(Dockerfile::parse(FILE)?.plan(target, &lookup)?.stages)
    }

    #[test]
    fn only_stages_that_the_target_needs_are_made() {
        let places = |target| plan(target).unwrap().iter().map(|s| s.index).collect::<Vec<_>>();
        assert_eq!(places(None), [0, 1, 3, 4]);
        assert_eq!(places(Some("two")), [1]);
        assert_eq!(places(Some("2")), [2]);
        let error = plan(Some("none")).unwrap_err();
        assert!(error.message.contains("target stage \"none\" could not be found"));
    }

    #[test]
    fn files_may_come_from_a_later_stage_but_not_in_a_circle() {
        let plan = |text: &str| Dockerfile::parse(text).unwrap().plan(Some("a"), &|_| None);
        let later = "FROM x AS a\nCOPY --from=b /x /\nFROM y AS b\nRUN z\nFROM a";
        let stages = plan(later).unwrap().stages;
        assert_eq!(stages.iter().map(|stage| stage.index).collect::<Vec<_>>(), [1, 0]);
        for circle in [
            "FROM x AS a\nCOPY --from=a /x /",
            "FROM x AS a\nCOPY --from=1 /x /\nFROM a",
            "FROM x AS a\nFROM x\nCOPY --from=2 / /\nFROM x\nCOPY --from=1 / /",
        ] {
            let error = plan(circle).unwrap_err();
            assert!(error.message.contains("circular dependency"), "{circle}: {error:?}");
        }
    }

    #[test]
    fn bases_are_images_stages_or_nothing() {
        let stages = plan(None).unwrap();
        assert_eq!(stages[0].base, Base::Image("a".into()));
        assert_eq!((&stages[2].base, stages[2].needs.as_slice()), (&Base::Stage(0), &[0, 1][..]));
        assert_eq!(stages[3].base, Base::Scratch);
        let blank = Dockerfile::parse("FROM $x").unwrap().plan(None, &|_| None).unwrap_err();
        assert!(blank.message.contains("should not be blank"));
    }
}
