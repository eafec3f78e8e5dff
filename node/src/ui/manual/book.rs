//! The pages of the manual as HTML, its table of contents, and its search.

use super::quotes::{Quote, Words};
use comrak::{
    Anchorizer, Arena, Options,
    nodes::{AstNode, NodeValue},
};
use include_dir::{Dir, DirEntry};
use std::{cmp::Reverse, collections::BTreeMap};

/// The table of contents, in the format of mdBook.
const SUMMARY: &str = "SUMMARY.md";
/// The page that comes first for an error message that it quotes.
const TROUBLESHOOTING: &str = "troubleshooting.md";
const HITS_MAX: usize = 30;
/// The rest of a query is ignored.
const QUERY_BYTES_MAX: usize = 2_048;
/// Further words of a query are not searched as keywords.
const WORDS_MAX: usize = 32;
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
    quotes: Vec<Quote>,
}

/// A section that a search has found.
struct Match<'a> {
    name: &'a str,
    page: &'a RenderedPage,
    section: &'a Section,
    /// Its longest quote that the query contains.
    quote: Option<&'a Quote>,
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

    /// The sections that quote a part of the query or contain all of its words, best first.
    pub(super) fn search(&self, query: &str) -> Vec<Hit<'_>> {
        let query = query[..query.floor_char_boundary(QUERY_BYTES_MAX)].to_ascii_lowercase();
        let words: Vec<&str> = query.split_whitespace().take(WORDS_MAX).collect();
        let phrase = words.join(" ");

        let mut found = self.matches(&words, &Words::of(&query));
        found.sort_by_cached_key(|found| {
            let quote_rank = found.quote.map(|quote| (found.name == TROUBLESHOOTING, quote.text.len()));
            let heading = found.section.heading.to_ascii_lowercase();
            let words_in_heading = words.iter().filter(|word| heading.contains(*word)).count();
            Reverse((quote_rank, found.section.lowercase_text.contains(&phrase), words_in_heading))
        });

        let hits = found.into_iter().take(HITS_MAX).map(|Match { name, page, section, quote }| {
            let start = match quote {
                // In a table of messages, the text before a quote is the remedy for another message.
                Some(quote) => section.text.find(&quote.text).unwrap_or(0),
                None => section.position(&phrase, &words).saturating_sub(LEAD_BYTES),
            };
            Hit {
                page: name,
                page_title: &page.title,
                heading: &section.heading,
                anchor: &section.anchor,
                excerpt: section.excerpt(start),
            }
        });
        hits.collect()
    }

    /// Reads the query both as keywords and as a pasted message.
    fn matches(&self, keywords: &[&str], message: &Words) -> Vec<Match<'_>> {
        let has_keywords = |section: &Section| keywords.iter().all(|word| section.lowercase_text.contains(word));
        let pages = || self.pages.iter().filter(|(name, _)| *name != SUMMARY);
        let is_keyword_search = pages().any(|(_, page)| page.sections.iter().any(has_keywords));

        let mut found = Vec::new();
        for (name, page) in pages() {
            // Keywords are often settings or titles, and must not lead to every page that mentions one of them.
            let counts = |quote: &Quote| !is_keyword_search || name == TROUBLESHOOTING && quote.is_sentence();
            for section in &page.sections {
                let quoted = section.quotes.iter().filter(|quote| counts(quote) && quote.is_in(message));
                let quote = quoted.max_by_key(|quote| quote.text.len());
                if quote.is_some() || is_keyword_search && has_keywords(section) {
                    found.push(Match { name, page, section, quote });
                }
            }
        }
        found
    }
}

impl Section {
    /// The position of the phrase, or else of its first word.
    fn position(&self, phrase: &str, words: &[&str]) -> usize {
        self.lowercase_text.find(phrase).or_else(|| self.lowercase_text.find(*words.first()?)).unwrap_or(0)
    }

