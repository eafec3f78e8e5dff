//! The pages of the manual as HTML, its table of contents, and its search.

use comrak::{
    Anchorizer, Arena, Options,
    nodes::{AstNode, NodeValue},
};
use include_dir::{Dir, DirEntry};
use std::{cmp::Reverse, collections::BTreeMap};

/// The table of contents, in the format of mdBook.
const SUMMARY: &str = "SUMMARY.md";
const HITS_MAX: usize = 30;
/// Further words of a query are ignored.
const WORDS_MAX: usize = 12;
const EXCERPT_BYTES: usize = 240;
/// Part of an excerpt that comes before the match.
const LEAD_BYTES: usize = 60;

pub(super) struct Book {
    pub(super) contents: Vec<Chapter>,
    /// By their paths in `docs`.
    pages: BTreeMap<String, RenderedPage>,
}

#[derive(Default)]
pub(super) struct Chapter {
    /// Empty for the pages before the first heading.
    pub(super) title: String,
    pub(super) items: Vec<ChapterItem>,
}

pub(super) struct ChapterItem {
    pub(super) title: String,
    pub(super) page: String,
    pub(super) is_nested: bool,
}

pub(super) struct RenderedPage {
    pub(super) title: String,
    pub(super) html: String,
    sections: Vec<Section>,
}

/// A heading, with the plain text up to the next one.
struct Section {
    heading: String,
    anchor: String,
    text: String,
    /// Only ASCII letters are folded, so that a position in it is also one in `text`.
    lowercase_text: String,
}

pub(super) struct Hit<'a> {
    pub(super) page: &'a str,
    pub(super) page_title: &'a str,
    pub(super) heading: &'a str,
    pub(super) anchor: &'a str,
    pub(super) excerpt: String,
}

impl Book {
    pub(super) fn read(files: &Dir<'_>) -> Self {
        let mut pages = BTreeMap::new();
        let mut entries: Vec<&DirEntry<'_>> = files.entries().iter().collect();
        while let Some(entry) = entries.pop() {
            entries.extend(entry.children());
            let is_markdown = entry.path().extension().is_some_and(|extension| extension == "md");
            if let Some(text) = entry.as_file().filter(|_| is_markdown).and_then(|file| file.contents_utf8()) {
                pages.insert(entry.path().display().to_string(), render(text));
            }
        }

        let summary = files.get_file(SUMMARY).and_then(|file| file.contents_utf8());
        Self { contents: contents(summary.unwrap_or_default()), pages }
    }

    pub(super) fn page(&self, name: &str) -> Option<&RenderedPage> {
        self.pages.get(name)
    }

    /// The sections that contain all words of the query, best first.
    pub(super) fn search(&self, query: &str) -> Vec<Hit<'_>> {
        let query = query.to_ascii_lowercase();
        let words: Vec<&str> = query.split_whitespace().take(WORDS_MAX).collect();
        let phrase = words.join(" ");

        let mut found = Vec::new();
        for (name, page) in self.pages.iter().filter(|(name, _)| *name != SUMMARY) {
            for section in &page.sections {
                if words.iter().all(|word| section.lowercase_text.contains(word)) {
                    found.push((name, page, section));
                }
            }
        }

        found.sort_by_cached_key(|(_, _, section)| {
            let heading = section.heading.to_ascii_lowercase();
            let words_in_heading = words.iter().filter(|word| heading.contains(*word)).count();
            Reverse((section.lowercase_text.contains(&phrase), words_in_heading))
        });
        let hits = found.into_iter().take(HITS_MAX).map(|(name, page, section)| Hit {
            page: name,
            page_title: &page.title,
            heading: &section.heading,
            anchor: &section.anchor,
            excerpt: section.excerpt(&phrase, words.first().copied().unwrap_or_default()),
        });
        hits.collect()
    }
}

