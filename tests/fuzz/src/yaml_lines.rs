//! The line of a mistake in a YAML file. The input has the place of the mistake, its problem, and then the file.

use crate::{
    admin::access::ValidationError,
    node_yaml_lines::{line_of, path_of},
    text::decode,
};

/// Searches the file for the place.
pub fn check(data: &[u8]) {
    let text = decode(data);
    let [place, problem, file] = Vec::from_iter(text.splitn(3, '\n'))[..] else { return };
    let mistake = ValidationError { place: place.to_owned(), problem: problem.to_owned() };

    // YAML also breaks lines at the last three. An error at the end is reported on the line after the last one.
    let lines = file.split(['\n', '\u{85}', '\u{2028}', '\u{2029}']).count();
    let line = line_of(file, &path_of(&mistake));
    assert!((1..=lines + 1).contains(&line), "line {line} of {lines}");
}
