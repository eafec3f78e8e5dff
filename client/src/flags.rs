//! Command lines as programs written in Go accept them, so that scripts for registry:2 keep working.

use clap::{ArgAction, ArgMatches, Command, builder::BoolishValueParser};
use std::ffi::OsString;

/// Parses the arguments of this process. Flags can have a value (`--dry-run=false`, `-m=1`), and long names one dash or two.
/// After wrong arguments, or to print the help, this ends the process.
pub fn parse(command: Command) -> ArgMatches {
    match try_parse(command, std::env::args_os()) {
        Ok(matches) => matches,
        Err(error) => error.exit(),
    }
}

/// The version after `prefix`, with its commit, as one word: `0.2.0+1a2b3c4`. `built` is the commit that git has named during the build, or empty. Each program
/// asks git itself: otherwise each commit would compile this library again, and all that use it.
pub fn version(prefix: &str, built: &str) -> &'static str {
    // `git archive` fills this in: see `.gitattributes`.
    let archived = Some("$Format:%H$").filter(|commit| !commit.starts_with('$')).and_then(|commit| commit.get(..7));
    let known = [option_env!("FLOTILLA_COMMIT"), archived, Some(built)];
    let commit = known.into_iter().flatten().find(|commit| !commit.is_empty()).unwrap_or("unknown");
    format!("{prefix}{}+{commit}", env!("CARGO_PKG_VERSION")).leak()
}

/// Like [`parse`], for any arguments.
///
/// # Errors
/// If they are wrong, or ask for the help.
pub fn try_parse(command: Command, arguments: impl Iterator<Item = OsString>) -> Result<ArgMatches, clap::Error> {
    let mut names = vec!["help".to_owned()];
    add_names(&command, &mut names);
    let mut is_over = false;
    let arguments: Vec<OsString> = arguments
        .map(|argument| {
            is_over |= argument == "--";
            let text = argument.to_str().filter(|text| !is_over && !text.starts_with("--"));
            let name = text.and_then(|text| text.strip_prefix('-')?.split('=').next());
            match name.is_some_and(|name| names.iter().any(|known| known == name)) {
                true => [OsString::from("-"), argument].into_iter().collect(),
                false => argument,
            }
        })
        .collect();
    let command = command.args_override_self(true);
    with_values(command.clone()).try_get_matches_from(&arguments).map_err(|error| {
        // Help and usage read better without `[=<BOOL>]` after each flag.
        command.try_get_matches_from(&arguments).err().filter(|plain| plain.kind() == error.kind()).unwrap_or(error)
    })
}

/// Adds the long names of all flags and options, also those of subcommands.
fn add_names(command: &Command, names: &mut Vec<String>) {
    names.extend(command.get_arguments().filter_map(|argument| argument.get_long()).map(str::to_owned));
    command.get_subcommands().for_each(|command| add_names(command, names));
}

/// Lets every flag have a value.
fn with_values(command: Command) -> Command {
    let command = command.mut_args(|argument| {
        if !matches!(argument.get_action(), ArgAction::SetTrue) {
            return argument;
        }
        argument
            .action(ArgAction::Set)
            .num_args(0..=1)
            .require_equals(true)
            .default_value("false")
            .default_missing_value("true")
            .value_name("BOOL")
            .value_parser(BoolishValueParser::new())
            .hide_default_value(true)
            .hide_possible_values(true)
    });
    command.mut_subcommands(with_values)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Arg, value_parser};

    /// Values of `-d`, `-m` and of the file, or the error.
    fn parsed(line: &str) -> Result<(bool, bool, Option<String>), String> {
        let flag = |name: &'static str, short| Arg::new(name).long(name).short(short).action(ArgAction::SetTrue);
        let collect = Command::new("garbage-collect")
            .arg(flag("dry-run", 'd'))
            .arg(flag("delete-untagged", 'm'))
            .arg(Arg::new("file").value_parser(value_parser!(String)));
        let command = Command::new("registry").version("1").subcommand(collect);
        let arguments = ["registry", "garbage-collect"].into_iter().chain(line.split_whitespace()).map(OsString::from);
        let matches = try_parse(command, arguments).map_err(|error| error.to_string())?;
        let (_, matches) = matches.subcommand().unwrap();
        Ok((matches.get_flag("dry-run"), matches.get_flag("delete-untagged"), matches.get_one("file").cloned()))
    }

    #[test]
    fn flags_are_those_of_go() {
        for (line, dry_run, untagged) in [
            ("c.yml", false, false),
            ("-d -m c.yml", true, true),
            ("-dm c.yml", true, true),
            ("--dry-run --delete-untagged c.yml", true, true),
            ("c.yml --dry-run -m", true, true),
            ("--delete-untagged=true c.yml", false, true),
            ("--delete-untagged=false --dry-run=0 c.yml", false, false),
            ("-m=1 -d=F c.yml", false, true),
            ("-delete-untagged -dry-run=T c.yml", true, true),
            ("c.yml -delete-untagged=True", false, true),
            ("--dry-run --dry-run=false c.yml", false, false),
        ] {
            assert_eq!(parsed(line), Ok((dry_run, untagged, Some("c.yml".to_owned()))), "{line}");
        }
        assert_eq!(parsed("-- -dry-run"), Ok((false, false, Some("-dry-run".to_owned()))));
        for line in ["--dry-run=perhaps c.yml", "--dry c.yml", "-x c.yml", "-dry c.yml"] {
            assert!(parsed(line).is_err(), "{line}");
        }
        assert!(parsed("-help").unwrap_err().contains("--delete-untagged"));
    }
}
