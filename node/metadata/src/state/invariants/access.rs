//! Invariants of the policy, robots, accounts and logins.

use super::{Check, Checked, count};
use crate::state::levels;
use crate::state::{
    access::secret_keys,
    accounts::{account_key, person_key},
    keys::{Table, key},
    login_key,
    records::{decode, get, scan},
};
use flotilla_proto::wire::metadata as wire;
use std::collections::BTreeSet;

impl Check<'_> {
    pub(super) fn access(&mut self) -> Checked {
        let cluster: wire::Cluster = get(self.tables, &key(Table::Cluster, &[]))?.unwrap_or_default();
        let noted = cluster.access.unwrap_or_default();
        let policy: Option<wire::Policy> = get(self.tables, &key(Table::Policy, &[]))?;
        let found = wire::Access {
            policy_version: policy.map_or(0, |policy| policy.version),
            robots: count(self.tables, Table::Robot, &[])?,
            logins: count(self.tables, Table::Login, &[])?,
            names: count(self.tables, Table::AccountName, &[])?,
            ..noted
        };
        self.expect(noted == found, || format!("the cluster has noted {noted:?}, but its records are {found:?}"));
        self.accounts(&cluster)?;
        self.robot_secrets()?;
        self.namespaces(&cluster)?;
        for (entry, _) in scan(self.tables, Table::WorkloadLogin, &[], usize::MAX)? {
            let record = entry.splitn(2, |byte| *byte == 0).nth(1).unwrap_or_default();
            let login: Option<wire::Login> = get(self.tables, record)?;
            self.expect(login.is_some_and(|login| !login.revoked), || {
                "an ended login counts for its workload".to_owned()
            });
        }
        Ok(())
    }

    fn accounts(&mut self, cluster: &wire::Cluster) -> Checked {
        let mut names = 0;
        for (entry, value) in scan(self.tables, Table::Person, &[], usize::MAX)? {
            let account = String::from_utf8_lossy(&entry[1..]);
            let person: wire::Person = decode(&entry, value)?;
            let may_stay = !person.logins.is_empty() || levels::ACCOUNTS.applies(cluster);
            self.expect(may_stay, || format!("the person {account} has no login"));
            for id in &person.logins {
                let login: wire::Login = get(self.tables, &login_key(id))?.unwrap_or_default();
                self.expect(account_key(self.tables, &login.name)? == account, || {
                    format!("a login of {account} is missing")
                });
                self.expect(person.block.is_none() || login.revoked, || {
                    format!("{account} is blocked, but has a login")
                });
            }
            for name in &person.names {
                let is_bound =
                    account_key(self.tables, name)? == account && self.tables.get(&person_key(name))?.is_none();
                self.expect(is_bound, || format!("the name {name} is not bound to {account} alone"));
                names += 1;
            }
        }
        self.expect(names == cluster.access.unwrap_or_default().names, || "a bound name has no account".to_owned());
        Ok(())
    }

    fn namespaces(&mut self, cluster: &wire::Cluster) -> Checked {
        let noted = cluster.namespaces.unwrap_or_default();
        let mut found = wire::Namespaces {
            documents: count(self.tables, Table::Document, &[])?,
            webhooks: count(self.tables, Table::Webhook, &[])?,
            retention_rules: 0,
            ..noted
        };
        for (entry, value) in scan(self.tables, Table::Namespace, &[], usize::MAX)? {
            let record: wire::Namespace = decode(&entry, value)?;
            let document: wire::Policy = get(self.tables, &key(Table::Document, &[&entry[1..]]))?.unwrap_or_default();
            self.expect(record.version == document.version, || "a namespace lacks its document".to_owned());
            found.documents = found.documents.saturating_sub(u64::from(record.deleted));
            found.retention_rules += document.keep.unwrap_or_default().retention.len() as u64;
        }
        self.expect(noted == found, || format!("the cluster has noted {noted:?}, but its records are {found:?}"));
        Ok(())
    }

    fn robot_secrets(&mut self) -> Checked {
        let mut expected = BTreeSet::new();
        for (entry, value) in scan(self.tables, Table::Robot, &[], usize::MAX)? {
            expected
                .extend(secret_keys(&decode(&entry, value)?).into_iter().map(|secret| (secret, entry[1..].to_vec())));
        }
        let found = BTreeSet::from_iter(scan(self.tables, Table::RobotSecret, &[], usize::MAX)?);
        self.expect(found == expected, || "the index of secrets differs from the robots".to_owned());
        Ok(())
    }
}
