//! Pages with lists: repositories, the content of one, and the results of a search for images.

use super::{
    Frame, findings,
    frame::{command, copy_button, label, quota_warning, suffix, tab},
    logins, own_access, trust,
    words::{ago, by, count, number, pull, quota_size, short, size, until, usage_size},
};
use crate::browse::Selection;
use crate::ui::form_id;
use flotilla_client::words::shell_word;
use flotilla_proto::browse::{
    Client, Holders, Images, Marks, Order, Place, Repositories, Repository, Summary, Trash, Trashed,
};
use maud::{Markup, html};

/// Number of platforms that a row names.
const PLATFORMS_MAX: usize = 3;
/// Number of the tags that the row of a deleted image names.
const TAGS_MAX: usize = 5;

const TAG: &str = "Tag";

/// Name of the image in the commands for a first push.
pub(crate) const EXAMPLE_IMAGE: &str = "my-app";

/// Links between the pages of one list.
struct Pages<'a> {
    frame: &'a Frame,
    page: &'a str,
    selection: &'a Selection,
    order: Order,
    /// Number of items in this page.
    shown: usize,
    place: Option<&'a Place>,
    next: Option<&'a str>,
}

impl Pages<'_> {
    fn path(&self, order: Order, cursor: &str) -> String {
        let order = if order == Order::Pushed { "" } else { order.as_str() };
        self.frame.query(self.page, &[("q", &self.selection.text), ("order", order), ("cursor", cursor)])
    }

    /// Heading of a column that sorts the list.
    fn column(&self, text: &str, order: Order) -> Markup {
        let is_number = order == Order::Size;
        let is_current = order == self.order || order == Order::Name && self.order == Order::Version;
        let (direction, arrow) = if order == Order::Name { ("ascending", " ↑") } else { ("descending", " ↓") };
        let link =
            |text: &str, order| html! { a href=(self.path(order, "")) { (text) @if order == self.order { (arrow) } } };
        html! {
            th.num[is_number].wide[is_number || order == Order::Pulled] scope="col" aria-sort=[is_current.then_some(direction)] {
                (link(text, order))
                @if text == TAG { " · " (link("Version", Order::Version)) }
            }
        }
    }

    /// Puts the place of a list below it, and above it if it has several pages.
    fn around(&self, list: &Markup) -> Markup {
        let has_others = self.next.is_some() || !self.selection.cursor.is_empty();
        html! {
            @if self.order != self.selection.order && self.selection.order != Order::Pushed {
                p.bar.soft { "Too many results to sort in this order. Use a filter to narrow the list." }
            }
            @if has_others { (self.links("Pagination")) }
            (list)
            @if self.shown > 0 { (self.links("Pagination, bottom")) }
        }
    }

    fn links(&self, name: &str) -> Markup {
        let previous = self.place.and_then(|place| place.previous.as_deref());
        html! {
            nav.bar.pages aria-label=(name) {
                span.soft { @if let Some(place) = self.place.filter(|_| self.shown > 0) {
                    @if self.shown > 1 { (number(place.before as u64 + 1)) "–" }
                    (number((place.before + self.shown) as u64)) " of " (number(place.total as u64)) @if place.more { "+" }
                } }
                @if !self.selection.cursor.is_empty() && previous != Some("") {
                    a.btn href=(self.path(self.order, "")) { "First" }
                }
                @if let Some(previous) = previous { a.btn rel="prev" href=(self.path(self.order, previous)) { "Previous" } }
                @if let Some(next) = self.next { a.btn rel="next" href=(self.path(self.order, next)) { "Next" } }
            }
        }
    }
}

