//! `flotillactl account`: shows and blocks the accounts of people, and releases their names.

use super::{AccessManagement, source_of};
use crate::auth::{
    NotVerified, Obstacle, Sso,
    left_behind::{self, is_known_as},
    records::Error,
    robots,
    rules::Identity,
    stored_logins::open_logins,
};
use flotilla_client::words::shell_word;
use flotilla_metadata::{self as metadata, View, clock, query::Account};
use flotilla_proto::{admin::Refused, refuse};
use flotilla_proto::{
    admin::accounts::{self, Accounts, BlockAccount, Details, LISTED_MAX, ReceivedSecret},
    browse::Time,
    metadata::WORK_MAX,
    wire::metadata::{self as wire, Standing},
};

/// Longest name, and longest reason for a block, in bytes.
const TEXT_BYTES_MAX: usize = 512;

impl AccessManagement<'_> {
    /// The accounts whose names contain `text`.
    pub(crate) async fn accounts(&self, text: &str) -> Result<Accounts, Error> {
        self.records.view().await?;
        let mut users = self.access.users_of_file().await;
        let sso = self.access.sso().clone();
        let text = text.to_lowercase();
        let find = move |view: &View| {
            let mut list = Accounts::default();
            let mut add = |account: Account, is_in_file| {
                let mut names = account
                    .record
                    .names
                    .iter()
                    .map(String::as_str)
                    .chain([account.name(), &account.record.display_name]);
                if names.any(|name| name.to_lowercase().contains(&text)) {
                    list.accounts.push(describe(view, &sso, &account, is_in_file)?);
                }
                Ok(())
            };
            view.each_account(|account| {
                let is_in_file = users.remove(&account.key);
                add(account, is_in_file)
            })?;
            users.into_iter().try_for_each(|key| add(Account { key, ..Account::default() }, true))?;
            list.accounts.sort_by(|left, right| left.name.cmp(&right.name));
            list.count = list.accounts.len() as u64;
            list.accounts.truncate(LISTED_MAX);
            Ok(list)
        };
        Ok(self.records.scan(find).await?)
    }

    /// The account with this name or id.
    pub(crate) async fn account(&self, name: &str) -> Result<Details, Error> {
        let account = self.find(name).await?;
        let is_in_file = self.access.is_in_file(&account.key).await;
        let view = self.records.metadata.view()?;
        let sso = self.access.sso();
        let is_removed = super::users::is_removed(&account.record);
        let mut details =
            Details { account: describe(&view, sso, &account, is_in_file)?, is_removed, ..Default::default() };
        let identity = Identity { name: Some(account.name()), groups: &account.record.groups, ..Identity::default() };
        details.groups = self.access.policy().rules().groups(identity).cloned().collect();
        details.logins = self.logins.describe(&view, open_logins(&view, &account.record)?)?.logins;
        details.secrets = received_secrets(&view, &account)?;
        if is_in_file && is_removed {
            details
                .notes
                .push("the password file still has this name: remove that line before you release it".to_owned());
        } else if is_in_file {
            details
                .notes
                .push("docker keeps this user's password, and sign-ins on the page are not recorded".to_owned());
        } else if account.record.source.is_empty() && details.secrets.is_empty() && !is_removed {
            details.notes.push("no one is known by this name, so check it with `flotillactl access test`".to_owned());
        } else if let Some(provider) = sso.provider()
            && !details.logins.is_empty()
            && !self.is_from_directory(account.name())
            && !provider.can_review(&view, &account.key)?
        {
            details
                .notes
                .push("there is no refresh token, so changes at the provider show only at the next sign-in".to_owned());
        }
        drop(view);

        let policy = self.access.newest_policy();
        details.left_behind =
            self.records.scan(move |view| left_behind::of_account(view, policy.rules(), &account)).await?;
        details.can_release = is_removed && !is_in_file && details.left_behind.is_empty();
        Ok(details)
    }

    pub(crate) async fn block(&self, asked: BlockAccount) -> Result<Details, Error> {
        self.records.view().await?;
        if asked.reason.len() > TEXT_BYTES_MAX {
            refuse!(Invalid, "the reason has more than {TEXT_BYTES_MAX} bytes");
        }
        let name = self.normal_name(&asked.account);
        let key = match self.find(&name).await {
            Ok(account) => account.key,
            Err(Error::Obstacle(Obstacle::UnknownAccount { hint })) if self.could_log_in(&name) => {
                if asked.force {
                    name
                } else if self.is_from_directory(&name) {
                    self.register_from_directory(&name).await?
                } else {
                    return Err(Obstacle::UnknownAccountToBlock { hint }.into());
                }
            }
            Err(error) => return Err(error),
        };
        let block = Some(wire::AccountBlock { at_wall: clock::wall_ms(), reason: asked.reason });
        self.records.change(wire::BlockAccount { account: key.clone(), block }).await?;
        self.end_secrets(&key, asked.ends_secrets).await?;
        self.account(&key).await
    }

    /// Returns the key of the new account. With an id, its block follows a rename.
    async fn register_from_directory(&self, name: &str) -> Result<String, Error> {
        let found = self.access.sso().find_user(name).await;
        let found = found.unwrap_or_else(|error| Err(format!("the directory cannot be asked: {error:#}")));
        let person = found.map_err(|reason| Obstacle::UnknownDirectoryUserToBlock { reason })?;

        self.records.register(&person, false).await?;
        Ok(person.key)
    }

    /// Revokes the secrets that a blocked person has received, either `at_once` or after their grace period.
    pub(super) async fn end_secrets(&self, key: &str, at_once: bool) -> Result<(), Error> {
        if !at_once {
            self.robots.follow_leavers(self.access).await?;
            return Ok(());
        }

        let account = self.find(key).await?;
        for (name, before) in self.records.scan(View::robots).await? {
            let mut robot = before.clone();
            let is_due =
                |secret: &wire::RobotSecret| secret.until_mono != Some(0) && has_received(&account, &before, secret);
            robot.secret.iter_mut().chain(&mut robot.former).filter(|secret| is_due(secret)).for_each(robots::revoke);
            if robot != before {
                self.robots.set(&name, before.secret, Some(robot), "").await?;
            }
        }
        Ok(())
    }

    pub(crate) async fn unblock(&self, name: &str) -> Result<Details, Error> {
        let Account { key, record } = self.find(name).await?;
        // That block is all that keeps an old line of a password file from working.
        if super::users::is_removed(&record) {
            let next = format!("to use the name again, run `flotillactl account release {}`", shell_word(&key));
            refuse!(Conflict, "the local user {key} was removed: {next}");
        }
        self.records.change(wire::BlockAccount { account: key.clone(), block: None }).await?;
        self.robots.follow_leavers(self.access).await?;
        self.account(&key).await
    }

    /// Releases a name, or those of a source. Returns their number.
    pub(crate) async fn release(&self, name: &str) -> Result<u64, Error> {
        let name = self.normal_name(name);
        let names = match name.strip_suffix(":*").map(str::to_owned) {
            Some(source) => {
                self.records.view().await?;
                self.records.scan(move |view| bound_names(view, &source)).await?
            }
            None => {
                let account = self.find(&name).await?;
                if self.records.metadata.view()?.local_user(&name)?.is_some() {
                    refuse!(Conflict, "{name} is a local user: run `flotillactl user remove` first");
                }
                if self.access.is_in_file(&name).await {
                    let next = "remove the line first; if it belongs to the successor already, use `account unblock`";
                    refuse!(Conflict, "the password file still has {name}: {next}");
                }
                let names = if account.id() == Some(&name) { account.record.names } else { vec![name] };
                for name in &names {
                    self.ensure_nothing_is_granted(name).await?;
                }
                names
            }
        };
        let mut count = 0;
        // Each name can end 100 logins.
        for some in names.chunks(WORK_MAX / 10) {
            count += self.records.change(wire::ReleaseNames { names: some.to_vec() }).await?;
        }
        if count == 0 { Err(Obstacle::NameNotBound.into()) } else { Ok(count) }
    }

    async fn ensure_nothing_is_granted(&self, name: &str) -> Result<(), Error> {
        let (policy, released) = (self.access.newest_policy(), name.to_owned());
        let granted = self.records.scan(move |view| left_behind::granted_to(view, policy.rules(), &released)).await?;
        if granted.is_empty() {
            return Ok(());
        }
        Err(Error::Refused(Refused::Conflict(format!(
            "the next user named {name} would inherit the following, so remove it first: {}",
            granted.join("; ")
        ))))
    }

    /// True if a source of this node could give the name to a person.
    fn could_log_in(&self, name: &str) -> bool {
        let has_source =
            source_of(name).map_or(self.access.known_users().is_some(), |source| self.access.sso().has(source));
        has_source
            && (1..=TEXT_BYTES_MAX).contains(&name.len())
            && !name.contains(|letter: char| letter == '*' || letter.is_control())
    }

    /// A user of the password file needs no record, and neither does somebody who is only known by what they have left behind.
    pub(super) async fn find(&self, name: &str) -> Result<Account, Error> {
        let name = self.normal_name(name);
        let is_in_file = self.access.is_in_file(&name).await;
        let view = self.records.view().await?;
        if let Some(account) = view.account(&name)? {
            return Ok(account);
        }
        let account = Account { key: name, ..Account::default() };
        if is_in_file || !account.key.is_empty() && !received_secrets(&view, &account)?.is_empty() {
            return Ok(account);
        }
        let was_in_file = !account.key.is_empty() && source_of(&account.key).is_none();
        if was_in_file && !left_behind::of_account(&view, self.access.policy().rules(), &account)?.is_empty() {
            return Ok(account);
        }
        let reason = match source_of(&account.key) {
            Some("robot") => "a robot has no account: use flotillactl robot".to_owned(),
            Some(source) if self.access.workloads().has(source) => {
                "a job has no account: change the policy, and use flotillactl login end".to_owned()
            }
            Some(source) if !self.has_source(source) => format!("`auth` of this node has no source named {source}"),
            Some(_) => return Err(Obstacle::UnknownAccount { hint: String::new() }.into()),
            None => return Err(Obstacle::UnknownAccount { hint: self.prefix_advice() }.into()),
        };
        Err(Error::Refused(Refused::NotFound(reason)))
    }
}

