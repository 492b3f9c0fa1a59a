//! Runs several test cases on one fixture. Each test is a separate process, so this is the only way
//! to share a cluster.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Instant;

/// Calls each of the listed functions with a reference to the fixture, in order. Continues after a
/// failure, and then panics with the names of the failed cases. `before_each` names a function
/// that resets the fixture.
#[macro_export]
macro_rules! cases {
    ($fixture:expr, [$($case:ident),+ $(,)?]) => {{
        let fixture = $fixture;
        $crate::run_cases(&[$((stringify!($case), &|| $case(&fixture))),+]);
    }};
    ($fixture:expr, before_each = $reset:path, [$($case:ident),+ $(,)?]) => {{
        let fixture = $fixture;
        $crate::run_cases(&[$((stringify!($case), &|| {
            $reset(&fixture);
            $case(&fixture);
        })),+]);
    }};
}

/// Runs the named cases for [`cases`].
pub fn run_cases(cases: &[(&str, &dyn Fn())]) {
    let mut failed = Vec::new();
    for (name, case) in cases {
        eprintln!("--- case {name}");
        let start = Instant::now();
        if catch_unwind(AssertUnwindSafe(case)).is_err() {
            failed.push(*name);
        }
        eprintln!("--- case {name} took {:.1?}", start.elapsed());
    }
    assert!(failed.is_empty(), "failed cases: {}", failed.join(", "));
}

#[cfg(test)]
mod tests {
    fn passes(_: &u8) {}

    fn fails(number: &u8) {
        assert_eq!(*number, 0);
    }

    #[test]
    #[should_panic(expected = "failed cases: fails, fails")]
    fn reports_every_failed_case() {
        cases!(1, [fails, passes, fails]);
    }
}
