//! The `--change` option of `commit` and `import`, which applies Dockerfile instructions to an
//! image configuration.

use swarm_dockerfile::{Dockerfile, ExpandError, Instruction, ParseErrorKind};
use swarm_image::{ImageConfig, ImageError};

use crate::image_state::{ConfigError, ImageState};

/// The reason that a change cannot be applied.
#[derive(Debug, thiserror::Error)]
enum ChangeError {
    #[error("{keyword} is not a valid change command")]
    NotAllowed { keyword: String },
    #[error(transparent)]
    Parse(#[from] ParseErrorKind),
    #[error(transparent)]
    Expand(#[from] ExpandError),
    #[error(transparent)]
    Config(#[from] ConfigError),
}

impl ChangeError {
    fn not_allowed(instruction: &str) -> Self {
        let keyword = instruction.split_whitespace().next().unwrap_or_default();
        Self::NotAllowed { keyword: keyword.to_owned() }
    }
}

/// Applies instructions that change no files. Variables are expanded from the environment in
/// `config`.
pub fn apply_changes(
    config: ImageConfig,
    changes: &[impl AsRef<str>],
) -> Result<ImageConfig, ImageError> {
    let mut state = ImageState::default();
    state.config = config;

    for change in changes.iter().map(AsRef::as_ref) {
        apply_change(&mut state, change).map_err(|error| ImageError::InvalidChange {
            change: change.to_owned(),
            reason: error.to_string(),
        })?;
    }
    Ok(state.config)
}

fn apply_change(state: &mut ImageState, change: &str) -> Result<(), ChangeError> {
    let file = Dockerfile::parse(&format!("FROM scratch\n{change}")).map_err(|error| error.kind)?;
    if let Some(stage) = file.stages.get(1) {
        return Err(ChangeError::not_allowed(&stage.text));
    }

    for step in file.stages.into_iter().flat_map(|stage| stage.steps) {
        use Instruction::{Add, Arg, Copy, Maintainer, Run, Shell};
        if matches!(step.instruction, Add(_) | Arg(_) | Copy(_) | Maintainer(_) | Run(_) | Shell(_))
        {
            return Err(ChangeError::not_allowed(&step.text));
        }
        let instruction = step.instruction.expand(file.escape, &|name| state.variable(name))?;
        state.apply(instruction)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expands_variables_of_the_configuration() {
        let base = ImageConfig { env: vec!["PATH=/bin".into()], ..ImageConfig::default() };
        let changes = [
            "ENV PATH=/opt:$PATH B='$x y'\nworkdir /srv",
            "WORKDIR app",
            "HEALTHCHECK --retries=2 CMD true",
        ];
        let config = apply_changes(base, &changes).unwrap();
        assert_eq!(config.env, ["PATH=/opt:/bin", "B=$x y"]);
        assert_eq!(config.working_dir, "/srv/app");
        assert_eq!(config.healthcheck.unwrap().retries, 2);
    }

    #[test]
    fn rejects_invalid_changes() {
        for (change, reason) in [
            ("RUN x", "RUN is not a valid change command"),
            ("FROM x", "FROM is not a valid change command"),
            ("ONBUILD from x", "FROM isn't allowed as an ONBUILD trigger"),
            ("EXPOSE http", "invalid containerPort"),
        ] {
            let error = apply_changes(ImageConfig::default(), &[change]).unwrap_err().to_string();
            assert!(error.starts_with("invalid change") && error.contains(reason), "{error}");
        }
    }
}
