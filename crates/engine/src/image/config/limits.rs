//! Limits for the texts in an image's configuration. They get into records, messages and command lines, and the image's author
//! may have chosen any length.

use super::{ConfigFile, ImageConfig};
use crate::excerpt::excerpt;
use crate::image::error::{ImageError, Result};

/// Most bytes of a path, user, signal, port or label's name: the kernel's limit for paths.
const MAX_FIELD_LEN: usize = 4096;
/// Most bytes of an argument or environment variable: the kernel's limit.
const MAX_ARG_LEN: usize = 128 << 10;
/// Most bytes of a label's value. Build tools keep records of some hundred KiB there.
const MAX_LABEL_LEN: usize = 1 << 20;
/// Most volumes of an image. Each container gets a folder and a mount for each of them.
const MAX_VOLUMES: usize = 128;
/// Most variables of an image. Each one is compared with all others.
pub(super) const MAX_VARIABLES: usize = 10_000;
/// Most bytes of an operating system's or processor's name. They get into the specs of services.
const MAX_PLATFORM_LEN: usize = 64;

/// Refuses a platform with a name that is too long to be one.
pub(super) fn check_platform(config: &ConfigFile) -> Result<()> {
    let variant = config.variant.as_deref().unwrap_or_default();
    let names =
        [("os", &*config.os), ("architecture", &*config.architecture), ("variant", variant)];
    match names.iter().find(|(_, name)| name.len() > MAX_PLATFORM_LEN) {
        None => Ok(()),
        Some((field, name)) => {
            let length = name.len();
            let message =
                format!("a text of {length} bytes as its {field}: at most {MAX_PLATFORM_LEN} fit");
            Err(ImageError::Invalid(message))
        }
    }
}

