use std::fs::{self, File};
use std::path::PathBuf;
use std::time::SystemTime;

use super::*;

/// A temporary repository with one source file.
struct Repository(PathBuf);

impl Repository {
    fn new(test: &str) -> Self {
        let name = format!("xtask-qualify-{test}-{}", std::process::id());
        let repository = Self(std::env::temp_dir().join(name));
        repository.write(".gitignore", "/target\n");
        repository.write("main.rs", "first");
        repository.git(&["init"]);
        repository.commit();
        repository
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.0.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn git(&self, args: &[&str]) {
        let mut git = sources::git(&self.0);
        git.env("GIT_CONFIG_GLOBAL", "/dev/null");
        git.args(["-c", "user.name=Test", "-c", "user.email=test@example.com"]);
        process::capture(git.args(args)).unwrap();
    }

    fn commit(&self) {
        self.git(&["add", "--all"]);
        self.git(&["commit", "--message=change"]);
    }

    fn page(&self) -> String {
        fs::read_to_string(self.0.join(page::PATH)).unwrap()
    }

    /// Lets every suite pass, and returns those that ran.
    fn pass(&self, args: &str) -> Result<Vec<&'static str>> {
        let mut ran = Vec::new();
        qualify(&self.0, &options(args), |suite, _| {
            ran.push(suite.name);
            Ok(())
        })?;
        Ok(ran)
    }
}

impl Drop for Repository {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn options(line: &str) -> Options {
    let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
    Options::parse(&args).unwrap()
}

#[test]
fn every_suite_is_documented() {
    let page = fs::read_to_string(workspace::root().join("docs/qualification.md")).unwrap();
    for suite in SUITES {
        assert!(page.contains(&format!("`{}`", suite.name)), "{}", suite.name);
    }
}

#[test]
fn gate_is_the_default() {
    for line in ["--force", "gate"] {
        let names: Vec<&str> = options(line).suites.iter().map(|suite| suite.name).collect();
        assert_eq!(names, plan::GATE_SUITES);
    }
}

#[test]
#[ignore = "needs git"]
fn run_that_resumes_after_a_documentation_commit_records_one_commit() {
    let repository = Repository::new("one-commit");
    repository.pass("sim").unwrap();
    repository.write("docs/guide.md", "text");
    repository.commit();

    assert_eq!(repository.pass("sim fuzz").unwrap(), ["fuzz"]);

    let page = Page::in_repository(&repository.0);
    assert_eq!(page.passing_commit("sim").unwrap(), page.passing_commit("fuzz").unwrap());
}

#[test]
#[ignore = "needs git"]
fn changed_subject_selects_its_suite() {
    let repository = Repository::new("subject");
    repository.write("deploy/image/build.sh", "text");
    repository.commit();

    assert_eq!(plan::changed_since(&repository.0, "HEAD~").unwrap(), ["docker-lab"]);
    assert!(plan::changed_since(&repository.0, "HEAD").unwrap().is_empty());
}

#[test]
fn unknown_suite_is_rejected() {
    assert!(Options::parse(&["nope".to_owned()]).is_err());
}

#[test]
#[ignore = "needs git"]
fn continues_after_a_failure_and_resumes_with_it() {
    let repository = Repository::new("resume");

    let result = qualify(&repository.0, &options("sim fuzz"), |suite, _| {
        ensure!(suite.name != "sim", "violation");
        Ok(())
    });

    assert_eq!(result.unwrap_err().to_string(), "failed suites: sim");
    assert!(repository.page().contains("| `sim` | failed |"));
    assert_eq!(repository.pass("sim fuzz").unwrap(), ["sim"]);
    assert_eq!(repository.pass("--force fuzz").unwrap(), ["fuzz"]);
}

#[test]
#[ignore = "needs git"]
fn only_source_changes_invalidate_a_result() {
    let repository = Repository::new("invalidate");
    repository.pass("sim").unwrap();

    for path in ["CHANGELOG.md", "docs/images/chart.svg", "deploy/README.md"] {
        repository.write(path, "text");
    }
    repository.commit();
    assert!(repository.pass("sim").unwrap().is_empty());

    repository.write("src/included.md", "text");
    repository.commit();
    assert_eq!(repository.pass("sim").unwrap(), ["sim"]);

    repository.write(page::PATH, "| `sim` | passed | 0123456789ab |\n");
    assert_eq!(repository.pass("sim").unwrap(), ["sim"], "the commit is unknown");
}

#[test]
#[ignore = "needs git"]
fn running_suite_is_recorded_as_unfinished_with_its_seed() {
    let repository = Repository::new("unfinished");

    let result = qualify(&repository.0, &options("sim"), |_, seed| {
        assert!(repository.page().contains("| `sim` | unfinished |"));
        assert!(repository.page().contains(&format!("| {seed} |")));
        Ok(())
    });

    result.unwrap();
    assert!(repository.page().contains("| `sim` | passed |"));
    assert!(repository.page().contains("| `chaos` | not run |"));
}

#[test]
#[ignore = "needs git"]
fn uncommitted_sources_are_rejected() {
    for path in ["main.rs", "untracked.rs"] {
        let repository = Repository::new(path);
        repository.write(path, "second");

        assert!(repository.pass("sim").is_err());
        assert!(!repository.0.join(page::PATH).exists());
    }
}

#[test]
#[ignore = "needs git"]
fn undone_change_during_a_suite_discards_its_result() {
    let repository = Repository::new("undone");
    // Writes within one clock tick have the same modification time.
    let source = File::open(repository.0.join("main.rs")).unwrap();
    source.set_modified(SystemTime::UNIX_EPOCH).unwrap();

    let result = qualify(&repository.0, &options("sim"), |_, _| {
        repository.write("main.rs", "second");
        repository.write("main.rs", "first");
        Ok(())
    });

    assert!(result.is_err());
    assert_eq!(repository.pass("sim").unwrap(), ["sim"]);
}