    fn excerpt(&self, start: usize) -> String {
        // The text starts with the heading, which the hit already shows.
        let start = self.text.floor_char_boundary(start.max(self.heading.len()));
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
            let quotes = Quote::new(&text).into_iter().collect();
            sections.push(Section { heading: text.clone(), anchor, text, lowercase_text: String::new(), quotes });
        } else if let Some(section) = sections.last_mut() {
            section.text.push(' ');
            section.text.push_str(&text);
            for node in block.descendants() {
                if let NodeValue::Code(code) = &node.data.borrow().value {
                    section.quotes.extend(Quote::new(&code.literal));
                }
            }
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
    use std::{fs, path::Path};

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

    /// Messages as clients print them, each with the section that explains it.
    const PASTED: [(&str, &str); 13] = [
        ("denied: the tag pay/fraud:1.0.0 is immutable and cannot be moved or deleted", "push-and-delete-errors"),
        (
            r#"Get "https://127.0.0.1:5610/v2/": http: server gave HTTP response to HTTPS client"#,
            "http-server-gave-http-response-to-https-client",
        ),
        (
            r#"Get "https://hub.acme.test/v2/": tls: failed to verify certificate: x509: certificate signed by unknown authority"#,
            "x509-certificate-signed-by-unknown-authority",
        ),
        (r#"Back-off pulling image "hub.acme.test/pay/api:v7": ErrImagePull"#, "imagepullbackoff"),
        ("api-6d4f9c7b5-x2k8q 0/1 ImagePullBackOff 0 4m", "imagepullbackoff"),
        ("manifest for hub.acme.test/pay/api:v7 not found: manifest unknown", "manifest-unknown"),
        ("PATCH https://hub.acme.test/v2/pay/api/blobs/uploads/7f3a: blob upload unknown", "blob-upload-unknown"),
        ("PUT https://hub.acme.test/v2/pay/api/manifests/v7: MANIFEST_BLOB_UNKNOWN", "unknown-blob"),
        ("hub.acme.test: unexpected HTTP status: 413 Request Entity Too Large", "413-request-entity-too-large"),
        ("toomanyrequests: hub.acme.test/pay/api", "429-toomanyrequests"),
        (
            "hub.acme.test: received unexpected HTTP status: 504 Gateway Time-out",
            "502-bad-gateway-503-service-unavailable-and-504-gateway-timeout",
        ),
        ("5f70bf18a086: Retrying in 14 seconds", "pushes-keep-retrying"),
        ("write /var/lib/docker/tmp/GetImageBlob42: no space left on device", "no-space-left-on-device"),
    ];

    #[test]
    fn a_pasted_error_message_finds_troubleshooting_first() {
        // Read at run time, so that a change to the manual does not rebuild the tests.
        let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs");
        let mut pages = BTreeMap::new();
        for entry in fs::read_dir(&docs).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            if name.ends_with(".md") {
                let page = render(&fs::read_to_string(docs.join(&name)).unwrap());
                pages.insert(name, page);
            }
        }
        let book = Book { contents: Vec::new(), pages };

        for (message, anchor) in PASTED {
            let first = book.search(message).first().map(|hit| (hit.page, hit.anchor));
            assert_eq!(first, Some((TROUBLESHOOTING, anchor)), "{message}");
        }

        let page = fs::read_to_string(docs.join(TROUBLESHOOTING)).unwrap();
        let first_cells = page.lines().filter_map(|line| line.strip_prefix("| ")?.split(" | ").next());
        let quoted: Vec<&str> = first_cells.filter_map(|cell| cell.split('`').nth(1)).collect();
        assert!(quoted.len() > 60);
        for quote in quoted {
            let message =
                format!("Head \"https://10.1.2.3:8443/v2/\": {} (acme/shop)", quote.replace('…', "kim/app:7"));
            let hits = book.search(&message);
            assert_eq!(hits.first().map(|hit| hit.page), Some(TROUBLESHOOTING), "{message}");
            assert!(hits[0].excerpt.contains(quote) || hits[0].heading.contains(quote), "{message}");
        }

        // Troubleshooting also has a section with this title.
        assert_ne!(book.search("second store")[0].page, TROUBLESHOOTING);
    }
}
