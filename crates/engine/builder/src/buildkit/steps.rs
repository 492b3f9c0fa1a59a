//! Maps Dockerfile instructions to progress vertices. Only instructions that change files are
//! displayed, numbered within their stage.

use std::collections::BTreeMap;

use swarm_image::Platform;

use crate::{Event, EventKind, Position};
use swarm_dockerfile::{Dockerfile, Instruction, Stage};
use swarm_engine::LogStream;

use crate::buildkit::progress::{Progress, RunningVertex};

/// Translates build events into progress updates.
pub struct Steps<'a> {
    progress: &'a Progress,
    names: BTreeMap<Position, String>,
    running: BTreeMap<Position, RunningVertex<'a>>,
}

impl<'a> Steps<'a> {
    /// Creates the step names. `platform` is set for multi-platform builds.
    pub fn new(file: &Dockerfile, platform: Option<&Platform>, progress: &'a Progress) -> Self {
        let is_single_stage = file.stages.len() == 1;
        let platform = platform.map(|platform| format!("{platform} ")).unwrap_or_default();
        let stages = file.stages.iter().enumerate();
        let names = stages
            .flat_map(|(index, stage)| step_names(index, stage, is_single_stage, &platform))
            .collect();
        Self { progress, names, running: BTreeMap::new() }
    }

    /// Reports an event.
    pub async fn report(&mut self, Event { position, kind }: Event) {
        if let EventKind::Started { .. } = kind {
            if let Some(name) = self.names.get(&position) {
                self.running.insert(position, self.progress.start_vertex(name).await);
            }
            return;
        }
        if let EventKind::Warning(text) = kind {
            let name = self.names.get(&position).map_or("", String::as_str);
            return self.progress.warn(name, text).await;
        }

        let Some(task) = self.running.get_mut(&position) else { return };
        match kind {
            EventKind::Output(stream, bytes) => task.log(stream, bytes.into()).await,
            EventKind::Pulling(name) => {
                task.log(LogStream::Stdout, format!("pulling {name}\n").into_bytes()).await;
            }
            // The base step is never marked as cached, even if its `ONBUILD` triggers are.
            EventKind::Cached if position.step > 0 => task.set_cached(),
            EventKind::Done => self.finish_step(position, None).await,
            EventKind::Failed(message) => self.finish_step(position, Some(message)).await,
            _ => {}
        }
    }

    /// Completes a step. `failure` is the message to show if it failed.
    async fn finish_step(&mut self, position: Position, failure: Option<String>) {
        if let Some(task) = self.running.remove(&position) {
            // The error reaches the client through the solve response.
            let _ = task.finish(failure.map_or(Ok(()), Err)).await;
        }
    }

    /// Completes the steps that were aborted because another step failed.
    pub async fn cancel_remaining(mut self) {
        while let Some((_, task)) = self.running.pop_first() {
            // Clients match this text to distinguish canceled steps from failed steps.
            let _ = task.finish(Err::<(), _>("context canceled")).await;
        }
    }
}

/// Returns step names such as `[build 2/5] RUN make`.
fn step_names(
    index: usize,
    stage: &Stage,
    is_single_stage: bool,
    platform: &str,
) -> Vec<(Position, String)> {
    let label = match &stage.name {
        Some(name) => format!("{name} "),
        None if is_single_stage => String::new(),
        None => format!("stage-{index} "),
    };

    // Step 0 is `FROM`.
    let mut visible = vec![(0, stage.text.as_str())];
    for (step_index, step) in (1..).zip(&stage.steps) {
        if changes_files(&step.instruction) {
            visible.push((step_index, step.text.as_str()));
        }
    }

    let count = visible.len();
    let mut names = Vec::new();
    for (number, (step, text)) in (1..).zip(visible) {
        let name = format!("[{platform}{label}{number}/{count}] {text}");
        names.push((Position { stage: index, step }, name));
    }
    names
}

fn changes_files(instruction: &Instruction) -> bool {
    use Instruction::{Add, Copy, Run, Workdir};
    matches!(instruction, Add(_) | Copy(_) | Run(_) | Workdir(_))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn numbers_steps_per_stage() {
        let text = "FROM a AS x\nENV A=1\nRUN b\nFROM x\nCOPY c /";
        let file = Dockerfile::parse(text).unwrap();
        let progress = Progress::new("1");
        let arm64: Platform = "linux/arm64".parse().unwrap();
        let with_platform = Steps::new(&file, Some(&arm64), &progress);
        assert_eq!(with_platform.names.values().next().unwrap(), "[linux/arm64 x 1/2] FROM a AS x");
        let mut steps = Steps::new(&file, None, &progress);
        let names: Vec<&str> = steps.names.values().map(String::as_str).collect();
        let expected = [
            "[x 1/2] FROM a AS x",
            "[x 2/2] RUN b",
            "[stage-1 1/2] FROM x",
            "[stage-1 2/2] COPY c /",
        ];
        assert_eq!(names, expected);

        let position = Position { stage: 0, step: 2 };
        let started = EventKind::Started { number: 3, total: 5, text: "RUN b".into() };
        for kind in [started, EventKind::Failed("no".into())] {
            steps.report(Event { position, kind }).await;
        }
        progress.close();
        let mut updates = progress.subscribe().unwrap();
        assert!(updates.recv().await.unwrap().vertexes[0].completed.is_none());
        assert_eq!(updates.recv().await.unwrap().vertexes[0].error, "no");
        assert!(updates.recv().await.is_none());
    }
}