/// Repositories of a folder, or all.
pub(crate) fn repositories(frame: &Frame, folder: &str, selection: &Selection, list: &Repositories) -> Markup {
    let (shown, place, next) = (list.repositories.len(), list.place.as_ref(), list.next.as_deref());
    let page = if folder.is_empty() { frame.list_page() } else { folder };
    let pages = Pages { frame, page, selection, order: list.order, shown, place, next };
    let title = if folder.is_empty() { "Repositories" } else { folder };
    let content = html! {
        div.head { div {
            @if !folder.is_empty() { (frame.crumbs(folder.trim_end_matches('/'), false)) }
            h1 { (title) }
            @if let Some(totals) = list.totals.as_ref().filter(|_| folder.is_empty()) {
                p.facts { b { (count(totals.repositories, "repository")) } " · " b { (size(totals.size)) } " stored" }
            }
            @if let Some(namespace) = &list.namespace {
                p.facts {
                    "Storage used " b { (usage_size(namespace.used, namespace.quota)) }
                    @if let Some(quota) = namespace.quota { " · Quota " b { (quota_size(quota)) } }
                }
            }
        } @if !folder.is_empty() { div.buttons {
            (frame.settings_button())
            a.btn href=(frame.query(findings::PATH, &[("namespace", folder)])) { "View vulnerabilities" }
        } } }
        @if let Some(namespace) = &list.namespace { (quota_warning(namespace.used, namespace.quota)) }
        @if selection.text.is_empty() { (push_commands(frame, list.repositories.is_empty())) }
        @if !list.folders.is_empty() {
            ul.chips aria-label="Folders" {
                @for inner in &list.folders {
                    li { a href=(frame.path(&inner.name)) {
                        (inner.name[folder.len()..]) " " span.soft { (inner.repositories) @if inner.more { "+" } }
                    } }
                }
                @if list.more_folders { li.soft { "Use search to find more folders." } }
            }
        }
        div.card { (pages.around(&html! {
            @if !list.repositories.is_empty() {
                table {
                    thead { tr {
                        (pages.column("Name", Order::Name)) th.num scope="col" { "Tags" } (pages.column("Size", Order::Size))
                        (pages.column("Last push", Order::Pushed)) th.wide scope="col" { "Pushed by" } (pages.column("Last pull", Order::Pulled))
                    } }
                    tbody { @for row in &list.repositories { tr {
                        td.name {
                            a href=(frame.path(&row.name)) { (name(&row.name, &selection.text)) }
                            @if let Some(marks) = &row.marks { (nature(frame, marks)) (details(marks)) }
                        }
                        td.num { (number(row.tags)) } td.num.wide { (size(row.size)) }
                        td { (ago(row.pushed.at)) } td.wide.soft.user { (by(&row.pushed)) } td.wide { (pull(row.pulled)) }
                    } } }
                }
            } @else if selection.text.is_empty() {
                div.text {
                    p { "No repositories found that you have access to." }
                    @if frame.push_example.is_none() && frame.has_users {
                        p { @if frame.user.is_some() {
                            a href=(frame.path(own_access::PATH)) { "See your permissions" }
                        } @else {
                            a href=(frame.sign_in()) { "Sign in to push an image" }
                        } }
                    }
                }
            } @else {
                div.text {
                    p { "No repositories match “" (selection.text) "”." }
                    p { a href=(frame.query(findings::PATH, &[("text", &selection.text)])) { "Search vulnerabilities and packages" } }
                }
            }
        })) }
    };
    frame.page(title, &content)
}

/// The commands for a first push, if the reader can push.
fn push_commands(frame: &Frame, is_open: bool) -> Markup {
    let Some(repository) = &frame.push_example else { return html! {} };
    let reference = format!("{}/{repository}:v1", frame.host);
    let reference = shell_word(&reference);
    html! {
        details.card.push open[is_open] {
            summary { "Push an image" }
            div.text {
                p { "Replace " code { (EXAMPLE_IMAGE) } " with the name of your image. The first push creates the repository." }
                @if frame.has_logins {
                    // A user of single sign-on has no password that a client could send.
                    p { "First, " a href=(frame.path(logins::PATH)) { "generate a login command" } " and run it." }
                } @else if frame.user.is_some() {
                    (command(&format!("docker login {}", shell_word(&frame.host))))
                }
                (command(&format!("docker tag {EXAMPLE_IMAGE} {reference}")))
                (command(&format!("docker push {reference}")))
            }
        }
    }
}

