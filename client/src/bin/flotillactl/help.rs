//! The list of commands in `flotillactl --help`, grouped by who uses them.
//!
//! clap has only one heading for commands, so the list is written into the template of the help. Completions and man pages do not
//! use the template.

use clap::Command;
use flotilla_client::common_commands;

struct Group {
    /// Begins with "Commands": the test of released interfaces finds the lists by that.
    heading: &'static str,
    /// Names, separated by spaces.
    commands: &'static str,
}

const GROUPS: [Group; 6] = [
    Group {
        heading: "Commands for developers",
        commands: "login logout doctor repository tags inspect why trust tag history rollback delete trash undelete \
                   copy export import inventory",
    },
    Group {
        heading: "Commands for namespace owners",
        commands: "namespace access robot webhook usage retention pullers",
    },
    Group {
        heading: "Commands for operators (available with a login)",
        commands: "status storage config policy user account events audit replication proxy running scan broken migrate",
    },
    Group {
        heading: "Commands for operators (require a node's socket or cluster port)",
        commands: "top workers node cluster gc verify backup store certificate adopt",
    },
    Group { heading: "Commands for operators (no running node required)", commands: "pki credential-provider" },
    Group { heading: "Commands for help and shell setup", commands: "completions man version help" },
];

/// Replaces the program's single list of commands with the groups.
pub(crate) fn grouped(program: Command) -> Command {
    let commands = summaries(&program);
    let lists: String = GROUPS.iter().map(|group| list(group, &commands)).collect();

    program.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{lists}Options:\n{{options}}{{after-help}}"
    ))
}

/// All commands, also those that are added during parsing.
fn summaries(program: &Command) -> Vec<Summary> {
    let shared = common_commands::complete(Command::new("flotillactl"))
        .subcommand(Command::new("help").about("Print this message or the help for a command"));

    let summary = |command: &Command| Summary {
        name: command.get_name().to_owned(),
        about: command.get_about().map(ToString::to_string).unwrap_or_default(),
    };
    program.get_subcommands().chain(shared.get_subcommands()).map(summary).collect()
}

struct Summary {
    name: String,
    about: String,
}

fn list(group: &Group, commands: &[Summary]) -> String {
    let names = group.commands.split_whitespace();
    let width = names.clone().map(str::len).max().unwrap_or_default();

    let rows: String = names
        .filter_map(|name| commands.iter().find(|command| command.name == name))
        .map(|Summary { name, about }| format!("  {name:width$}  {about}\n"))
        .collect();
    format!("{}:\n{rows}\n", group.heading)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Arguments;
    use clap::CommandFactory as _;

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let mut program = common_commands::complete(grouped(Arguments::command().version("1"))).term_width(0);
        let help = program.render_help().to_string();

        let lists = help.split("\n\n").filter(|section| section.starts_with("Commands"));
        let rows = lists.flat_map(|list| list.lines().skip(1));
        let mut shown: Vec<_> = rows.filter_map(|row| row.split_whitespace().next()).collect();
        let declared: Vec<_> = GROUPS.iter().flat_map(|group| group.commands.split_whitespace()).collect();
        assert_eq!(shown, declared);

        let mut commands: Vec<_> = program.get_subcommands().map(Command::get_name).collect();
        commands.sort_unstable();
        shown.sort_unstable();
        assert_eq!(shown, commands);
    }
}
