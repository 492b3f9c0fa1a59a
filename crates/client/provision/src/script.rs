//! The POSIX shell scripts that run on a host, and the quoting of their arguments.

use crate::error::{ProvisionError, Result};

/// Obtains root privileges and starts a new shell on the same input.
pub(crate) const ELEVATE: &str = include_str!("script/elevate.sh");

/// Functions that install swarmd, start it and join a cluster.
pub const INSTALL: &str = include_str!("script/install.sh");

/// The script that executes the requests of a session.
pub(crate) const SERVER: &str = concat!(
    include_str!("script/install.sh"),
    include_str!("script/facts.sh"),
    include_str!("script/remove.sh"),
    include_str!("script/serve.sh"),
);

/// Formats a command and its arguments as one line of shell code.
pub fn command_line(words: &[&str]) -> Result<String> {
    let has_control = words.iter().any(|word| word.contains(char::is_control));
    if has_control {
        return Err(ProvisionError::InvalidArgument);
    }

    shlex::try_join(words.iter().copied()).map_err(|_| ProvisionError::InvalidArgument)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn scripts_have_valid_syntax() {
        for script in [ELEVATE, SERVER] {
            assert!(Command::new("sh").args(["-n", "-c", script]).status().unwrap().success());
        }
    }

    #[test]
    fn existing_membership_is_not_marked_for_rollback() {
        for (state, expected) in [("inactive", "joined=1\n"), ("active", "joined=\n")] {
            let steps = "join_cluster token >/dev/null; echo \"joined=$joined\"";
            let script = format!("{INSTALL}\nctl() {{ echo {state}; }}\n{steps}");
            let output = Command::new("sh").args(["-c", &script]).output().unwrap();
            assert_eq!(output.stdout, expected.as_bytes(), "{state}");
        }
    }

    #[test]
    fn directory_that_cannot_be_listed_may_have_volume_copies() {
        // Each case has what `ls` does for the directory of the volumes, and for that of the copies.
        for (volumes, copies, is_empty) in [
            ("true", "false", true),
            ("echo .copies", "true", true),
            ("echo .copies", "echo data.1", false),
            ("echo .copies", "false", false),
            ("false", "true", false),
        ] {
            let functions = include_str!("script/remove.sh");
            let ls = format!("ls() {{ case $2 in */.copies) {copies} ;; *) {volumes} ;; esac; }}");
            let script = format!("{functions}\n{ls}\nhas_no_volume_copies state");
            let status = Command::new("sh").args(["-c", &script]).status().unwrap();
            assert_eq!(status.code(), Some(i32::from(!is_empty)), "{volumes}, {copies}");
        }
    }

    #[test]
    fn arguments_are_passed_verbatim() {
        let argument = "a 'b' \"$(c)\"; \\d `e`";
        let line = command_line(&["printf", "%s", argument]).unwrap();
        let output = Command::new("sh").args(["-c", &line]).output().unwrap();
        assert_eq!(output.stdout, argument.as_bytes());
        assert!(command_line(&["a\nb"]).is_err());
    }
}
