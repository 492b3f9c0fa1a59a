//! Reads a Markdown page and runs its examples, by the conventions in `docs/README.md`.
//!
//! The commands of a page are the lines of its `console` blocks that start with `$ `. They run in
//! one shell, in a directory that has the page's files. Each must exit with status 0, and print
//! the sample output that follows it on the page.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use support::{APPLICATIONS, Cluster, Outcome, application, binary, find_tool, workspace};
use tempfile::TempDir;

/// Languages of the blocks that are saved as files if their first line is `# NAME`.
const FILE_LANGUAGES: [&str; 3] = ["yaml", "toml", "dockerfile"];

/// The line that follows a command which runs until the reader interrupts it.
const INTERRUPT: &str = "^C";

/// Start of each script. `interrupt` waits for the first output of a command and then stops it,
/// which fails if the command has exited.
const PRELUDE: &str = r#"set -o pipefail
exec 2>&1
interrupt() {
    "$@" >"$SCRATCH/output" 2>&1 &
    timeout 60 sh -c 'until grep -qs . "$SCRATCH/output"; do sleep 0.05; done'
    cat "$SCRATCH/output"
    kill $! && [ -s "$SCRATCH/output" ]
}
"#;

/// A page, and the directory in which its commands run.
pub struct Page {
    path: String,
    text: String,
    /// Holds the script, the directory `bin` and the working directory `files`.
    scratch: TempDir,
    variables: Vec<(String, String)>,
}

impl Page {
    /// Reads the page at a path relative to the repository, and saves its files.
    pub fn open(path: &str) -> Self {
        let text = fs::read_to_string(workspace().join(path)).expect("failed to read page");
        let scratch = TempDir::with_prefix_in("swarm-e2e-", "/var/tmp").unwrap();
        fs::create_dir(scratch.path().join("bin")).unwrap();
        fs::create_dir(scratch.path().join("files")).unwrap();
        let page = Self { path: path.to_owned(), text, scratch, variables: Vec::new() };

        for language in FILE_LANGUAGES {
            for block in code_blocks(&page.text, language) {
                if let Some(name) = file_name(block) {
                    fs::write(page.file(name), block).unwrap();
                }
            }
        }
        page
    }

    /// Returns a path in the working directory of the commands.
    pub fn file(&self, name: &str) -> PathBuf {
        self.scratch.path().join("files").join(name)
    }

    /// Sets a variable that the page asks the reader to set.
    pub fn set_variable(&mut self, name: &str, value: &str) {
        self.variables.push((name.to_owned(), value.to_owned()));
    }

    /// Puts a program on the `PATH` of the commands.
    pub fn add_program(&self, program: &Path) {
        let name = program.file_name().expect("program should have a name");
        std::os::unix::fs::symlink(program, self.scratch.path().join("bin").join(name)).unwrap();
    }

    /// Puts a downloaded tool on the `PATH` of the commands.
    pub fn add_tool(&self, name: &str) {
        self.add_program(&find_tool(name));
    }

    /// Replaces a part of the page's commands.
    pub fn replace(&mut self, from: &str, to: &str) {
        assert!(self.text.contains(from), "{} lacks {from:?}", self.path);
        self.text = self.text.replace(from, to);
    }

    /// Runs the commands, connected to m1 as in the tutorial. Returns the commands and their
    /// output, and panics if one fails.
    pub fn run(&self, cluster: &Cluster) -> String {
        self.load_images(cluster);
        self.run_without_stand_ins(cluster)
    }

    /// Like [`Self::run`], for a page whose commands provide its images.
    pub fn run_without_stand_ins(&self, cluster: &Cluster) -> String {
        let mut shell = self.shell("eval \"$(swarmctl lab env m1)\"");
        shell.env("SWARM_LAB", cluster.lab().name());
        shell.env("SWARM_LAB_ROOT", cluster.lab().dir().parent().unwrap());
        self.run_shell(&mut shell)
    }

    /// Loads a stand-in for each official image that the page names.
    fn load_images(&self, cluster: &Cluster) {
        for name in APPLICATIONS.into_iter().filter(|name| self.text.contains(name)) {
            let archive = application(name).display().to_string();
            cluster.ctl("m1", &["image", "load", "-q", "-i", &archive]).ok();
        }
    }