/// Refuses a configuration with a text that is too long. The error names the field.
pub(super) fn check(config: &ImageConfig) -> Result<()> {
    let health = config.healthcheck.iter().flat_map(|health| &health.test);
    let fields: [(&str, Vec<&String>, usize); 13] = [
        ("User", vec![&config.user], MAX_FIELD_LEN),
        ("StopSignal", vec![&config.stop_signal], MAX_FIELD_LEN),
        ("WorkingDir", vec![&config.working_dir], MAX_FIELD_LEN),
        ("Volumes", config.volumes.keys().collect(), MAX_FIELD_LEN),
        ("ExposedPorts", config.exposed_ports.keys().collect(), MAX_FIELD_LEN),
        ("Env", config.env.iter().collect(), MAX_ARG_LEN),
        ("Entrypoint", config.entrypoint.iter().collect(), MAX_ARG_LEN),
        ("Cmd", config.cmd.iter().collect(), MAX_ARG_LEN),
        ("Healthcheck", health.collect(), MAX_ARG_LEN),
        ("OnBuild", config.on_build.iter().collect(), MAX_ARG_LEN),
        ("Shell", config.shell.iter().collect(), MAX_ARG_LEN),
        ("Labels", config.labels.keys().collect(), MAX_FIELD_LEN),
        ("Labels", config.labels.values().collect(), MAX_LABEL_LEN),
    ];
    for (field, values, limit) in fields {
        if values.iter().any(|value| value.contains('\0')) {
            return Err(ImageError::Invalid(format!("a zero byte in its {field}")));
        }
        if let Some(oversized) = values.into_iter().find(|value| value.len() > limit) {
            let length = oversized.len();
            let message = format!("a text of {length} bytes in its {field}: at most {limit} fit");
            return Err(ImageError::Invalid(message));
        }
    }
    if let Some(unnamed) = config.env.iter().find(|variable| variable.starts_with('=')) {
        let message = format!("a variable without a name in its Env, \"{}\"", excerpt(unnamed));
        return Err(ImageError::Invalid(message));
    }
    if config.env.len() > MAX_VARIABLES {
        let message = format!("{} variables: at most {MAX_VARIABLES} fit", config.env.len());
        return Err(ImageError::Invalid(message));
    }
    match config.volumes.len() {
        0..=MAX_VOLUMES => Ok(()),
        count => Err(ImageError::Invalid(format!("{count} volumes: at most {MAX_VOLUMES} fit"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_oversized_fields() {
        let long = || "x".repeat(3 << 20);
        let error_for = |change: fn(&mut ImageConfig, String)| {
            let mut config = ImageConfig::default();
            change(&mut config, long());
            check(&config).unwrap_err().to_string()
        };
        for (field, error) in [
            ("User", error_for(|c, text| c.user = text)),
            ("StopSignal", error_for(|c, text| c.stop_signal = text)),
            ("WorkingDir", error_for(|c, text| c.working_dir = text)),
            ("Cmd", error_for(|c, text| c.cmd.push(text))),
            ("Entrypoint", error_for(|c, text| c.entrypoint.push(text))),
            ("Env", error_for(|c, text| c.env.push(text))),
            ("Labels", error_for(|c, text| drop(c.labels.insert("a".into(), text)))),
        ] {
            let expected =
                format!("invalid image: a text of 3145728 bytes in its {field}: at most ");
            assert!(error.starts_with(&expected) && error.len() < 200, "{error}");
        }
    }

    #[test]
    fn rejects_oversized_platform_name() {
        let parse = |architecture: &str| {
            let config = serde_json::json!({
                "os": "linux", "architecture": architecture, "rootfs": { "type": "layers" }
            });
            ConfigFile::parse(config.to_string().as_bytes())
        };
        parse("riscv64").unwrap();
        let error = parse(&"x".repeat(3 << 20)).unwrap_err().to_string();
        assert!(error.ends_with("3145728 bytes as its architecture: at most 64 fit"), "{error}");
    }

    #[test]
    fn rejects_nul_bytes_and_unnamed_variables() {
        let error_for = |env: &str, cmd: &str| {
            let (env, cmd) = (vec![env.to_owned()], vec![cmd.to_owned()]);
            let config = ImageConfig { env, cmd, ..ImageConfig::default() };
            check(&config).unwrap_err().to_string()
        };
        assert_eq!(error_for("A=x\0b", ""), "invalid image: a zero byte in its Env");
        assert_eq!(error_for("A=x", "a\0"), "invalid image: a zero byte in its Cmd");
        let message = error_for("=x", "");
        assert_eq!(message, "invalid image: a variable without a name in its Env, \"=x\"");
    }

    #[test]
    fn rejects_too_many_volumes() {
        let volumes = (0..100_000).map(|number| (format!("/{number}"), Default::default()));
        let config = ImageConfig { volumes: volumes.collect(), ..ImageConfig::default() };
        let error = check(&config).unwrap_err().to_string();
        assert_eq!(error, "invalid image: 100000 volumes: at most 128 fit");
    }

    #[test]
    fn rejects_too_many_variables() {
        let env = (0..1_000_000).map(|number| format!("A{number}=")).collect();
        let error = check(&ImageConfig { env, ..ImageConfig::default() }).unwrap_err().to_string();
        assert_eq!(error, "invalid image: 1000000 variables: at most 10000 fit");
        let mut config = ImageConfig::default();
        let mut results = (0..).map(|number| config.set_variable(format!("A{number}=")));
        assert_eq!(results.position(|result| result.is_err()), Some(MAX_VARIABLES));
    }

    #[test]
    fn accepts_large_realistic_config() {
        let config = ImageConfig {
            user: "nobody:nogroup".into(),
            // A script as a command, and the record that a build tool keeps of its layers.
            cmd: vec!["sh".into(), "-c".into(), "echo line\n".repeat(3000)],
            env: vec![format!("CLASSPATH={}", "/opt/app/lib/a.jar:".repeat(2000))],
            labels: [("io.buildpacks.build.metadata".into(), "x".repeat(600 << 10))].into(),
            ..ImageConfig::default()
        };
        check(&config).unwrap();
    }
}
