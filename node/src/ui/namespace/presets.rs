//! Common retention rules. Choosing one only fills in the form, which the user can then adjust and preview.

use maud::{Markup, html};

pub(super) struct Preset {
    pub(super) id: &'static str,
    title: &'static str,
    description: &'static str,
    /// Fields of the retention form, with their values.
    pub(super) values: &'static [(&'static str, &'static str)],
}

pub(super) const ALL: &[Preset] = &[
    Preset {
        id: "builds",
        title: "Keep the last 10 builds",
        description: "Deletes older tags, except latest and releases such as v1.2.",
        values: &[("tags", "*"), ("except", "latest, v*"), ("lastimages", "10")],
    },
    Preset {
        id: "pull-requests",
        title: "Expire pull request builds",
        description: "Deletes tags such as pr-42 after 14 days.",
        values: &[("tags", "pr-*"), ("pushed", "14d")],
    },
    Preset {
        id: "unused",
        title: "Delete unused images",
        description: "Deletes tags without a push or pull for 90 days. Keeps latest, releases and the last 3 images.",
        values: &[("tags", "*"), ("except", "latest, v*"), ("lastimages", "3"), ("pushed", "90d"), ("pulled", "90d")],
    },
    Preset {
        id: "untagged",
        title: "Clean up untagged images",
        description: "Deletes images that have had no tag and no pull for 30 days.",
        values: &[("untagged", "30d")],
    },
];

/// `path` is that of the retention tab.
pub(super) fn choices(path: &str, chosen: &str) -> Markup {
    html! {
        nav.presets aria-label="Presets" { @for preset in ALL {
            a href={ (path) "?preset=" (preset.id) "#retention" } aria-current=[(preset.id == chosen).then_some("true")] {
                b { (preset.title) }
                small { (preset.description) }
            }
        } }
    }
}