    /// Returns a shell that runs `setup` and then the commands. It is connected to no cluster.
    pub fn shell(&self, setup: &str) -> Command {
        let scratch = self.scratch.path();
        let script_path = scratch.join("page.sh");
        fs::write(&script_path, script(&self.text, setup)).unwrap();

        let mut dirs = vec![scratch.join("bin"), binary("swarmctl").with_file_name("")];
        dirs.extend(std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()));

        let mut shell = Command::new("bash");
        shell.arg(script_path).current_dir(self.file(""));
        shell.env("PATH", std::env::join_paths(dirs).unwrap()).env("SCRATCH", scratch);
        shell.envs(self.variables.iter().cloned());

        // The user's contexts must be neither used nor modified.
        shell.env("SWARM_CONFIG", scratch.join("contexts"));
        for name in ["SWARM_HOST", "SWARM_CONTEXT", "DOCKER_HOST"] {
            shell.env_remove(name);
        }
        shell
    }

    /// Runs a shell from [`Self::shell`]. Returns its output, and panics if a command fails or
    /// does not print its sample output.
    pub fn run_shell(&self, shell: &mut Command) -> String {
        let start = Instant::now();
        let outcome = Outcome::run(shell);

        eprintln!("{}: {:.1?}\n{}", self.path, start.elapsed(), outcome.stdout);
        let last_command = outcome.stdout.rsplit("\n$ ").next().unwrap_or_default();
        assert_eq!(outcome.code, Some(0), "{}: a command failed: {last_command}", self.path);

        self.assert_sample_output(&outcome.stdout);
        outcome.stdout
    }

    /// Asserts that each command has printed the sample lines that follow it on the page. `…`
    /// stands for any text, and the width of columns is ignored.
    fn assert_sample_output(&self, output: &str) {
        let mut sections = output.split("\n$ ").skip(1);
        let mut printed = String::new();

        for line in console_lines(&self.text).filter(|line| *line != INTERRUPT) {
            if line.starts_with("$ ") {
                let section = sections.next().expect("each command should have run");
                let (_command, text) = section.split_once('\n').unwrap_or_default();
                printed = collapse_spaces(text);
                continue;
            }

            let mut rest = printed.as_str();
            for part in line.split('…').map(collapse_spaces) {
                let Some((_, after)) = rest.split_once(&part) else {
                    panic!("{}: expected {line:?} in {printed:?}", self.path);
                };
                rest = after;
            }
        }
    }
}

fn collapse_spaces(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn console_lines(text: &str) -> impl Iterator<Item = &str> {
    code_blocks(text, "console").into_iter().flat_map(str::lines)
}

/// Returns the contents of the code blocks in a language.
fn code_blocks<'a>(text: &'a str, language: &str) -> Vec<&'a str> {
    let fence = format!("```{language}\n");
    let mut blocks = Vec::new();
    for rest in text.split(&fence).skip(1) {
        let (block, _) = rest.split_once("```").expect("code block should be closed");
        blocks.push(block);
    }
    blocks
}

fn file_name(block: &str) -> Option<&str> {
    let comment = block.lines().next()?.strip_prefix("# ")?;
    (!comment.contains(' ')).then_some(comment)
}

/// Returns a script that prints and runs each command, and exits at the first failure.
fn script(text: &str, setup: &str) -> String {
    let mut script = format!("{PRELUDE}{setup}\n");
    let mut lines = console_lines(text).peekable();

    while let Some(line) = lines.next() {
        let Some(command) = line.strip_prefix("$ ") else { continue };
        let wrapper = if lines.peek() == Some(&INTERRUPT) { "interrupt " } else { "" };
        script += &format!("echo; cat <<'EOF'\n{line}\nEOF\n{wrapper}{command} || exit\n");
    }
    script
}

#[test]
fn script_stops_at_first_failed_command() {
    let text = "```console\n$ echo one\nfalse\n$ ! false\n$ false | cat\n$ echo two\n```\n";

    let outcome = Outcome::run(Command::new("bash").args(["-c", &script(text, "")]));

    assert_eq!(outcome.code, Some(1));
    assert!(outcome.stdout.trim_end().ends_with("$ false | cat"), "{outcome:?}");
}