/// In a registry without users, all is public, and a mark would say nothing.
fn nature(frame: &Frame, marks: &Marks) -> Markup {
    html! {
        @if frame.has_users { " " @if marks.public { span.tag.open { "public" } } @else { span.tag { "private" } } }
        @if marks.cached { " " span.tag { "cached" } }
        @if let Some(kind) = marks.kind.as_ref().filter(|kind| *kind != "image") { " " span.tag { (kind) } }
    }
}

/// The warnings about the newest tag, and the description.
fn details(marks: &Marks) -> Markup {
    let warnings = marks.state.as_ref().map(trust::warnings).filter(|warnings| !warnings.0.is_empty());
    html! {
        @if let Some((tag, warnings)) = marks.newest_tag.as_ref().zip(warnings) { (warnings) " " span.soft { "in " (tag) } }
        @if !marks.description.is_empty() { small { (flotilla_client::text::visible(&marks.description)) } }
    }
}

/// Marks the searched text, or else tones the folder down.
fn name(name: &str, text: &str) -> Markup {
    let (folder, last) = name.split_at(name.rfind('/').map_or(0, |at| at + 1));
    match name.split_once(text).filter(|_| !text.is_empty()) {
        Some((before, after)) => html! { (before) mark { (text) } (after) },
        None => html! { span.soft { (folder) } (last) },
    }
}

/// A page of a repository. `current` is its path, and `pull` the command that it offers.
pub(super) fn repository(
    frame: &Frame,
    repository: &Repository,
    current: &str,
    pull: Option<String>,
    content: &Markup,
) -> Markup {
    let name = &repository.name;
    let mut tabs = vec![("Tags", name.clone())];
    if frame.sees_former_images {
        tabs.extend([("Untagged", format!("-/untagged/{name}")), ("Deleted", format!("-/deleted/{name}"))]);
    }
    tabs.push(("About", format!("-/about/{name}")));
    let content = html! {
        div.head {
            div {
                (frame.crumbs(name, false))
                h1 { (name) }
                p.facts {
                    b { (count(repository.tags, "tag")) } " · " b { (size(repository.size)) } " · created " (ago(repository.created))
                    @if let Some(used) = repository.used { " · quota usage " (size(used)) }
                    @if repository.pulls > 0 { " · " (count(repository.pulls, "pull")) }
                    @if let Some(pulled) = repository.pulled { " · pulled " (ago(pulled)) }
                    @if let Some(marks) = &repository.marks { (nature(frame, marks)) }
                }
            }
            @if let Some(pull) = pull { (command(&pull)) }
        }
        nav.tabs aria-label="Repository" {
            @for (text, page) in &tabs { (tab(text, &frame.path(page), page == current)) }
        }
        div.card { (content) }
    };
    frame.page(name, &content)
}

/// Tags of a repository.
pub(crate) fn tags(frame: &Frame, selection: &Selection, list: &Images) -> Markup {
    let pages = pages_of(frame, &list.repository.name, selection, list);
    let filter = html! {
        form action=(frame.path(pages.page)) data-results="main > .head, #rows" {
            input type="search" name="q" value=(selection.text) aria-label="Filter tags" placeholder="Tag or digest"
                autocomplete="off";
            @if list.order != Order::Pushed { input type="hidden" name="order" value=(list.order.as_str()); }
        }
    };
    let columns = [(TAG, Order::Name), ("Size", Order::Size), ("Pushed", Order::Pushed), ("Last pull", Order::Pulled)]
        .map(|(text, order)| pages.column(text, order));
    // A filter may hide `latest`.
    let latest = list.latest.filter(|_| selection.text.is_empty()).map(|client| (client, ":latest".to_owned()));
    let first = list.images.first().map(|first| (first.client, suffix(first.tag.as_deref(), &first.digest)));
    let pull = latest.or(first).map(|(client, suffix)| frame.pull(client, pages.page, &suffix));
    let all = list.place.as_ref().filter(|place| !place.more && selection.text.is_empty());
    let folded = all.map_or(0, |place| list.repository.tags.saturating_sub(place.total as u64));
    let content = html! {
        @if folded > 0 {
            p.bar.soft { span {
                "Not listed: "
                a href=(frame.query(pages.page, &[("q", "sha256-")])) { (number(folded)) " of the " (count(list.repository.tags, "tag")) }
                ". Tags that hold signatures or attestations are shown as badges on their images."
            } }
        }
        (images(&pages, &filter, &columns, list))
    };
    repository(frame, &list.repository, pages.page, pull, &content)
}

