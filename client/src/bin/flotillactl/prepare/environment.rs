//! The file of `--environment`. People write it as a shell script, but systemd reads it by the rules of `EnvironmentFile=` in
//! systemd.exec(5). A line is refused if systemd would not read what its author has probably meant. The others are written in a form
//! that systemd and a shell read alike.
//!
//! No message quotes a line, because the values are secrets.

use flotilla_client::words::shell_word;

/// The characters that a backslash protects within double quotes.
const ESCAPED_IN_QUOTES: [char; 4] = ['"', '\\', '`', '$'];

const COMMENT: &str = "systemd would take the comment for a part of the value: move it to a line of its own";
const EXPANSION: &str = "systemd expands no $, ` or ~: write the value itself, in single quotes";
const INNER_QUOTE: &str = "systemd would keep the quotes within the value: put only the whole value in quotes";
const OPEN_QUOTE: &str = "its quote is not closed";
const BACKSLASH: &str = "systemd would drop the backslash: write the value in one piece, in single quotes";
const NO_VARIABLE: &str = "systemd would ignore it: write NAME=VALUE";

/// Returns the file for the nodes, or an error that names each faulty line.
pub(super) fn for_systemd(text: &str) -> anyhow::Result<String> {
    let mut written = String::new();
    let mut problems = Vec::new();

    let mut rest = text;
    let mut number = 1;
    while !rest.is_empty() {
        let (entry, after) = rest.split_at(entry_length(rest));
        match rewrite(entry.trim()) {
            Ok(line) => written += &format!("{line}\n"),
            Err(problem) => problems.push(format!("line {number}: {problem}")),
        }
        number += entry.matches('\n').count();
        rest = after;
    }

    anyhow::ensure!(problems.is_empty(), "{}", problems.join("; "));
    Ok(written)
}

fn is_comment(line: &str) -> bool {
    line.trim_start().starts_with(['#', ';'])
}

/// The length of the first line with its line break, or of several lines if a quoted value spans them.
fn entry_length(text: &str) -> usize {
    let line_end = |from: usize| text[from..].find('\n').map_or(text.len(), |at| from + at + 1);
    let line = &text[..line_end(0)];
    let Some((_, value)) = line.split_once('=').filter(|_| !is_comment(line)) else { return line.len() };

    let value_start = line.len() - value.trim_start().len();
    match read_quoted(&text[value_start..]).filter(|_| !value.trim().is_empty()) {
        Some(quoted) => line_end(text.len() - quoted.after.len()),
        None => line.len(),
    }
}

fn rewrite(entry: &str) -> Result<String, &'static str> {
    if entry.is_empty() || is_comment(entry) {
        // Before version 254, systemd continues a comment after a backslash. A shell knows no comments with a semicolon.
        let comment = entry.trim_end_matches(|last: char| last == '\\' || last.is_whitespace());
        return Ok(if comment.starts_with(';') { format!("#{comment}") } else { comment.to_owned() });
    }

    let (name, value) = entry.split_once('=').ok_or(NO_VARIABLE)?;
    let (["export", name] | [name]) = name.split_whitespace().collect::<Vec<_>>()[..] else { return Err(NO_VARIABLE) };
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    if !name.chars().all(is_allowed) || name.starts_with(|first: char| first.is_ascii_digit()) {
        return Err(NO_VARIABLE);
    }
    Ok(format!("{name}={}", quote(&read_value(value)?)))
}

/// Reads the text after the equals sign.
fn read_value(text: &str) -> Result<String, &'static str> {
    if text.trim_start().starts_with(['"', '\'']) {
        let Quoted { value, has_expansion, after } = read_quoted(text.trim_start()).ok_or(OPEN_QUOTE)?;
        return match after.trim_start() {
            _ if has_expansion => Err(EXPANSION),
            "" => Ok(value),
            comment if comment.starts_with('#') => Err(COMMENT),
            _ => Err(INNER_QUOTE),
        };
    }

    if text.contains(" #") || text.contains("\t#") {
        Err(COMMENT)
    } else if text.contains(['$', '`']) || text.starts_with("~/") {
        Err(EXPANSION)
    } else if text.contains(['"', '\'']) {
        Err(INNER_QUOTE)
    } else if text.contains('\\') {
        Err(BACKSLASH)
    } else {
        Ok(text.trim().to_owned())
    }
}

struct Quoted<'a> {
    value: String,
    /// True if a shell would replace a part of the value.
    has_expansion: bool,
    /// The text after the closing quote.
    after: &'a str,
}

/// `None` unless the text begins with a quote that is also closed.
fn read_quoted(text: &str) -> Option<Quoted<'_>> {
    if let Some(inside) = text.strip_prefix('\'') {
        let (value, after) = inside.split_once('\'')?;
        return Some(Quoted { value: value.to_owned(), has_expansion: false, after });
    }

    let mut value = String::new();
    let mut has_expansion = false;
    let mut letters = text.strip_prefix('"')?.chars();
    loop {
        match letters.next()? {
            '"' => return Some(Quoted { value, has_expansion, after: letters.as_str() }),
            '\\' => match letters.next()? {
                '\n' => {}
                escaped if ESCAPED_IN_QUOTES.contains(&escaped) => value.push(escaped),
                other => value.extend(['\\', other]),
            },
            letter => {
                has_expansion |= matches!(letter, '$' | '`');
                value.push(letter);
            }
        }
    }
}

/// Uses double quotes, because systemd does not understand how a shell escapes a single quote.
fn quote(value: &str) -> String {
    if shell_word(value) == value {
        return value.to_owned();
    }
    let escape = |letter: char| ESCAPED_IN_QUOTES.contains(&letter).then_some('\\').into_iter().chain([letter]);
    format!("\"{}\"", value.chars().flat_map(escape).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_and_systemd_get_the_same_values() {
        for (given, expected) in [
            ("export\tID = a/b+c= ", "ID=a/b+c="),
            ("A=key=1;name=two words", r#"A="key=1;name=two words""#),
            ("A=not#comment", r#"A="not#comment""#),
            (r#"A='$x "y" \ # z'"#, r#"A="\$x \"y\" \\ # z""#),
            (r#"A="it's \$5 \n""#, r#"A="it's \$5 \\n""#),
            ("A='one\n# two'\nB=\nC='x'", "A=\"one\n# two\"\nB=\"\"\nC=x"),
            ("# it's A='\\\n\n; old", "# it's A='\n\n#; old"),
        ] {
            assert_eq!(for_systemd(given).unwrap(), format!("{expected}\n"));
        }
    }

    #[test]
    fn each_line_that_systemd_would_misread_is_named() {
        let lines = [
            ("A=secret  # first bucket", COMMENT),
            ("A=\"secret\" # first bucket", COMMENT),
            ("A= # secret", COMMENT),
            ("A=$secret", EXPANSION),
            ("A=~/secret", EXPANSION),
            ("A=\"`secret`\"", EXPANSION),
            ("A=sec\"ret\"", INNER_QUOTE),
            (r"A=C:\secret", BACKSLASH),
            ("A: secret", NO_VARIABLE),
            ("set A=secret", NO_VARIABLE),
            ("A-B=secret", NO_VARIABLE),
            ("A='secret", OPEN_QUOTE),
        ];
        let text = format!("OK=\"two\nlines\"\n{}", lines.map(|(line, _)| line).join("\n"));
        let expected: Vec<String> = (3..).zip(lines).map(|(number, (_, it))| format!("line {number}: {it}")).collect();
        assert_eq!(for_systemd(&text).unwrap_err().to_string(), expected.join("; "));
    }
}
