//! The names that the home has bound to accounts. The standby gets them with the blocks, so that a leaver's name, and with it their
//! rights, do not pass to a namesake there.

use super::Sites;
use crate::registry::Error;
use bytes::Bytes;
use flotilla_metadata::{View, query::Account};
use flotilla_proto::{
    metadata::{ACCOUNT_NAMES_MAX, WORK_MAX},
    wire::{metadata as wire, site::BoundNames},
};
use prost::Message as _;
use sha2::{Digest as _, Sha256};

/// Number of names that one command releases or binds. A release can end 100 logins, and a binding repeats an account's groups.
const STEP: usize = WORK_MAX / 40;

/// `None` for an account without an id, which has no bound names.
pub(super) fn of_account(account: &Account) -> Option<BoundNames> {
    let mut names = account.record.names.clone();
    // `false` comes first, so the present name ends up last.
    names.sort_by_key(|name| name == account.name());
    Some(BoundNames { id: account.id()?.to_owned(), names })
}

pub(super) fn hash(accounts: &[BoundNames]) -> Bytes {
    let mut hash = Sha256::new();
    for account in accounts {
        hash.update(account.encode_length_delimited_to_vec());
    }
    hash.finalize().to_vec().into()
}

/// The changes that give this site the bindings of the home. Those of people who have only logged in here stay.
#[derive(Default)]
struct Difference {
    /// Names that the home has released, or has bound to another account.
    released: Vec<String>,
    /// For each account, the names to bind in their order. The last one becomes its present name.
    missing: Vec<BoundNames>,
}

impl Difference {
    fn read(view: &View, home: Vec<BoundNames>) -> Result<Self, Error> {
        let mut difference = Self::default();
        for BoundNames { id, mut names } in home {
            names.truncate(ACCOUNT_NAMES_MAX);
            let bound_here = view.account(&id)?.map(|own| own.record.names).unwrap_or_default();
            let Some(present) = names.last().cloned() else {
                difference.released.extend(bound_here);
                continue;
            };

            // This account lacks the remaining names, so whoever has one of them is another account.
            names.retain(|name| !bound_here.contains(name));
            for name in &names {
                let has_other_holder = view.account(name)?.is_some_and(|holder| holder.id().is_some());
                difference.released.extend(has_other_holder.then(|| name.clone()));
            }

            // Each binding also renames the account, so the last one must be that of its present name.
            if names.last().is_some_and(|last| *last != present) {
                names.push(present);
            }
            if !names.is_empty() {
                difference.missing.push(BoundNames { id, names });
            }
        }
        Ok(difference)
    }
}

/// Gives an account a name, and keeps all else that this site knows about it. The directory or provider fills in the rest at the first login.
fn binding(view: &View, id: &str, name: &str) -> Result<wire::AccountUpdate, Error> {
    let known = view.account(id)?.map(|account| account.record).unwrap_or_default();
    let wire::Person { display_name, groups, source, password_stamp, lookup, standing, .. } = known;
    Ok(wire::AccountUpdate {
        key: id.to_owned(),
        revision: view.cluster()?.access.unwrap_or_default().revision,
        standing,
        profile: Some(wire::Profile { name: name.to_owned(), display_name, groups, source, password_stamp, lookup }),
        ..Default::default()
    })
}

impl Sites {
    pub(super) async fn bind_names(&self, home: Vec<BoundNames>) -> Result<(), Error> {
        let view = self.registry.view().await?;
        let Difference { released, missing } =
            self.registry.threads().in_turn(move || Difference::read(&view, home)).await??;

        for names in released.chunks(STEP) {
            self.registry.change(wire::ReleaseNames { names: names.to_vec() }).await?;
        }

        // A command takes only one update for each account. So all accounts get their first name, then their second, and so on.
        for round in 0..=ACCOUNT_NAMES_MAX {
            let due: Vec<(&String, &String)> =
                missing.iter().filter_map(|account| Some((&account.id, account.names.get(round)?))).collect();
            for some in due.chunks(STEP) {
                let view = self.registry.metadata().view()?;
                let updates = some.iter().map(|(id, name)| binding(&view, id, name)).collect::<Result<_, _>>()?;
                drop(view);
                self.registry.change(wire::UpdateAccounts { updates }).await?;
            }
        }
        Ok(())
    }
}
