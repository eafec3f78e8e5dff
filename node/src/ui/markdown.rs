//! Markdown of users as HTML. The library escapes all HTML in it. No image is loaded, and links lead only to other sites.

use crate::trust::report::is_link;
use comrak::{Arena, Options, nodes::NodeValue};
use maud::{Markup, PreEscaped, html};

/// Tables with missing cells, and links by reference, can make the HTML much longer than its text.
const HTML_BYTES_MAX: usize = 2 << 20;

/// Its headings begin at level 2, and skip none.
pub(super) fn render(text: &str) -> Markup {
    let mut options = Options::default();
    options.extension.table = true;
    options.extension.strikethrough = true;
    options.render.escape = true;
    let arena = Arena::new();
    let root = comrak::parse_document(&arena, text, &options);

    let mut last_level = 1;
    for node in root.descendants().collect::<Vec<_>>() {
        let is_dropped = match &mut node.data.borrow_mut().value {
            NodeValue::Heading(heading) => {
                last_level = (heading.level.min(last_level) + 1).min(6);
                heading.level = last_level;
                false
            }
            NodeValue::Link(link) => !is_link(&link.url),
            NodeValue::Image(_) => true,
            NodeValue::HtmlBlock(block) => {
                block.literal.trim_start().starts_with("<!--") && block.literal.trim_end().ends_with("-->")
            }
            _ => false,
        };
        // Its text stays.
        if is_dropped {
            while let Some(child) = node.first_child() {
                node.insert_before(child);
            }
            node.detach();
        }
    }

    let mut written = String::new();
    match comrak::format_html(root, &options, &mut written) {
        Ok(()) if written.len() <= HTML_BYTES_MAX => html! { div.text.markdown { (PreEscaped(written)) } },
        _ => html! { div.text.markdown { pre { (text) } } },
    }
}

#[cfg(test)]
mod tests {
    use super::render;

    #[test]
    fn only_harmless_markup_is_left() {
        let text = "### A\n<script>alert(1)</script>\n\n*b* [c](javascript:alert(1)) ![d](https://a.test/d.png) [e](/ui/-/sign-out) <img src=x> [f](https://a.test/)";
        let expected = "<div class=\"text markdown\"><h2>A</h2>\n&lt;script&gt;alert(1)&lt;/script&gt;\n<p><em>b</em> c d e &lt;img src=x&gt; <a href=\"https://a.test/\">f</a></p>\n</div>";
        assert_eq!(render(text).into_string(), expected);
    }

    #[test]
    fn deep_nesting_does_no_harm() {
        for piece in [">", "[", "*a ", "- ", "![a"] {
            assert!(render(&piece.repeat(80_000)).into_string().len() < 3 << 20);
        }
    }
}