fn pages_of<'a>(frame: &'a Frame, page: &'a str, selection: &'a Selection, list: &'a Images) -> Pages<'a> {
    let (shown, place, next) = (list.images.len(), list.place.as_ref(), list.next.as_deref());
    Pages { frame, page, selection, order: list.order, shown, place, next }
}

/// Untagged manifests of a repository.
pub(crate) fn untagged(frame: &Frame, selection: &Selection, list: &Images) -> Markup {
    let page = &format!("-/untagged/{}", list.repository.name);
    let note = html! { p.soft { "These images have no tag and are not referenced by another image." } };
    let columns = [("Digest", None), ("Size", Some("num wide")), ("Pushed", None), ("Last pull", Some("wide"))]
        .map(|(text, class)| html! { th class=[class] scope="col" { (text) } });
    let content = images(&pages_of(frame, page, selection, list), &note, &columns, list);
    repository(frame, &list.repository, page, None, &content)
}

fn images(pages: &Pages<'_>, tools: &Markup, [first, size, pushed, pulled]: &[Markup; 4], list: &Images) -> Markup {
    let (frame, name) = (pages.frame, &list.repository.name);
    html! {
        div.bar { (tools) @if frame.deletes { button.btn.remove form="rows" { "Delete selected" } } }
        form id="rows" method="post" action=(frame.path(&format!("-/deletion/{name}"))) data-asks { (pages.around(&html! {
            @if list.images.is_empty() {
                p.text { @if list.next.is_some() { "No matches yet. Continue on the next page." } @else { "No images found." } }
            } @else {
                table data-start=(frame.pull(Client::Docker, name, "")) {
                    thead { tr {
                        @if frame.deletes { (select_all()) }
                        (first) th.wide scope="col" { "Platforms" } (size) (pushed)
                        (pulled)
                        th.tight.wide scope="col" { span.away { "Pull command" } }
                    } }
                    tbody { @for image in &list.images { (row(frame, name, image)) } }
                }
            }
        })) }
    }
}

fn row(frame: &Frame, repository: &str, image: &Summary) -> Markup {
    let (label, suffix) = (label(image.tag.as_deref(), &image.digest), suffix(image.tag.as_deref(), &image.digest));
    let is_verified = image.state.as_ref().is_some_and(|state| !state.signed_by.is_empty());
    let platforms: Vec<_> =
        image.platforms.iter().take(PLATFORMS_MAX).map(|name| name.trim_start_matches("linux/")).collect();
    html! {
        tr {
            @if frame.deletes {
                td { input type="checkbox" name="reference" value={ @if let Some(tag) = &image.tag { (tag) "@" } (image.digest) } aria-label={ "Select " (label) }; }
            }
            td.name {
                a href={ (frame.path(repository)) (suffix) } { (label) }
                @if let Some(state) = &image.state { (trust::marks(state)) }
                @for kind in image.attached.iter().filter(|kind| *kind != "signature" || !is_verified) {
                    " " span.tag { @if kind == "signature" { "unverified " } (kind) }
                }
                @if let Some(other) = &image.same_as {
                    small { "same image as " (other) }
                } @else if image.tag.is_some() {
                    small { code { (short(&image.digest)) } }
                }
            }
            td.wide {
                @if platforms.is_empty() { span.soft { (image.kind) } } @else { (platforms.join(", ")) }
                @if image.platforms.len() > PLATFORMS_MAX { " and more" }
            }
            td.num.wide { @if let Some(bytes) = image.size { (size(bytes)) } }
            td { (ago(image.pushed.at)) small.user { (by(&image.pushed)) } }
            td.wide { (pull(image.pulled)) }
            td.wide { @if image.kind == "image" { (copy_button(&suffix)) } }
        }
    }
}

