//! The forms that create a robot and edit its permissions. Each is shown from, and read into, one value, so no field can be left
//! out on the way. A form that was opened in a namespace takes names relative to it.

use super::{PATH, list_path};
use crate::{
    auth::is_pattern,
    ui::{Frame, form_id, frame::alert, namespace::full_pattern},
};
use flotilla_proto::{
    admin::access::{CreateRobot, EditRobot, LIFE},
    oci::RepositoryName,
};
use maud::{Markup, html};

/// Number of managed patterns that the form names.
const PATTERNS_MAX: usize = 10;
/// The rights in the form. Only admins are offered more than the first few.
const RIGHTS: [&str; 5] = ["pull", "push", "delete", "scan", "report"];
const RIGHTS_OF_TEAMS: usize = 3;

const REPOSITORIES: &str = "Repositories";
const PULLS: &str = "Additional pull access";

/// The form for a new robot.
pub(crate) struct RobotForm {
    namespace: Option<String>,
    name: String,
    repositories: String,
    rights: Vec<String>,
    pulls: String,
    life: String,
}

impl Default for RobotForm {
    fn default() -> Self {
        Self::read(|_| String::new(), vec!["pull".to_owned()])
    }
}

impl RobotForm {
    pub(crate) fn read(field: impl Fn(&str) -> String, rights: Vec<String>) -> Self {
        Self {
            namespace: read_namespace(&field),
            name: field("name"),
            repositories: field("repositories"),
            rights,
            pulls: field("pulls"),
            life: field("life"),
        }
    }

    /// The blank form of a namespace.
    pub(in crate::ui) fn within(namespace: &str) -> Self {
        Self {
            namespace: Some(namespace.to_owned()),
            repositories: format!("{namespace}/**"),
            rights: vec!["pull".to_owned(), "push".to_owned()],
            ..Self::default()
        }
    }

    /// Fails with the mistake.
    pub(crate) fn request(&self) -> Result<CreateRobot, String> {
        let Self { namespace: _, name, repositories, rights, pulls, life } = self;
        let mut allow = self.entries(REPOSITORIES, repositories, &rights.join(","))?;
        if allow.is_empty() {
            return Err(format!("enter a name or a pattern in “{REPOSITORIES}”"));
        }
        if rights.is_empty() {
            return Err("select at least one permission".to_owned());
        }

        allow.extend(self.entries(PULLS, pulls, "pull")?);
        Ok(CreateRobot { name: name.clone(), allow, life: Some(life.clone()).filter(|life| !life.is_empty()) })
    }

    /// An entry like `pay/**:pull` for each pattern in the `text` of the field with this `label`.
    fn entries(&self, label: &str, text: &str, rights: &str) -> Result<Vec<String>, String> {
        let entry = |word: &str| {
            if !is_pattern(word) {
                return Err(format!(
                    "`{word}` in “{label}” is not a repository name or pattern; use lower-case letters, digits, `._-/` and `*`, \
                     without a host or a tag"
                ));
            }
            let pattern = self.namespace.as_ref().map_or_else(|| word.to_owned(), |name| full_pattern(name, word));
            Ok(format!("{pattern}:{rights}"))
        };
        text.replace(',', " ").split_whitespace().map(entry).collect()
    }

    /// `managed` is empty for an admin.
    pub(in crate::ui) fn write(&self, frame: &Frame, managed: &[String]) -> Markup {
        let Self { namespace, name, repositories, rights, pulls, life } = self;
        let is_admin = managed.is_empty();
        let offered = if is_admin { &RIGHTS[..] } else { &RIGHTS[..RIGHTS_OF_TEAMS] };
        html! {
            form.card method="post" action=(frame.path(PATH)) {
                (form_id::field())
                h2 { "New robot account" }
                div.text {
                    @if let Some(namespace) = namespace { input type="hidden" name="namespace" value=(namespace); }
                    label { "Name" input type="text" name="name" value=(name) placeholder="ci" spellcheck="false" required; }
                    label {
                        (REPOSITORIES)
                        input type="text" name="repositories" value=(repositories)
                            placeholder=(managed.first().map_or("team/**", String::as_str)) spellcheck="false" required;
                        small {
                            "Names or patterns, separated by spaces."
                            @if let Some(namespace) = namespace {
                                (relative_names_hint(namespace))
                            } @else if !is_admin {
                                " You manage " (managed[..managed.len().min(PATTERNS_MAX)].join(", "))
                                @if managed.len() > PATTERNS_MAX { " and more" } "."
                            }
                        }
                    }
                    fieldset.links {
                        legend { "Permissions" }
                        @for right in offered { label {
                            input type="checkbox" name="right" value=(right) checked[rights.iter().any(|own| own == right)];
                            " " (right)
                        } }
                    }
                    label {
                        (PULLS)
                        input type="text" name="pulls" value=(pulls) spellcheck="false";
                        small { "Optional. A team robot account with push permission can also pull whatever all users can pull." }
                    }
                    label {
                        "Secret expires after"
                        input type="text" name="life" value=(life);
                        small { "For example, 12h, 30d or never. Defaults to " (LIFE) ", or less if the policy limits it." }
                    }
                    button.btn.main { "Create" }
                }
            }
        }
    }
}

