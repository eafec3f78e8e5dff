//! Recognizes text of the manual in a pasted error message.
//!
//! A real message has names, addresses and a client's prefix in it, so no page contains all of its words. The search therefore
//! also works in the other direction, and looks for the manual's code spans and headings in the query.

/// Stands for a name or a number in a quoted message.
const PLACEHOLDER: char = '…';
/// Shorter quotes, such as `push` or `latest`, occur in unrelated messages.
const LETTERS_MIN: usize = 8;
const SENTENCE_WORDS_MIN: usize = 3;

/// Text reduced to its lowercase words, each between spaces. Clients change the punctuation, for example by escaping quotes.
pub(super) struct Words(String);

impl Words {
    pub(super) fn of(text: &str) -> Self {
        let mut words = String::from(" ");
        for word in text.split(|letter: char| !letter.is_alphanumeric()).filter(|word| !word.is_empty()) {
            words.push_str(&word.to_ascii_lowercase());
            words.push(' ');
        }
        Self(words)
    }
}

/// A code span or a heading.
pub(super) struct Quote {
    /// As it is written on the page.
    pub(super) text: String,
    /// The text between its placeholders.
    parts: Vec<Words>,
}

impl Quote {
    /// `None` if the text cannot identify a message. Many messages suggest the same commands.
    pub(super) fn new(text: &str) -> Option<Self> {
        let is_command = text.starts_with("flotillactl ") || text.starts_with("flotilla ");
        let letters = text.chars().filter(|letter| letter.is_alphanumeric()).count();
        if is_command || letters < LETTERS_MIN {
            return None;
        }
        Some(Self { text: text.to_owned(), parts: text.split(PLACEHOLDER).map(Words::of).collect() })
    }

    /// True if it is too long to be in a query by chance.
    pub(super) fn is_sentence(&self) -> bool {
        self.text.split_whitespace().count() >= SENTENCE_WORDS_MIN
    }

    /// True if the message contains all parts in their order.
    pub(super) fn is_in(&self, message: &Words) -> bool {
        let mut rest = message.0.as_str();
        for Words(part) in &self.parts {
            let Some(start) = rest.find(part.as_str()) else { return false };
            // The space after this part may also be the one before the next.
            rest = &rest[start + part.len() - 1..];
        }
        true
    }
}
