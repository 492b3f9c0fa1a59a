//! Compiles user-supplied seccomp profiles in Docker's format. Unsupported features are rejected.
//! System calls unknown to the installed libseccomp are skipped because profiles target multiple
//! kernel versions.
//!
//! In Docker:
//! <https://github.com/moby/moby/blob/v28.5.2/vendor/github.com/moby/profiles/seccomp/seccomp_linux.go>.

use libseccomp::error::SeccompError;
use libseccomp::{
    ScmpAction, ScmpArch, ScmpArgCompare, ScmpCompareOp, ScmpFilterContext, ScmpSyscall,
};
use serde::Deserialize;

/// The reason why a profile cannot be compiled.
#[derive(Debug, thiserror::Error)]
pub enum ProfileError {
    #[error("invalid profile: {0}")]
    Json(#[from] serde_json::Error),
    #[error("action {0:?} is not supported")]
    UnsupportedAction(String),
    #[error("comparison {0:?} is not supported")]
    UnsupportedComparison(String),
    #[error("invalid argument index {0}: expected 0 to 5")]
    ArgumentIndex(u32),
    #[error("unknown architecture {0:?}")]
    UnknownArchitecture(String),
    #[error("invalid rule for {syscall}: {source}")]
    Rule { syscall: String, source: SeccompError },
    #[error(transparent)]
    Library(#[from] SeccompError),
}

/// Seccomp profile: per-syscall rules and a default action.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Profile {
    default_action: String,
    default_errno_ret: Option<u32>,
    #[serde(default)]
    architectures: Option<Vec<String>>,
    #[serde(default)]
    arch_map: Option<Vec<Architecture>>,
    #[serde(default)]
    syscalls: Option<Vec<Rule>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Architecture {
    architecture: String,
    #[serde(default)]
    sub_architectures: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Rule {
    /// Single system call name, used by older profiles.
    #[serde(default)]
    name: String,
    #[serde(default)]
    names: Option<Vec<String>>,
    action: String,
    errno_ret: Option<u32>,
    #[serde(default)]
    args: Option<Vec<Argument>>,
    #[serde(default)]
    includes: Option<Condition>,
    #[serde(default)]
    excludes: Option<Condition>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Argument {
    index: u32,
    value: u64,
    #[serde(default)]
    value_two: u64,
    op: String,
}

/// Condition that selects the containers and hosts a rule applies to.
#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct Condition {
    caps: Option<Vec<String>>,
    arches: Option<Vec<String>>,
    min_kernel: Option<String>,
}

/// Container and host properties used to evaluate conditions.
pub struct Host<'a> {
    pub capabilities: &'a [String],
    /// Kernel release, as reported by uname(2).
    pub kernel: &'a str,
}

/// Compiles a JSON profile.
pub fn build(text: &str, host: &Host<'_>) -> Result<ScmpFilterContext, ProfileError> {
    let profile: Profile = serde_json::from_str(text)?;
    let default = parse_action(&profile.default_action, profile.default_errno_ret)?;

    let mut context = ScmpFilterContext::new(default)?;
    for arch in architectures(&profile)? {
        context.add_arch(arch)?;
    }

    for rule in profile.syscalls.iter().flatten().filter(|rule| rule.applies(host)) {
        let action = parse_action(&rule.action, rule.errno_ret.or(profile.default_errno_ret))?;
        let args =
            rule.args.iter().flatten().map(parse_comparison).collect::<Result<Vec<_>, _>>()?;

        // Skip rules that use the default action, which libseccomp rejects.
        if action == default {
            continue;
        }

        for name in rule.syscall_names() {
            let Ok(call) = ScmpSyscall::from_name(name) else { continue };
            context
                .add_rule_conditional(action, call, &args)
                .map_err(|source| ProfileError::Rule { syscall: name.clone(), source })?;
        }
    }
    Ok(context)
}

fn parse_action(name: &str, errno: Option<u32>) -> Result<ScmpAction, ProfileError> {
    let number = errno.and_then(|number| i32::try_from(number).ok()).unwrap_or(libc::EPERM);
    match ScmpAction::from_str(name, Some(number)) {
        Ok(ScmpAction::Notify) | Err(_) => Err(ProfileError::UnsupportedAction(name.to_owned())),
        Ok(action) => Ok(action),
    }
}

fn parse_comparison(argument: &Argument) -> Result<ScmpArgCompare, ProfileError> {
    // For a masked comparison, `value` is the mask and `valueTwo` is the expected result.
    let (op, datum) = match argument.op.parse() {
        Ok(ScmpCompareOp::MaskedEqual(_)) => {
            (ScmpCompareOp::MaskedEqual(argument.value), argument.value_two)
        }
        Ok(op) => (op, argument.value),
        Err(_) => return Err(ProfileError::UnsupportedComparison(argument.op.clone())),
    };

    // A system call has at most six arguments.
    match argument.index {
        0..6 => Ok(ScmpArgCompare::new(argument.index, op, datum)),
        other => Err(ProfileError::ArgumentIndex(other)),
    }
}

/// Returns the additional architectures from the profile's `architectures` list and the host's
/// `archMap` entry.
fn architectures(profile: &Profile) -> Result<Vec<ScmpArch>, ProfileError> {
    let mut all: Vec<ScmpArch> = Vec::new();
    for name in profile.architectures.iter().flatten() {
        all.push(name.parse().map_err(|_| ProfileError::UnknownArchitecture(name.clone()))?);
    }

    for entry in profile.arch_map.iter().flatten() {
        if entry.architecture.parse::<ScmpArch>().is_ok_and(|arch| arch == ScmpArch::native()) {
            let names = entry.sub_architectures.iter().flatten();
            all.extend(names.filter_map(|name| name.parse::<ScmpArch>().ok()));
        }
    }
    Ok(all)
}

impl Rule {
    fn syscall_names(&self) -> impl Iterator<Item = &String> {
        let single = if self.name.is_empty() { None } else { Some(&self.name) };
        self.names.iter().flatten().chain(single)
    }

    fn applies(&self, host: &Host<'_>) -> bool {
        let included = self.includes.as_ref().is_none_or(|condition| condition.matches_all(host));
        let excluded = self.excludes.as_ref().is_some_and(|condition| condition.matches_any(host));
        included && !excluded
    }
}

impl Condition {
    /// Returns whether all criteria match.
    fn matches_all(&self, host: &Host<'_>) -> bool {
        let arches = self.arches.as_deref().unwrap_or_default();
        self.caps.iter().flatten().all(|name| host.capabilities.contains(name))
            && (arches.is_empty() || includes_host_arch(arches))
            && self.min_kernel.as_ref().is_none_or(|minimum| host.has_kernel_at_least(minimum))
    }

    /// Returns whether any criterion matches.
    fn matches_any(&self, host: &Host<'_>) -> bool {
        self.caps.iter().flatten().any(|name| host.capabilities.contains(name))
            || self.arches.as_ref().is_some_and(|names| includes_host_arch(names))
            || self.min_kernel.as_ref().is_some_and(|minimum| host.has_kernel_at_least(minimum))
    }
}

impl Host<'_> {
    fn has_kernel_at_least(&self, minimum: &str) -> bool {
        parse_kernel_version(self.kernel) >= parse_kernel_version(minimum)
    }
}

/// Returns whether `names` contains the host architecture, using Go's naming.
fn includes_host_arch(names: &[String]) -> bool {
    let host_arch = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" => "386",
        "powerpc64" => "ppc64le",
        other => other,
    };
    names.iter().any(|name| name == host_arch)
}