/// The names from a source that belong to accounts without a block.
fn bound_names(view: &View, source: &str) -> Result<Vec<String>, metadata::Error> {
    let mut names = Vec::new();
    view.each_account(|account| {
        match account.id() {
            _ if account.record.block.is_some() => {}
            Some(_) => names.extend(account.record.names),
            None if account.record.standing() != Standing::Released => names.push(account.key),
            None => {}
        }
        Ok(())
    })?;
    names.retain(|name| source_of(name) == Some(source));
    Ok(names)
}

fn describe(view: &View, sso: &Sso, account: &Account, is_in_file: bool) -> Result<accounts::Account, metadata::Error> {
    let record = &account.record;
    let (state, reason) = match (&record.block, sso.still_accepts(view, account)) {
        (Some(block), _) => ("blocked", block.reason.clone()),
        _ if is_in_file => ("active", String::new()),
        _ if record.standing() == Standing::Released => ("released", String::new()),
        _ if source_of(account.name()).is_none() => {
            ("refused", "this is neither a local user nor in the password file".to_owned())
        }
        _ if record.source.is_empty() => ("unconfirmed", "no login is recorded".to_owned()),
        (None, Ok(())) => ("active", String::new()),
        (None, Err(NotVerified::Ended(reason))) => ("refused", reason.to_owned()),
        (None, Err(reason)) => ("unconfirmed", reason.to_string()),
    };
    let age = view.mono()?.saturating_sub(record.confirmed_mono);
    Ok(accounts::Account {
        name: account.name().to_owned(),
        id: account.id().map(str::to_owned),
        display_name: Some(record.display_name.clone()).filter(|name| !name.is_empty()),
        former_names: record.names.iter().filter(|name| **name != record.name).cloned().collect(),
        state: state.to_owned(),
        reason: Some(reason).filter(|reason| !reason.is_empty()),
        blocked: record.block.as_ref().map(|block| Time(block.at_wall)),
        confirmed: (!record.source.is_empty()).then(|| Time(clock::wall_ms().saturating_sub(age))),
    })
}

fn has_received(account: &Account, robot: &wire::Robot, secret: &wire::RobotSecret) -> bool {
    let receiver = robots::receiver(robot, secret);
    is_known_as(account, &receiver.account_key) || is_known_as(account, &receiver.name)
}

fn received_secrets(view: &View, account: &Account) -> Result<Vec<ReceivedSecret>, metadata::Error> {
    let mono = view.mono()?;
    let mut all = Vec::new();
    for (name, robot) in view.robots()? {
        for secret in robot.secret.iter().chain(&robot.former).filter(|secret| has_received(account, &robot, secret)) {
            let mut received = ReceivedSecret::default();
            received.robot.clone_from(&name);
            received.allow.clone_from(&robot.allow);
            received.received = secret.receiver.as_ref().map(|receiver| Time(receiver.at_wall));
            received.is_former = robot.former.as_ref() == Some(secret);
            received.expired = robots::has_ended(secret, mono);
            received.expires = if received.expired { None } else { robots::end_of(secret, mono) };
            all.push(received);
        }
    }
    Ok(all)
}
