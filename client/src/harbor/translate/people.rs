//! The names that Harbor's users and groups have here, and the rights of their roles.

use super::Report;
use crate::harbor::settings::{Member, Project, Settings, User};
use std::collections::BTreeMap;

/// The id of Harbor's own account `admin`, which exists beside every source of users.
const BUILT_IN_ADMIN: u64 = 1;
const NAME_BYTES_MAX: usize = 400;

/// The operator's choices about names.
#[derive(Clone, Debug, Default)]
pub struct Naming {
    /// The name of `auth.ldap` or `auth.oidc` here, if it is not the default.
    pub source: Option<String>,
    /// Users of OpenID Connect can choose their name at Harbor, so the same name may be another person's here.
    pub oidc_users: Option<UserField>,
}

/// The field of a Harbor user that equals their name here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "cli", derive(clap::ValueEnum))]
#[expect(missing_docs, reason = "clap would print the docs of the variants in `--help`")]
pub enum UserField {
    Name,
    Email,
}

/// The role of a member in a Harbor project, from the most privileged to the least.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Owns the namespace here.
    ProjectAdmin,
    /// May pull, push and delete.
    Maintainer,
    /// May pull and push, but not delete.
    Developer,
    /// Also a limited guest.
    Guest,
}

impl Role {
    fn of(member: &Member) -> Result<Self, Omission> {
        match member.role_id {
            1 => Ok(Self::ProjectAdmin),
            2 => Ok(Self::Developer),
            3 | 5 => Ok(Self::Guest),
            4 => Ok(Self::Maintainer),
            _ => Err("Members with an unknown role are left out"),
        }
    }

    /// A maintainer gets no `manage`: at Harbor, only project admins create robots.
    pub fn rights(self) -> &'static [&'static str] {
        match self {
            Self::ProjectAdmin => &["pull", "push", "delete", "own"],
            Self::Maintainer => &["pull", "push", "delete"],
            Self::Developer => &["pull", "push"],
            Self::Guest => &["pull"],
        }
    }
}

/// The remark for the report about somebody who is left out.
type Omission = &'static str;

/// Maps Harbor's users and groups to their names here.
pub struct People<'a> {
    /// The source of the users, the groups and the authentication mode.
    pub harbor: &'a Settings,
    /// The operator's choices, which override the defaults for that mode.
    pub naming: &'a Naming,
}