/// Parses the major and minor version from a kernel release such as `4.8.0-52-generic`.
fn parse_kernel_version(text: &str) -> (u32, u32) {
    let mut numbers =
        text.split(|c: char| !c.is_ascii_digit()).map(|part| part.parse().unwrap_or(0));
    (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn build_with(profile: &str, capabilities: &[&str]) -> Result<ScmpFilterContext, ProfileError> {
        let capabilities: Vec<String> = capabilities.iter().map(|c| (*c).to_owned()).collect();
        build(profile, &Host { capabilities: &capabilities, kernel: "6.1.0-18-amd64" })
    }

    #[test]
    fn compiles_docker_format_profile() {
        let profile = r#"{
            "defaultAction": "SCMP_ACT_ERRNO", "defaultErrnoRet": 38,
            "archMap": [
                {"architecture": "SCMP_ARCH_X86_64", "subArchitectures": ["SCMP_ARCH_X86"]}
            ],
            "syscalls": [
                {"names": ["read", "no_such_call"], "action": "SCMP_ACT_ALLOW", "args": null},
                {"name": "mkdir", "action": "SCMP_ACT_ERRNO", "errnoRet": 1, "comment": "old form"},
                {
                    "names": ["clone"],
                    "action": "SCMP_ACT_ALLOW",
                    "args": [{"index": 0, "value": 2114060288, "op": "SCMP_CMP_MASKED_EQ"}],
                    "excludes": {"caps": ["CAP_SYS_ADMIN"]}
                }
            ]
        }"#;
        let (plain, admin) = (build_with(profile, &[]), build_with(profile, &["CAP_SYS_ADMIN"]));
        let size = |context: ScmpFilterContext| {
            let mut file = tempfile::tempfile().unwrap();
            context.export_bpf(&file).unwrap();
            std::io::Seek::stream_position(&mut file).unwrap()
        };
        assert!(
            size(plain.unwrap()) > size(admin.unwrap()),
            "clone rule should be excluded with CAP_SYS_ADMIN"
        );
    }

    #[test]
    fn rejects_unsupported_profiles() {
        let error_for = |profile: &str| build_with(profile, &[]).map(drop).unwrap_err().to_string();
        assert!(error_for("{}").contains("defaultAction"));
        let notify = r#"{"defaultAction": "SCMP_ACT_NOTIFY"}"#;
        assert_eq!(error_for(notify), "action \"SCMP_ACT_NOTIFY\" is not supported");
        let call = r#"{"names": ["read"], "action": "SCMP_ACT_KILL",
                       "args": [{"index": 7, "value": 1, "op": "SCMP_CMP_EQ"}]}"#;
        let profile = format!(r#"{{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{call}]}}"#);
        assert_eq!(error_for(&profile), "invalid argument index 7: expected 0 to 5");
    }

    #[test]
    fn conditions_match_capabilities_arch_and_kernel() {
        let host = Host { capabilities: &["CAP_BPF".to_owned()], kernel: "6.1.0-18-amd64" };
        let condition = |text: &str| serde_json::from_str::<Condition>(text).unwrap();
        assert!(condition(r#"{"caps": ["CAP_BPF"], "minKernel": "4.8"}"#).matches_all(&host));
        assert!(!condition(r#"{"minKernel": "6.10"}"#).matches_all(&host));
        assert!(!condition(r#"{"arches": ["s390x"]}"#).matches_all(&host));
        assert!(condition("{}").matches_all(&host) && !condition("{}").matches_any(&host));
    }
}