/// The form for the permissions of a robot.
pub(crate) struct PermissionsForm {
    namespace: Option<String>,
    /// The full name of the robot.
    pub(crate) name: String,
    allow: String,
    /// The permissions that the user has seen.
    replaces: Option<Vec<String>>,
}

impl PermissionsForm {
    pub(crate) fn read(field: impl Fn(&str) -> String) -> Self {
        let replaces: Vec<String> = field("replaces").split_whitespace().map(str::to_owned).collect();
        Self {
            namespace: read_namespace(&field),
            name: field("name"),
            allow: field("allow"),
            replaces: Some(replaces).filter(|entries| !entries.is_empty()),
        }
    }

    /// Lets the next submit replace the `present` permissions. A form without a draft begins with them.
    pub(crate) fn rebase(&mut self, present: Vec<String>) {
        if self.allow.is_empty() {
            self.allow = present.join("\n");
        }
        self.replaces = Some(present);
    }

    pub(crate) fn request(&self) -> EditRobot {
        let Self { namespace, name, allow, replaces } = self;
        // The robot may already have a repository outside any namespace, whose name only looks relative.
        let is_known = |pattern: &str| replaces.iter().flatten().any(|entry| entry.split(':').next() == Some(pattern));
        let full_entry = |entry: &str| match (namespace, entry.split_once(':')) {
            (Some(namespace), Some((pattern, rights))) if !is_known(pattern) => {
                format!("{}:{rights}", full_pattern(namespace, pattern))
            }
            _ => entry.to_owned(),
        };
        let allow = allow.replace(", ", ",").split_whitespace().map(full_entry).collect();
        EditRobot { name: name.clone(), allow, replaces: replaces.clone() }
    }

    /// Path after `/ui/` of the list from which the form was opened.
    pub(crate) fn list_path(&self) -> String {
        list_path(self.namespace.as_deref())
    }

    pub(crate) fn page(&self, frame: &Frame, failure: Option<&str>) -> Markup {
        let Self { namespace, name, allow, replaces } = self;
        let title = format!("Permissions for {name}");
        let content = html! {
            form.card.question method="post" action=(frame.path(&format!("{PATH}/edit"))) {
                (form_id::field())
                h1 { (title) }
                (alert(frame, failure))
                input type="hidden" name="name" value=(name);
                @if let Some(namespace) = namespace { input type="hidden" name="namespace" value=(namespace); }
                @if let Some(entries) = replaces { input type="hidden" name="replaces" value=(entries.join(" ")); }
                label {
                    "One entry per line"
                    textarea name="allow" rows="6" spellcheck="false" required { (allow) }
                    small {
                        "For example, " code { "pay/**:pull,push" } " or " code { "base/**:pull" } "."
                        @if let Some(namespace) = namespace { (relative_names_hint(namespace)) }
                        " The secret does not change."
                    }
                }
                div.buttons { a.btn href=(frame.path(&self.list_path())) { "Cancel" } button.btn.main { "Save" } }
            }
        };
        frame.page(&title, &content)
    }
}

fn read_namespace(field: impl Fn(&str) -> String) -> Option<String> {
    Some(field("namespace")).filter(|name| name.parse::<RepositoryName>().is_ok())
}

fn relative_names_hint(namespace: &str) -> String {
    format!(" Names without a slash, such as app or **, are within {namespace}.")
}
