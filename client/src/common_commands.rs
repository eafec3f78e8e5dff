//! The commands that both programs have (`version`, `completions`, `man`), and the examples in their help.
//!
//! A command has its examples in `after_help`, one command line in each line. A group of commands shows the first example of each
//! member. [`flaws`] lets a test find commands without an example, and examples that do not parse.

use crate::flags;
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use clap_complete::Shell;
use std::{
    ffi::OsString,
    io::{self, IsTerminal as _, Write as _},
    path::PathBuf,
};

/// Parses the arguments of this process as [`flags::parse`] does. For the shared commands, this does their work and ends the process.
pub fn parse(program: Command) -> ArgMatches {
    let mut program = with_examples(complete(program));
    if !io::stdout().is_terminal() {
        program = program.term_width(0); // whole lines, for `grep`
    }
    let (name, matches) = (program.get_name().to_owned(), flags::parse(program.clone()));
    let done = match matches.subcommand() {
        Some(("version", _)) => io::stdout().write_all(program.render_version().as_bytes()),
        Some(("completions", asked)) => {
            // The generator panics if it cannot write.
            let mut script = Vec::new();
            asked
                .get_one::<Shell>("shell")
                .inspect(|shell| clap_complete::generate(**shell, &mut program, &name, &mut script));
            io::stdout().write_all(&script)
        }
        Some(("man", asked)) => asked.get_one::<PathBuf>("dir").map_or(Ok(()), |dir| {
            let written = std::fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(program, dir));
            written.map_err(|error| io::Error::other(format!("cannot write to {}: {error}", dir.display())))
        }),
        _ => return matches,
    };
    // A reader like `head` has all that it wants.
    let failure = done.err().filter(|error| error.kind() != io::ErrorKind::BrokenPipe);
    // If standard error fails, there is no other way to report it.
    let code = failure.map(|error| _ = writeln!(io::stderr(), "{name}: {error}")).map_or(0, |()| 1);
    std::process::exit(code)
}

/// Adds the shared commands and flags to a program.
pub fn complete(program: Command) -> Command {
    let name = program.get_name().to_owned();
    let version = Arg::new("version").long("version").short('V').action(ArgAction::Version);
    let as_registry = Arg::new("v").short('v').action(ArgAction::Version).help("Same as --version");
    let shell = Arg::new("shell").value_name("SHELL").required(true).value_parser(value_parser!(Shell));
    let dir = Arg::new("dir").value_name("DIR").required(true).value_parser(value_parser!(PathBuf));
    program.disable_version_flag(true).args([version.help("Print the version"), as_registry]).subcommands([
        Command::new("completions").about("Print a shell completion script").arg(shell.help("Your shell")).after_help(
            format!(
                "{name} completions bash > ~/.local/share/bash-completion/completions/{name}\n\
             {name} completions zsh > ~/.zfunc/_{name}\n\
             {name} completions fish > ~/.config/fish/completions/{name}.fish"
            ),
        ),
        Command::new("man")
            .about("Write a man page for each command")
            .arg(dir.help("Output directory"))
            .after_help(format!("{name} man ~/.local/share/man/man1")),
        Command::new("version").about("Print the version").after_help(format!("{name} version")),
    ])
}

/// The examples of a command of a program that was not parsed yet.
pub fn examples(command: &Command) -> Vec<String> {
    match command.get_after_help() {
        Some(own) => own.to_string().lines().map(str::to_owned).collect(),
        None => command.get_subcommands().filter_map(|member| examples(member).into_iter().next()).collect(),
    }
}

fn with_examples(command: Command) -> Command {
    let text = format!("Examples:\n  {}", examples(&command).join("\n  "));
    command.after_help(text).mut_subcommands(with_examples)
}

/// Commands of a program that have no example, and examples that do not parse or run another command.
pub fn flaws(program: Command) -> Vec<String> {
    let program = complete(program);
    let (mut flaws, mut left) = (Vec::new(), vec![(Vec::new(), &program)]);
    while let Some((path, command)) = left.pop() {
        left.extend(command.get_subcommands().map(|member| ([&path[..], &[member.get_name()]].concat(), member)));
        let examples = examples(command);
        flaws.extend(examples.is_empty().then(|| format!("{path:?} has no example")));
        for example in examples {
            let words = example.split_whitespace().take_while(|word| !matches!(*word, ">" | "|" | "#"));
            let parsed = flags::try_parse(program.clone(), words.map(OsString::from));
            match parsed.as_ref().map(|matches| path.iter().try_fold(matches, |at, name| at.subcommand_matches(name))) {
                Ok(Some(_)) => {}
                Ok(None) => flaws.push(format!("{example} is no example of {path:?}")),
                Err(error) => flaws.push(format!("{example}: {error}")),
            }
        }
    }
    flaws
}
