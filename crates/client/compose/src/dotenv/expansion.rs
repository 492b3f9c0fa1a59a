//! Expands the references in the values of a `.env` file. A reference to an unset variable is kept,
//! because it may be part of a password.

use std::collections::BTreeMap;

use super::{ErrorKind, Remark, add_remark};
use crate::interpolate::{self, InterpolateError};

/// Maximum total size of all references' values, in bytes. Without a limit, every line could double
/// the size of a value.
pub const MAX_TOTAL_SIZE: usize = 16 << 20;

/// The variables that a line can refer to.
pub struct Expander {
    variables: BTreeMap<String, String>,
    remaining_bytes: usize,
    /// Names of the variables that the current line refers to.
    pub references: Vec<String>,
}

impl Expander {
    /// Creates an expander in which `fixed` takes precedence over `earlier`.
    pub fn new(fixed: &BTreeMap<String, String>, earlier: &BTreeMap<String, String>) -> Self {
        let mut variables = earlier.clone();
        variables.extend(fixed.clone());
        Self { variables, remaining_bytes: MAX_TOTAL_SIZE, references: Vec::new() }
    }

    /// Sets a variable for the following lines.
    pub fn define(&mut self, name: &str, value: &str) {
        self.variables.insert(name.to_owned(), value.to_owned());
    }

    /// Returns `text` with all defined variables expanded.
    pub fn expand(&mut self, text: &str, remarks: &mut Vec<Remark>) -> Result<String, ErrorKind> {
        let mut out = String::with_capacity(text.len());
        let mut rest = text;
        while let Some(dollar) = rest.find('$') {
            out.push_str(&rest[..dollar]);
            rest = &rest[dollar..];

            let (value, length) = if rest.starts_with("$$") {
                ("$".to_owned(), 2)
            } else if let Some(length) = interpolate::braced_length(rest) {
                (self.expand_braced(&rest[..length], remarks)?, length)
            } else {
                let length = 1 + interpolate::name_length(&rest[1..]);
                (self.expand_unbraced(&rest[..length], remarks)?, length)
            };
            out.push_str(&value);
            rest = &rest[length..];
        }

        out.push_str(rest);
        Ok(out)
    }

    fn expand_braced(
        &mut self,
        placeholder: &str,
        remarks: &mut Vec<Remark>,
    ) -> Result<String, ErrorKind> {
        let result = match interpolate::interpolate_as_compose(placeholder, &self.variables) {
            Ok(result) => result,
            // Text such as `${!x}` is not a reference.
            Err(InterpolateError::InvalidTemplate(_)) => {
                // The failed attempt may have copied values, which must not be free to repeat.
                self.charge(interpolate::MAX_LENGTH * usize::from(placeholder[1..].contains('$')))?;
                return Ok(placeholder.to_owned());
            }
            Err(InterpolateError::RequiredMissing { name, .. }) => {
                return Err(ErrorKind::Required(name));
            }
            Err(InterpolateError::TooLong) => return Err(ErrorKind::TooLong),
        };
        self.charge(result.text.len())?;
        self.references.extend(result.references);

        if !result.unset_variables.is_empty() {
            remarks.extend(result.unset_variables.into_iter().map(Remark::UnsetVariable));
            return Ok(placeholder.to_owned());
        }
        if !result.unexpanded.is_empty() {
            add_remark(remarks, Remark::LiteralDollar);
        }
        Ok(result.text)
    }

    /// Expands `$NAME`, or returns a dollar sign that no name follows.
    fn expand_unbraced(
        &mut self,
        placeholder: &str,
        remarks: &mut Vec<Remark>,
    ) -> Result<String, ErrorKind> {
        let name = &placeholder[1..];
        if name.is_empty() {
            return Ok(placeholder.to_owned());
        }

        self.references.push(name.to_owned());
        let Some(value) = self.variables.get(name).cloned() else {
            add_remark(remarks, Remark::LiteralDollar);
            return Ok(placeholder.to_owned());
        };
        self.charge(value.len())?;
        Ok(value)
    }

    fn charge(&mut self, bytes: usize) -> Result<(), ErrorKind> {
        self.remaining_bytes = self.remaining_bytes.checked_sub(bytes).ok_or(ErrorKind::TooLong)?;
        Ok(())
    }
}
