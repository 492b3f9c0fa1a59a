//! Applies a command to each object named on the command line. As in Docker, a failure does not
//! stop the command: the errors are reported together at the end.

use std::fmt::Display;

use anyhow::{Error, Result};
use futures::future::join_all;

use crate::error::join_errors;
use crate::output;

/// Number of lookups that run at the same time, which is within the budget of every role.
const CONCURRENT_LOOKUPS: usize = 8;

/// Runs `action` for each name and prints the names for which it succeeded.
pub async fn apply<T>(names: &[String], action: impl AsyncFn(&str) -> Result<T>) -> Result<()> {
    print_each(names, async |name| action(name).await.map(|_| name.to_owned())).await
}

/// Runs `action` for each name and prints each result on a line.
pub async fn print_each<T: Display>(
    names: &[String],
    action: impl AsyncFn(&str) -> Result<T>,
) -> Result<()> {
    let mut errors = Vec::new();
    for name in names {
        match action(name).await {
            Ok(line) => output::line(line)?,
            Err(error) => errors.push(error),
        }
    }
    join_errors(errors)
}

/// Looks up each name. Returns the objects that were found and the errors of the other lookups.
pub async fn find_all<T>(
    names: &[String],
    find: impl AsyncFn(&str) -> Result<T>,
) -> (Vec<T>, Vec<Error>) {
    let mut objects = Vec::new();
    let mut errors = Vec::new();
    for names in names.chunks(CONCURRENT_LOOKUPS) {
        for result in join_all(names.iter().map(|name| find(name))).await {
            match result {
                Ok(object) => objects.push(object),
                Err(error) => errors.push(error),
            }
        }
    }
    (objects, errors)
}
