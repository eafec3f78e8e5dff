//! `.ci/run` reuses earlier builds, and never tests a stale one. Here it builds a tiny project in place of this one.

use flotilla_tests::{process::output, wait::PATIENCE};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, UNIX_EPOCH},
};
use tempfile::TempDir;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// A machine whose cache outlasts its checkouts.
struct Machine {
    dir: TempDir,
}

#[derive(Debug, PartialEq)]
enum Run {
    Compiled(String),
    Reused(String),
    Failed,
}

impl Machine {
    fn new() -> Self {
        Self { dir: TempDir::new().unwrap() }
    }

    /// A new checkout of a program that prints `word`.
    fn checkout(&self, name: &str, word: &str) -> PathBuf {
        let checkout = self.dir.path().join(name);
        for script in [".ci/run", "tests/lib/mirror.sh"] {
            write(&checkout.join(script), &fs::read_to_string(Path::new(ROOT).join(script)).unwrap());
        }
        write(&checkout.join("tests/run.sh"), "cd \"$(dirname \"$0\")/..\" && cargo run --offline --color never");
        write(&checkout.join("Cargo.toml"), "[package]\nname = \"flotilla-tiny\"\nedition = \"2024\"\n");
        write(&checkout.join("src/main.rs"), "mod word;\nfn main() { print!(\"{}\", word::WORD); }\n");
        set_word(&checkout, word);

        let commit =
            "git init -q && git add . && git -c user.name=tests -c user.email=tests@localhost commit -qm first";
        assert!(Command::new("sh").args(["-c", commit]).current_dir(&checkout).status().unwrap().success());
        checkout
    }

    async fn run_ci(&self, checkout: &Path) -> Run {
        let mut command = Command::new("bash");
        command.arg(checkout.join(".ci/run")).env("FLOTILLA_CACHE", self.dir.path().join("cache"));
        command.env_remove("FLOTILLA_CI_IS_LOCKED");
        let ended = output(&mut command, PATIENCE).await.unwrap();

        let word = String::from_utf8(ended.stdout).unwrap();
        let log = String::from_utf8(ended.stderr).unwrap();
        println!("{log}");
        match ended.status.success() {
            true if log.contains("Compiling flotilla-tiny") => Run::Compiled(word),
            true => Run::Reused(word),
            false => Run::Failed,
        }
    }
}

fn write(file: &Path, text: &str) {
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(file, text).unwrap();
}

/// Changes the program, and gives the file a time stamp from long before any build.
fn set_word(checkout: &Path, word: &str) {
    let file = checkout.join("src/word.rs");
    write(&file, &format!("pub const WORD: &str = {word:?};\n"));
    fs::File::open(file).unwrap().set_modified(UNIX_EPOCH + Duration::from_secs(1)).unwrap();
}

#[tokio::test]
async fn a_build_is_reused_exactly_if_its_sources_have_the_same_content() {
    let machine = Machine::new();
    let first = machine.checkout("first", "one");
    assert_eq!(machine.run_ci(&first).await, Run::Compiled("one".into()));

    let second = machine.checkout("second", "one");
    assert_eq!(machine.run_ci(&second).await, Run::Reused("one".into()));

    // The file keeps its size and its time stamp.
    set_word(&second, "two");
    assert_eq!(machine.run_ci(&second).await, Run::Compiled("two".into()));
    assert_eq!(machine.run_ci(&first).await, Run::Compiled("one".into()));

    fs::remove_file(first.join("src/word.rs")).unwrap();
    assert_eq!(machine.run_ci(&first).await, Run::Failed);
}

#[tokio::test]
async fn a_change_is_compiled_after_the_clock_was_set_back() {
    let machine = Machine::new();
    let checkout = machine.checkout("checkout", "one");
    assert_eq!(machine.run_ci(&checkout).await, Run::Compiled("one".into()));

    let mut move_build_to_tomorrow = Command::new("find");
    move_build_to_tomorrow.arg(machine.dir.path().join("cache")).args(["-exec", "touch", "-d", "tomorrow", "{}", "+"]);
    assert!(move_build_to_tomorrow.status().unwrap().success());

    set_word(&checkout, "two");
    assert_eq!(machine.run_ci(&checkout).await, Run::Compiled("two".into()));
}

#[tokio::test]
async fn a_symbolic_link_stays_a_link_and_is_followed_to_its_current_target() {
    let machine = Machine::new();
    let checkout = machine.checkout("checkout", "one");
    assert_eq!(machine.run_ci(&checkout).await, Run::Compiled("one".into()));

    fs::rename(checkout.join("src/word.rs"), checkout.join("src/moved.rs")).unwrap();
    std::os::unix::fs::symlink("moved.rs", checkout.join("src/word.rs")).unwrap();
    assert_eq!(machine.run_ci(&checkout).await, Run::Compiled("one".into()));
    let copy = machine.dir.path().join("cache/ci/source/src/word.rs");
    assert_eq!(fs::read_link(copy).unwrap(), Path::new("moved.rs"));
    assert_eq!(machine.run_ci(&checkout).await, Run::Reused("one".into()));

    set_word(&checkout, "two");
    assert_eq!(machine.run_ci(&checkout).await, Run::Compiled("two".into()));
}
