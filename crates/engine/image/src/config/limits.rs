//! Size limits for image config fields. The values are untrusted and are copied into records,
//! messages and command lines.

use super::{ConfigFile, ImageConfig};
use crate::error::{ImageError, Result};
use crate::excerpt;

/// Maximum length in bytes of a path, user, signal, port or label key. Matches the kernel's path
/// length limit.
const MAX_FIELD_LEN: usize = 4096;
/// Maximum length in bytes of an argument or environment variable. Matches the kernel limit.
const MAX_ARG_LEN: usize = 128 << 10;
/// Maximum length in bytes of a label value. Build tools store several hundred KiB of metadata in
/// labels.
const MAX_LABEL_LEN: usize = 1 << 20;
/// Maximum number of volumes per image. Each volume requires a directory and a mount in every
/// container.
const MAX_VOLUMES: usize = 128;
/// Maximum number of environment variables per image. Merging them takes quadratic time.
pub(super) const MAX_VARIABLES: usize = 10_000;
/// Maximum length in bytes of an OS, architecture or variant name. These names are copied into
/// service specs.
const MAX_PLATFORM_LEN: usize = 64;

/// Validates the length of the platform fields.
pub(super) fn check_platform(config: &ConfigFile) -> Result<()> {
    let variant = config.variant.as_deref().unwrap_or_default();
    let names =
        [("os", &*config.os), ("architecture", &*config.architecture), ("variant", variant)];

    for (field, name) in names {
        let length = name.len();
        if length > MAX_PLATFORM_LEN {
            let message =
                format!("{field} is too long: {length} bytes (maximum {MAX_PLATFORM_LEN})");
            return Err(ImageError::Invalid(message));
        }
    }
    Ok(())
}

/// Validates the config against the limits. The error identifies the offending field.
pub(super) fn check_config(config: &ImageConfig) -> Result<()> {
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
            return Err(ImageError::Invalid(format!("{field} contains a NUL byte")));
        }
        if let Some(oversized) = values.into_iter().find(|value| value.len() > limit) {
            let length = oversized.len();
            let message = format!("{field} value is too long: {length} bytes (maximum {limit})");
            return Err(ImageError::Invalid(message));
        }
    }

    if let Some(unnamed) = config.env.iter().find(|variable| variable.starts_with('=')) {
        let message = format!("Env entry \"{}\" has an empty name", excerpt(unnamed));
        return Err(ImageError::Invalid(message));
    }
    if config.env.len() > MAX_VARIABLES {
        let message = format!(
            "too many environment variables: {} (maximum {MAX_VARIABLES})",
            config.env.len()
        );
        return Err(ImageError::Invalid(message));
    }

    let count = config.volumes.len();
    if count > MAX_VOLUMES {
        let message = format!("too many volumes: {count} (maximum {MAX_VOLUMES})");
        return Err(ImageError::Invalid(message));
    }
    Ok(())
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
            check_config(&config).unwrap_err().to_string()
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
            let expected = format!("invalid image: {field} value is too long: 3145728 bytes");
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
        assert!(error.ends_with("architecture is too long: 3145728 bytes (maximum 64)"), "{error}");
    }

    #[test]
    fn rejects_nul_bytes_and_unnamed_variables() {
        let error_for = |env: &str, cmd: &str| {
            let (env, cmd) = (vec![env.to_owned()], vec![cmd.to_owned()]);
            let config = ImageConfig { env, cmd, ..ImageConfig::default() };
            check_config(&config).unwrap_err().to_string()
        };
        assert_eq!(error_for("A=x\0b", ""), "invalid image: Env contains a NUL byte");
        assert_eq!(error_for("A=x", "a\0"), "invalid image: Cmd contains a NUL byte");
        let message = error_for("=x", "");
        assert_eq!(message, "invalid image: Env entry \"=x\" has an empty name");
    }

    #[test]
    fn rejects_too_many_volumes() {
        let volumes = (0..100_000).map(|number| (format!("/{number}"), Default::default()));
        let config = ImageConfig { volumes: volumes.collect(), ..ImageConfig::default() };
        let error = check_config(&config).unwrap_err().to_string();
        assert_eq!(error, "invalid image: too many volumes: 100000 (maximum 128)");
    }

    #[test]
    fn rejects_too_many_variables() {
        let env = (0..1_000_000).map(|number| format!("A{number}=")).collect();
        let error =
            check_config(&ImageConfig { env, ..ImageConfig::default() }).unwrap_err().to_string();
        assert_eq!(error, "invalid image: too many environment variables: 1000000 (maximum 10000)");
        let mut config = ImageConfig::default();
        let mut results = (0..).map(|number| config.set_env_var(format!("A{number}=")));
        assert_eq!(results.position(|result| result.is_err()), Some(MAX_VARIABLES));
    }

    #[test]
    fn accepts_large_realistic_config() {
        let config = ImageConfig {
            user: "nobody:nogroup".into(),
            // An inline script as the command, and layer metadata from a build tool.
            cmd: vec!["sh".into(), "-c".into(), "echo line\n".repeat(3000)],
            env: vec![format!("CLASSPATH={}", "/opt/app/lib/a.jar:".repeat(2000))],
            labels: [("io.buildpacks.build.metadata".into(), "x".repeat(600 << 10))].into(),
            ..ImageConfig::default()
        };
        check_config(&config).unwrap();
    }
}
