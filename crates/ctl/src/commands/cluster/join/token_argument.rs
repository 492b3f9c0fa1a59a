//! Hides the join token from the other users of a node.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;

use super::TOKEN_ENV;

/// Re-executes the process with the token moved from the arguments to the environment, because any
/// local user can read process arguments while the join is pending. Returns normally if there is no
/// `--token` argument or `exec` fails.
pub fn reexec_without_token(token: &str) {
    let mut args = std::env::args_os();
    let name = args.next().unwrap_or_default();
    if let Some(filtered_args) = without_token(args) {
        let mut command = Command::new("/proc/self/exe");
        // `exec` returns only if it fails.
        let _ = command.arg0(name).args(filtered_args).env(TOKEN_ENV, token).exec();
    }
}

/// Removes `--token` from the arguments. Returns `None` if it is not present.
fn without_token(mut args: impl Iterator<Item = OsString>) -> Option<Vec<OsString>> {
    let mut filtered_args = Vec::new();
    let mut has_token = false;

    while let Some(arg) = args.next() {
        if arg == "--" {
            filtered_args.push(arg);
            filtered_args.extend(args);
            break;
        }

        if arg == "--token" {
            has_token = true;
            args.next();
        } else if arg.as_encoded_bytes().starts_with(b"--token=") {
            has_token = true;
        } else {
            filtered_args.push(arg);
        }
    }

    has_token.then_some(filtered_args)
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;

    use super::*;

    #[test]
    fn strips_token_in_both_flag_forms() {
        let without = |args: &str| {
            let filtered_args = without_token(args.split(' ').map(OsString::from))?;
            Some(filtered_args.join(OsStr::new(" ")).into_string().unwrap())
        };
        let filtered_args = Some("join --listen-addr a m:2377".to_owned());
        assert_eq!(without("join --token SWMTKN --listen-addr a m:2377"), filtered_args);
        assert_eq!(without("join --listen-addr a --token=SWMTKN m:2377"), filtered_args);
        assert_eq!(without("join --token-file - m:2377"), None);
        assert_eq!(without("join -- --token"), None);
    }
}