/// Deleted tags and manifests of a repository.
pub(crate) fn trash(frame: &Frame, selection: &Selection, list: &Trash) -> Markup {
    let name = &list.repository.name;
    let (shown, place, next) = (list.items.len(), list.place.as_ref(), list.next.as_deref());
    let pages = Pages { frame, page: &format!("-/deleted/{name}"), selection, order: Order::Name, shown, place, next };
    let content = html! {
        @if list.items.is_empty() {
            p.text { "No deleted tags or images to restore." }
        } @else {
            div.bar {
                p.soft { "An image returns with its platforms and signatures." }
                @if frame.deletes { button.btn form="rows" { "Restore selected" } }
            }
            form id="rows" method="post" action=(frame.path(&format!("-/undelete/{name}"))) {
                (form_id::field())
                table {
                    thead { tr {
                        @if frame.deletes { (select_all()) }
                        th scope="col" { "Tag or image" }
                        @if frame.deletes { th.tight scope="col" { span.away { "Action" } } }
                    } }
                    tbody { @for item in &list.items { (deleted_row(frame, item)) } }
                }
            }
        }
    };
    repository(frame, &list.repository, pages.page, None, &pages.around(&content))
}

fn deleted_row(frame: &Frame, item: &Trashed) -> Markup {
    let label = label(item.tag.as_deref().or(item.image_tags.first().map(String::as_str)), &item.digest);
    let reference = html! { @if let Some(tag) = &item.tag { (tag) "@" } (item.digest) };
    html! {
        tr {
            @if frame.deletes {
                td { input type="checkbox" name="reference" value=(reference) aria-label={ "Select " (label) }; }
            }
            td {
                @if let Some(tag) = &item.tag { "Tag " b { (tag) } } @else { "Image " b { (item.image_tags.iter().take(TAGS_MAX).cloned().collect::<Vec<_>>().join(", ")) } }
                @if item.image_tags.len() > TAGS_MAX { " and more tags" }
                " " code.soft { (short(&item.digest)) }
                @if !item.reused_tags.is_empty() { small { "returns without these tags, which are in use again: " (item.reused_tags.join(", ")) } }
                small { "deleted by " (by(&item.deleted)) ", " (ago(item.deleted.at)) }
                small { "restorable for at least " (until(item.until)) }
            }
            @if frame.deletes {
                td { button.btn name="only" value=(reference) aria-label={ "Restore " (label) } { "Restore" } }
            }
        }
    }
}

fn select_all() -> Markup {
    html! {
        th.tight scope="col" { span.away { "Select" } input type="checkbox" data-all aria-label="Select all on this page"; }
    }
}

/// Images that hold a digest.
pub(crate) fn holders(frame: &Frame, digest: &str, list: &Holders) -> Markup {
    let nothing = "No image that you have access to has this digest or contains a layer with this digest.";
    frame.page(short(digest), &found(frame, "Images with this digest", digest, nothing, list))
}

/// Images that match the searched name and tag.
pub(crate) fn tagged(frame: &Frame, list: &Holders) -> Markup {
    let nothing = "No image that you have access to matches this name and tag prefix.";
    frame.page(&frame.search, &found(frame, "Images", &frame.search, nothing, list))
}

fn found(frame: &Frame, title: &str, searched: &str, nothing: &str, list: &Holders) -> Markup {
    html! {
        div.head { div { h1 { (title) } p.facts { code { (searched) } } } }
        ul.card.plain {
            @for holder in &list.images { li { span {
                (holder.repository) " " (frame.link(&holder.repository, &holder.image))
                @if let Some(index) = &holder.index { ", part of " (frame.link(&holder.repository, index)) }
                @if holder.image.tag.is_some() { small { code { (short(&holder.image.digest)) } } }
            } } }
            @if list.more {
                li.soft { "The search limit was reached. There may be more results." }
            } @else if list.images.is_empty() {
                li { (nothing) }
            }
        }
    }
}