impl People<'_> {
    /// The users and `@groups` of a project, without the built-in `admin`.
    pub fn members_by_role(&self, project: &Project, report: &mut Report) -> BTreeMap<Role, Vec<String>> {
        let mut by_role = BTreeMap::<Role, Vec<String>>::new();
        for member in &project.details.members {
            let name = match member.entity_type.as_str() {
                "u" if member.entity_id == BUILT_IN_ADMIN => continue,
                "u" => self.user(member.entity_id, &member.entity_name),
                _ => self.group_of(member),
            };
            match (name, Role::of(member)) {
                (Ok(name), Ok(role)) => by_role.entry(role).or_default().push(name),
                (Err(omission), _) | (_, Err(omission)) => {
                    report.note(&format!("{} (in {})", member.entity_name, project.name), omission)
                }
            }
        }
        by_role
    }

    /// The system administrators: users, and the group that Harbor's configuration names.
    pub fn admins(&self, report: &mut Report) -> Vec<String> {
        let mut admins = Vec::new();
        let mut add = |at_harbor: &str, here: Result<String, Omission>| match here {
            Ok(name) => admins.push(name),
            Err(omission) => report.note(at_harbor, omission),
        };
        for user in self.harbor.users.iter().filter(|user| user.sysadmin_flag && user.user_id != BUILT_IN_ADMIN) {
            add(&user.username, self.user(user.user_id, &user.username));
        }

        if let Some(dn) = self.configured("ldap_group_admin_dn").filter(|_| self.harbor.has_directory()) {
            add(dn, self.directory_group(dn));
        }
        if let Some(group) = self.configured("oidc_admin_group").filter(|_| self.harbor.auth_mode == "oidc_auth") {
            add(group, self.group(group));
        }
        admins
    }

    fn configured(&self, key: &str) -> Option<&str> {
        self.harbor.configuration.as_ref()?[key]["value"].as_str().filter(|value| !value.is_empty())
    }

    /// The users who have their password in Harbor's database, and get a local user here. Those of LDAP and OpenID Connect also
    /// have a row there, with the hash of a well-known password.
    pub fn local_users(&self) -> impl Iterator<Item = &User> {
        let are_local = self.harbor.has_local_users() && self.naming.source.is_none();
        let is_moved = |user: &&User| user.user_id != BUILT_IN_ADMIN && self.with_source(&user.username).is_ok();
        self.harbor.users.iter().filter(move |_| are_local).filter(is_moved)
    }

    /// `None` for the password file.
    fn source(&self) -> Result<Option<&str>, Omission> {
        match self.harbor.auth_mode.as_str() {
            _ if self.naming.source.is_some() => Ok(self.naming.source.as_deref()),
            "db_auth" => Ok(None),
            "ldap_auth" => Ok(Some("ldap")),
            "oidc_auth" => Ok(Some("oidc")),
            _ => Err(
                "Members are left out, because this kind of login has no counterpart; name their source with --source",
            ),
        }
    }

    fn user(&self, id: u64, username: &str) -> Result<String, Omission> {
        match self.naming.oidc_users {
            None if self.harbor.auth_mode == "oidc_auth" => Err(
                "Single users are left out, because their name at Harbor may be another person's at the provider; see --oidc-users",
            ),
            None | Some(UserField::Name) => self.with_source(username),
            Some(UserField::Email) => {
                let user = self.harbor.users.iter().find(|user| user.user_id == id && !user.email.is_empty());
                self.with_source(&user.ok_or("Users without an email address are left out")?.email)
            }
        }
    }

    fn group_of(&self, member: &Member) -> Result<String, Omission> {
        if !self.harbor.has_directory() {
            return self.group(&member.entity_name);
        }
        // The name of such a group is only a label, which an administrator can change.
        let group = self.harbor.groups.iter().find(|group| group.id == member.entity_id);
        self.directory_group(group.map_or("", |group| &group.ldap_group_dn))
    }

    /// Harbor knows a group by its whole DN, and this registry by the first part of that.
    fn directory_group(&self, dn: &str) -> Result<String, Omission> {
        let name = first_value(dn)
            .ok_or("Groups with escapes in their DN are left out; `flotillactl access test` shows the name to add")?;
        let normal = |dn: &str| dn.to_lowercase().replace(", ", ",");
        let is_namesake = |other: &str| first_value(other).as_ref() == Some(&name) && normal(other) != normal(dn);
        if self.harbor.groups.iter().any(|group| is_namesake(&group.ldap_group_dn)) {
            return Err("Groups whose DNs begin alike are left out, because they would be one group here");
        }
        self.group(&name)
    }

    fn group(&self, name: &str) -> Result<String, Omission> {
        self.source()?.ok_or("Groups are left out, because the password file has none")?;
        Ok(format!("@{}", self.with_source(name)?))
    }

    /// Refuses a name that a rule would read as a pattern, a group, or somebody of another source.
    fn with_source(&self, name: &str) -> Result<String, Omission> {
        const UNUSABLE: Omission = "Names that would mean something else in a rule are left out";

        let is_special = |letter: char| "{}*".contains(letter) || letter.is_control();
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || name.trim() != name || name.contains(is_special) {
            return Err(UNUSABLE);
        }
        match self.source()? {
            Some(source) if self.harbor.has_directory() => Ok(format!("{source}:{}", name.to_lowercase())),
            Some(source) => Ok(format!("{source}:{name}")),
            None if name.starts_with(['@', '$']) || name.contains(':') => Err(UNUSABLE),
            None => Ok(name.to_owned()),
        }
    }
}

/// `team-pay` for `CN=Team-Pay,OU=…`. `None` if that part has escapes or several values.
fn first_value(dn: &str) -> Option<String> {
    let value = dn.split(',').next()?.split_once('=')?.1;
    (!value.contains(['\\', '+', '"'])).then(|| value.trim().to_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_name_is_only_moved_if_it_means_the_same_people() {
        let member = |id: u64, kind: &str, name: &str| json!({"entity_id": id, "entity_type": kind, "entity_name": name, "role_id": 3});
        let group = |id: u64, dn: &str| json!({"id": id, "ldap_group_dn": dn});
        let members = [member(1, "u", "admin"), member(2, "u", "Ann"), member(1, "g", "Label"), member(2, "g", "ops")];

        for (auth_mode, oidc_users, expected) in [
            ("db_auth", None, "Ann"),
            ("ldap_auth", None, "ldap:ann @ldap:pay"),
            ("oidc_auth", None, "@oidc:Label @oidc:ops"),
            ("oidc_auth", Some(UserField::Email), "oidc:ann@example.com @oidc:Label @oidc:ops"),
            ("http_auth", None, ""),
        ] {
            let harbor: Settings = serde_json::from_value(json!({
                "auth_mode": auth_mode,
                "users": [{"user_id": 2, "email": "ann@example.com"}],
                "groups": [group(1, "CN=Pay,ou=a"), group(2, "cn=ops,ou=a"), group(3, "cn=ops,ou=b")],
                "projects": [{"details": {"members": members}}],
            }))
            .unwrap();
            let people = People { harbor: &harbor, naming: &Naming { source: None, oidc_users } };
            let mut by_role = people.members_by_role(&harbor.projects[0], &mut Report::default());
            assert_eq!(by_role.remove(&Role::Guest).unwrap_or_default().join(" "), expected, "{auth_mode}");
        }
    }
}
