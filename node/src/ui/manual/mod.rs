//! The manual at `/ui/docs/`. It is part of the binary and reads no metadata, so it works offline and without a quorum.
//! Every file in `docs` is public.
//!
//! Pages keep the names of their Markdown files. So their relative links work unchanged, and a message that says `docs/gc.md`
//! means `/ui/docs/gc.md`. `book` renders and searches the pages, `quotes` recognizes pasted error messages, and `links`
//! leads to the pages from the rest of the web UI.

mod book;
mod links;
mod quotes;

pub(super) use links::{help_link, with_links};

use super::Frame;
use book::{Book, Chapter, Hit};
use include_dir::Dir;
use maud::{Markup, PreEscaped, html};
use std::sync::OnceLock;

/// Path of the first page after `/ui/`.
pub(crate) const PATH: &str = "docs/";
const FIRST_PAGE: &str = "README.md";

static FILES: OnceLock<&'static Dir<'static>> = OnceLock::new();
/// Rendered for the first reader, so that a node without one spends nothing on it.
static BOOK: OnceLock<Book> = OnceLock::new();

/// Sets the directory `docs`.
pub(crate) fn provide(files: &'static Dir<'static>) {
    FILES.get_or_init(|| files);
}

/// Something that the manual serves.
pub(crate) enum Entry {
    Page(Page),
    /// A picture or another attachment, with its media type.
    File(&'static str, &'static [u8]),
}

/// A Markdown file of the manual.
pub(crate) struct Page {
    files: &'static Dir<'static>,
    name: String,
}

/// Looks up a path after `/ui/`. Other paths below `docs/` belong to the repositories of a namespace with that name.
pub(crate) fn find(path: &str) -> Option<Entry> {
    let files = *FILES.get()?;
    let name = path.strip_prefix(PATH)?;
    let name = if name.is_empty() { FIRST_PAGE } else { name };
    let file = files.get_file(name)?;

    let media_type = match name.rsplit_once('.')?.1 {
        "md" => return Some(Entry::Page(Page { files, name: name.to_owned() })),
        "png" => "image/png",
        "svg" => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    Some(Entry::File(media_type, file.contents()))
}

impl Page {
    /// The page, or with a `query` the search results. The first call blocks while it renders the manual.
    pub(crate) fn write(&self, frame: &Frame, query: &str) -> Markup {
        let book = BOOK.get_or_init(|| Book::read(self.files));
        let is_search = !query.trim().is_empty();
        let (title, article) = match book.page(&self.name) {
            Some(page) if !is_search => (page.title.as_str(), html! { (PreEscaped(&page.html)) }),
            _ => ("Search results", results(frame, &book.search(query))),
        };

        let body = html! {
            (header(frame, query))
            div.manual {
                main id="content" { article { (article) } }
                nav id="contents" aria-label="Contents" { @for chapter in &book.contents { (self.chapter(frame, chapter)) } }
            }
        };
        frame.document(title, &body)
    }

    fn chapter(&self, frame: &Frame, chapter: &Chapter) -> Markup {
        html! {
            @if !chapter.title.is_empty() { h2 { (chapter.title) } }
            ul { @for item in &chapter.items {
                li.nested[item.is_nested] {
                    a href=(link(frame, &item.page)) aria-current=[(item.page == self.name).then_some("page")] { (item.title) }
                }
            } }
        }
    }
}

fn link(frame: &Frame, page: &str) -> String {
    format!("{}/ui/{PATH}{page}", frame.prefix)
}

/// It shows no user, because checking a login may need a quorum.
fn header(frame: &Frame, query: &str) -> Markup {
    html! {
        header {
            a.btn.main.skip href="#content" { "Skip to content" }
            div {
                (frame.brand())
                nav.tabs aria-label="Main" {
                    a href=(frame.path("")) { "Registry" }
                    a href=(link(frame, "")) aria-current="page" { "Manual" }
                    a.narrow href="#contents" { "Contents" }
                }
                form.find role="search" action=(link(frame, "")) data-results="main" {
                    svg.i aria-hidden="true" { use href="#search" {} }
                    input type="search" name="q" value=(query) aria-label="Search the manual" placeholder="Search the manual"
                        aria-keyshortcuts="/" autocomplete="off";
                }
            }
        }
    }
}

fn results(frame: &Frame, hits: &[Hit<'_>]) -> Markup {
    html! {
        h1 { "Search results" }
        @for hit in hits {
            h2 { a href={ (link(frame, hit.page)) "#" (hit.anchor) } { (hit.heading) } }
            p { small { (hit.page_title) } (hit.excerpt) }
        }
        @if hits.is_empty() { p { "No section of the manual contains all of these words." } }
    }
}
