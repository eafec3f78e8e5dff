//! Writes `docs/flotillactl.md`: `manual.md`, and then all commands.

use super::Arguments;
use clap::{Arg, Command, CommandFactory as _};
use flotilla_client::common_commands;
use std::path::Path;

fn manual() -> String {
    let program = common_commands::complete(Arguments::command());
    let options = table(program.get_arguments().filter(|argument| argument.is_global_set()));
    let mut text = include_str!("manual.md").replace("{options}\n", &options);
    program.get_subcommands().for_each(|command| text += &section("", command));
    text
}

fn section(group: &str, command: &Command) -> String {
    let name = format!("{group}{}", command.get_name());
    let members: String = command.get_subcommands().map(|member| section(&format!("{name} "), member)).collect();
    if command.is_subcommand_required_set() {
        return members;
    }
    let about = command.get_long_about().or(command.get_about()).unwrap().to_string();
    let (summary, rest) = about.split_once("\n\n").unwrap_or((&about, ""));
    let examples = common_commands::examples(command).join("\n");
    let text = format!("\n### {name}\n\n{}\n\n```sh\n{examples}\n```\n", format!("{summary}. {rest}").trim_end());
    match command.get_arguments().next() {
        Some(_) => format!("{text}\n{}{members}", table(command.get_arguments())),
        None => text,
    }
}

fn table<'a>(arguments: impl Iterator<Item = &'a Arg>) -> String {
    let row = |argument: &Arg| {
        let value = argument.get_value_names().map(|names| names[0].to_string()).unwrap_or_default();
        let name = match argument.get_long() {
            Some(long) if argument.get_action().takes_values() => format!("--{long} {value}"),
            Some(long) => format!("--{long}"),
            None => value,
        };
        let choices: Vec<_> = argument.get_possible_values().iter().map(|value| value.get_name().to_owned()).collect();
        let mut help = argument.get_help().unwrap().to_string();
        if argument.get_action().takes_values() {
            help.extend((!choices.is_empty()).then(|| format!(" [{}]", choices.join(", "))));
            help.extend(argument.get_default_values().iter().map(|value| format!(" [default: {}]", value.display())));
        }
        format!("| `{}` | {} |\n", name.replace('|', r"\|"), help.replace('*', r"\*"))
    };
    format!("| Argument | Description |\n|---|---|\n{}", arguments.map(row).collect::<String>())
}

#[test]
fn the_manual_is_fresh() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/flotillactl.md");
    if std::env::var_os("FLOTILLA_WRITE_DOCS").is_some() {
        std::fs::write(&path, manual()).unwrap();
    }
    assert!(std::fs::read_to_string(&path).unwrap_or_default() == manual(), "run with FLOTILLA_WRITE_DOCS=1");
}

#[test]
fn each_command_has_examples_that_parse() {
    assert_eq!(common_commands::flaws(Arguments::command().version("1")), [""; 0]);
}
