//! `swarmctl lab env`.

use anyhow::Result;
use clap::{Args, ValueEnum};

use super::NameFlag;
use crate::output;

/// The characters that PowerShell treats as a single quote.
const POWERSHELL_QUOTES: [char; 5] = ['\'', '\u{2018}', '\u{2019}', '\u{201a}', '\u{201b}'];

#[derive(Args, Debug)]
pub struct EnvFlags {
    #[command(flatten)]
    lab: NameFlag,
    /// Syntax of the commands (default: powershell on Windows, otherwise sh)
    #[arg(long, value_enum)]
    shell: Option<Shell>,
    /// Host name
    #[arg(value_name = "NODE")]
    node: String,
}

impl EnvFlags {
    /// Prints commands for the shell to evaluate.
    pub async fn run(self) -> Result<()> {
        let Self { lab, shell, node } = self;
        let shell = shell.unwrap_or_else(Shell::native);
        let variables = lab.with_any_lab(move |lab| Ok(lab.variables(&node)?)).await?;

        for (variable, value) in variables {
            output::line(shell.export(variable, &value)?)?;
        }
        Ok(())
    }
}

/// The syntax of a shell.
#[derive(ValueEnum, Clone, Copy, Debug)]
pub enum Shell {
    Sh,
    Powershell,
}

impl Shell {
    /// Returns the usual shell of this platform.
    pub fn native() -> Self {
        if cfg!(windows) { Self::Powershell } else { Self::Sh }
    }

    /// Returns a command that evaluates the output of `command`.
    pub fn evaluate(self, command: &str) -> String {
        match self {
            Self::Sh => format!("eval \"$({command})\""),
            Self::Powershell => format!("{command} | Invoke-Expression"),
        }
    }

    fn export(self, variable: &str, value: &str) -> Result<String> {
        Ok(match self {
            Self::Sh => format!("export {variable}={}", shlex::try_quote(value)?),
            Self::Powershell => format!("$env:{variable} = {}", quote_for_powershell(value)),
        })
    }
}

fn quote_for_powershell(value: &str) -> String {
    let mut escaped = String::new();
    for character in value.chars() {
        if POWERSHELL_QUOTES.contains(&character) {
            escaped.push(character);
        }
        escaped.push(character);
    }
    format!("'{escaped}'")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn powershell_does_not_interpret_a_value() {
        let command = Shell::Powershell.export("A", "C:\\$a's b\u{2019}c").unwrap();
        assert_eq!(command, "$env:A = 'C:\\$a''s b\u{2019}\u{2019}c'");
    }
}