impl Section {
    /// The text around the phrase, or else around its first word.
    fn excerpt(&self, phrase: &str, first_word: &str) -> String {
        let position = self.lowercase_text.find(phrase).or_else(|| self.lowercase_text.find(first_word)).unwrap_or(0);

        // The text starts with the heading, which the hit already shows.
        let start = self.text.floor_char_boundary(position.saturating_sub(LEAD_BYTES).max(self.heading.len()));
        let end = self.text.floor_char_boundary(start + EXCERPT_BYTES);
        let before = if start > self.heading.len() { "…" } else { "" };
        let after = if end < self.text.len() { "…" } else { "" };
        format!("{before}{}{after}", self.text[start..end].trim())
    }
}

fn render(markdown: &str) -> RenderedPage {
    let mut options = Options::default();
    options.extension.table = true;
    options.extension.header_id_prefix = Some(String::new());
    // The pages are our own, and use HTML to keep the anchors of renamed headings.
    options.render.r#unsafe = true;
    let arena = Arena::new();
    let root = comrak::parse_document(&arena, markdown, &options);

    let mut html = String::new();
    comrak::format_html(root, &options, &mut html).expect("writing to a string cannot fail");
    // Wide tables and code scroll sideways, which keyboard users can only do in an element that takes the focus.
    let html = html
        .replace("<table>", "<div class=\"scroll\" tabindex=\"0\"><table>")
        .replace("</table>", "</table></div>")
        .replace("<pre>", "<pre tabindex=\"0\">");

    let sections = sections(root);
    let title = sections.first().map(|section| section.heading.clone()).unwrap_or_default();
    RenderedPage { title, html, sections }
}

fn sections<'a>(root: &'a AstNode<'a>) -> Vec<Section> {
    let mut anchorizer = Anchorizer::new();
    let mut sections = Vec::new();
    for block in root.children() {
        let text = plain_text(block);
        if matches!(block.data.borrow().value, NodeValue::Heading(_)) {
            let anchor = anchorizer.anchorize(&text);
            sections.push(Section { heading: text.clone(), anchor, text, lowercase_text: String::new() });
        } else if let Some(section) = sections.last_mut() {
            section.text.push(' ');
            section.text.push_str(&text);
        }
    }

    for section in &mut sections {
        section.lowercase_text = section.text.to_ascii_lowercase();
    }
    sections
}

fn plain_text<'a>(block: &'a AstNode<'a>) -> String {
    let mut text = String::new();
    for node in block.descendants() {
        match &node.data.borrow().value {
            NodeValue::Text(literal) => text.push_str(literal),
            NodeValue::Code(code) => text.push_str(&code.literal),
            NodeValue::CodeBlock(code) => text.push_str(&code.literal),
            NodeValue::SoftBreak | NodeValue::Item(_) | NodeValue::TableCell => text.push(' '),
            _ => {}
        }
    }
    text
}

/// Reads the headings and links of [`SUMMARY`], except its own title in the first line.
fn contents(summary: &str) -> Vec<Chapter> {
    let mut chapters = vec![Chapter::default()];
    for line in summary.lines().skip(1) {
        let link = line.split_once('[').and_then(|(_, rest)| rest.strip_suffix(')')?.split_once("]("));
        if let Some(title) = line.strip_prefix("# ") {
            chapters.push(Chapter { title: title.to_owned(), items: Vec::new() });
        } else if let Some(((title, page), chapter)) = link.zip(chapters.last_mut()) {
            let is_nested = line.starts_with(' ');
            chapter.items.push(ChapterItem { title: title.to_owned(), page: page.to_owned(), is_nested });
        }
    }
    chapters
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_finds_sections_with_all_words_and_prefers_headings() {
        let markdown =
            "# Über\n\nA pod in ImagePullBackOff – café.\n\n## `ImagePullBackOff` on a pod\n\nCheck the secret.\n";
        let book = Book { contents: Vec::new(), pages: [("a.md".to_owned(), render(markdown))].into() };

        let hits = book.search("POD imagepullbackoff");
        assert_eq!(Vec::from_iter(hits.iter().map(|hit| hit.anchor)), ["imagepullbackoff-on-a-pod", "über"]);
        assert_eq!(hits[0].excerpt, "Check the secret.");
        assert!(book.pages["a.md"].html.contains("id=\"imagepullbackoff-on-a-pod\""));
        assert!(book.search("pod quorum").is_empty());
    }
}
