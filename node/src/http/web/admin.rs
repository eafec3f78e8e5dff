//! Requests for the pages of admins. Each form is one operation, which checks the caller's role and writes the audit log.

use super::operations::Page;
use crate::{
    auth::{Role, plan::OwnershipEffects},
    http::{body::Body, error::Error},
    registry,
    ui::{
        Markup,
        admin::{AdminPage, EventSearch, Section},
        namespace::table,
    },
};
use flotilla_proto::admin::Refused;
use flotilla_proto::admin::{
    Event,
    accounts::{BlockAccount, Details, ListAccounts, ReleaseName, ShowAccount, UnblockAccount},
    namespaces::GetNamespace,
    overview::{DescribeNamespaces, NamespaceTable},
    ownership::{CreateNamespace, DeleteNamespace, SetNamespaceQuota, TransferNamespace},
    remotes::ListRemotes,
    replication::{GetReplication, Order, PlanReplication, SteerReplication},
    requests::{GetCollection, GetEvents, GetProxy, PurgeProxy, SetCollection},
    running::{ListRunningImages, ListSources},
    storage::GetStorage,
};
use http::{Response, StatusCode};

pub(super) const INCOMPLETE: Error = Error::Parameter("the form is incomplete; reload the page and try again");
/// Number of events in a page, and of requests in which it looks for them.
const EVENTS_MAX: usize = 100;
const EVENT_REQUESTS_MAX: usize = 20;

type Answer = Result<Response<Body>, Error>;

impl Page<'_> {
    pub(super) async fn admin(&self, section: Section) -> Answer {
        match section {
            Section::Accounts => self.accounts().await,
            Section::Users => self.users().await,
            Section::Policy => self.policy().await,
            Section::Cache => self.cache().await,
            Section::Replication => self.replication().await,
            Section::Storage => self.storage().await,
            Section::Collection => self.collection().await,
            Section::Running => self.running().await,
            Section::Events => self.events().await,
            Section::Git => self.git().await,
            Section::Ownership => self.ownership().await,
        }
    }

    pub(super) fn is_admin(&self) -> bool {
        self.call.http_server.access().policy().role(self.caller) == Role::Admin
    }

    pub(super) fn is_ticked(&self, name: &str) -> bool {
        !self.field(name).is_empty()
    }

    fn optional(&self, name: &str) -> Option<String> {
        Some(self.field(name)).filter(|text| !text.is_empty())
    }

    fn owners(&self) -> Vec<String> {
        self.field("owners").lines().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned).collect()
    }

    pub(super) async fn show_section(
        &self,
        section: Section,
        error: Option<Error>,
        write: impl FnOnce(&AdminPage<'_>) -> Markup + Send + 'static,
    ) -> Answer {
        let edits = self.is_admin();
        let is_change = self.is_post;
        let sent = self.form.pairs().collect();
        self.show(error, move |frame, failure| write(&AdminPage { frame, section, edits, is_change, failure, sent }))
            .await
    }

    /// The table of namespaces. A `POST` creates one.
    pub(super) async fn namespaces(&self) -> Answer {
        let creation = CreateNamespace {
            namespace: self.field("namespace"),
            owners: self.owners(),
            quota: self.optional("quota"),
        };
        let mut error = None;
        if self.is_post {
            match self.ask(creation.clone()).await {
                Ok(change) => return self.show_changed(creation.namespace, change).await,
                Err(refusal) => error = Some(refusal),
            }
        }

        let text = self.field("text");
        let found = match self.ask(DescribeNamespaces { text: text.clone(), cursor: self.field("cursor") }).await {
            // Without a leader both requests fail, and the form must keep its input.
            Err(_) if error.is_some() && self.is_admin() => NamespaceTable::default(),
            found => found?,
        };
        let creation = self.is_admin().then_some(creation);
        self.show(error, move |frame, failure| table::page(frame, &text, &found, creation.as_ref(), failure)).await
    }

    async fn show_changed(&self, name: String, change: OwnershipEffects) -> Answer {
        self.show_section(Section::Ownership, None, move |page| page.changed_ownership(&name, &change)).await
    }

    async fn ownership(&self) -> Answer {
        let name = self.field("namespace");
        let has_preview = self.is_post && self.field("action") != "quota";
        let mut shows_preview = has_preview && !self.is_ticked("confirmed");
        let mut error = None;
        if self.is_post && !shows_preview {
            match self.change_ownership(name.clone(), false).await {
                Ok(change) => return self.show_changed(name, change).await,
                Err(refusal) => {
                    shows_preview = has_preview && matches!(refusal, Error::Operation(Refused::Outdated(_)));
                    error = Some(refusal);
                }
            }
        }

        if shows_preview {
            match self.change_ownership(name.clone(), true).await {
                Ok(change) => {
                    let fields =
                        ["action", "namespace", "owners", "keep_team", "force"].map(|field| (field, self.field(field)));
                    let write = move |page: &AdminPage<'_>| page.confirm_ownership(&name, &fields, &change);
                    return self.show_section(Section::Ownership, error, write).await;
                }
                Err(refusal) => error = Some(refusal),
            }
        }

        let settings = self.ask(GetNamespace { namespace: name }).await?;
        if settings.exists == Some(false) && !self.is_post {
            let page = crate::ui::namespace::missing(self.frame, &settings, self.is_admin());
            return Ok(super::call::html(http::StatusCode::NOT_FOUND, page));
        }
        self.show_section(Section::Ownership, error, move |page| page.ownership(&settings)).await
    }

    async fn change_ownership(&self, namespace: String, dry_run: bool) -> Result<OwnershipEffects, Error> {
        let plan = self.optional("plan").filter(|_| !dry_run);
        match self.field("action").as_str() {
            "quota" => self.ask(SetNamespaceQuota { namespace, quota: self.field("quota") }).await,
            "delete" => self.ask(DeleteNamespace { namespace, force: self.is_ticked("force"), plan, dry_run }).await,
            "transfer" => {
                let keep_team = self.is_ticked("keep_team");
                self.ask(TransferNamespace { namespace, owners: self.owners(), keep_team, plan, dry_run }).await
            }
            _ => Err(INCOMPLETE),
        }
    }

    async fn accounts(&self) -> Answer {
        let mut error = None;
        if self.is_post {
            let account = self.field("account");
            match self.change_account(account.clone()).await {
                Ok(()) if self.field("action") == "release" => return Ok(self.go_to(&Section::Users.path())),
                Ok(()) => {
                    return Ok(super::see_other(
                        &self.frame.query(&Section::Accounts.path(), &[("account", &account)]),
                    ));
                }
                Err(refusal) => error = Some(refusal),
            }
        }

        let shows_account = !self.is_post || self.is_ticked("on_account_page");
        if shows_account && let Some(account) = self.optional("account") {
            let details = self.account_details(&account).await?;
            return self.show_section(Section::Accounts, error, move |page| page.account(&details)).await;
        }

        let request = ListAccounts { text: self.field("text") };
        let list = self.ask(request.clone()).await?;
        self.show_section(Section::Accounts, error, move |page| page.accounts(&request.text, &list)).await
    }

    pub(super) async fn account_details(&self, name_or_id: &str) -> Result<Details, Error> {
        let mut request = ShowAccount::default();
        name_or_id.clone_into(&mut request.account);
        self.ask(request).await
    }

    pub(super) async fn is_own_account(&self, name_or_id: &str) -> bool {
        let details = self.account_details(name_or_id).await;
        details.is_ok_and(|details| self.caller.name() == Some(&details.account.name))
    }

    async fn change_account(&self, account: String) -> Result<(), Error> {
        match self.field("action").as_str() {
            "block" if self.is_own_account(&account).await => {
                Err(Error::Parameter("you cannot block your own account; ask another admin"))
            }
            "block" => {
                let request = BlockAccount {
                    account,
                    reason: self.field("reason"),
                    ends_secrets: self.is_ticked("ends_secrets"),
                    force: self.is_ticked("force"),
                };
                self.ask(request).await.map(drop)
            }
            "release" => self.ask(ReleaseName { name: account }).await.map(drop),
            "unblock" => {
                let request = UnblockAccount { account };
                self.ask(request).await.map(drop)
            }
            _ => Err(INCOMPLETE),
        }
    }

    async fn cache(&self) -> Answer {
        let mut error = None;
        if self.is_post {
            // Without a name, this would empty the whole cache.
            match self.ask(PurgeProxy { name: Some(self.optional("name").ok_or(INCOMPLETE)?), force: false }).await {
                Ok(_) => return Ok(self.go_to(&Section::Cache.path())),
                Err(refusal) => error = Some(refusal),
            }
        }
        let status = match self.ask(GetProxy {}).await {
            Err(Error::Operation(Refused::Disabled(no_upstreams))) => Err(no_upstreams),
            status => Ok(status?),
        };
        let remotes = self.ask(ListRemotes {}).await?;
        self.show_section(Section::Cache, error, move |page| page.cache(&status, &remotes)).await
    }

    async fn replication(&self) -> Answer {
        let mut error = None;
        if self.is_post {
            let order = match self.field("action").as_str() {
                "pause" => Order::Pause,
                "resume" => Order::Resume,
                "run" => Order::Run { overwrite: false, delete: false },
                _ => return Err(INCOMPLETE),
            };
            match self.ask(SteerReplication { rule: Some(self.field("rule")), order }).await {
                Ok(_) => return Ok(self.go_to(&Section::Replication.path())),
                Err(refusal) => error = Some(refusal),
            }
        } else if let Some(rule) = self.optional("plan") {
            match self.ask(PlanReplication { rule: Some(rule.clone()), ..PlanReplication::default() }).await {
                Ok(plan) => {
                    let write = move |page: &AdminPage<'_>| page.replication_plan(&rule, &plan);
                    return self.show_section(Section::Replication, None, write).await;
                }
                Err(refusal) => error = Some(refusal),
            }
        }

        let replication = self.ask(GetReplication {}).await?;
        let remotes = self.ask(ListRemotes {}).await?;
        self.show_section(Section::Replication, error, move |page| page.replication(&replication, &remotes)).await
    }

    async fn git(&self) -> Answer {
        let remotes = self.ask(ListRemotes {}).await?;
        self.show_section(Section::Git, None, move |page| page.git(&remotes)).await
    }

    async fn running(&self) -> Answer {
        let Some(source) = self.optional("source") else {
            let sources = self.ask(ListSources {}).await?;
            return self.show_section(Section::Running, None, move |page| page.running_sources(&sources)).await;
        };

        let images = self.ask(ListRunningImages { source: source.clone() }).await?;
        let filter = self.field("text");
        self.show_section(Section::Running, None, move |page| page.running_images(&source, &filter, &images)).await
    }

    async fn storage(&self) -> Answer {
        let request = GetStorage { namespace: self.field("namespace"), compare: self.is_ticked("compare") };
        let reason = match self.ask(request.clone()).await {
            Ok(storage) => {
                return self.show_section(Section::Storage, None, move |page| page.storage(&request, &storage)).await;
            }
            // Other pages hide the cause of an internal error. Only admins and auditors get this far, and they need it.
            Err(Error::Registry(registry::Error::Internal(reason))) => reason,
            Err(error) => return Err(error),
        };

        let mut response = self.show_section(Section::Storage, None, move |page| page.storage_failure(&reason)).await?;
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
        Ok(response)
    }

    async fn collection(&self) -> Answer {
        let mut error = None;
        if self.is_post {
            let request = SetCollection {
                mode: self.field("mode"),
                reason: self.field("reason"),
                expected_since_wall: self.number("since").ok(),
            };
            match self.ask(request).await {
                Ok(_) => return Ok(self.go_to(&Section::Collection.path())),
                Err(refusal) => error = Some(refusal),
            }
        }
        let collection = self.ask(GetCollection {}).await?;
        self.show_section(Section::Collection, error, move |page| page.collection(&collection)).await
    }

    async fn events(&self) -> Answer {
        let mut search = EventSearch {
            since: self.form.get("since").map_or_else(|| "1h".to_owned(), |since| since.trim().to_owned()),
            repository: self.field("repository"),
            text: self.field("text"),
            ..EventSearch::default()
        };
        let error = match self.find_events(&mut search).await {
            Err(bad_input @ Error::Operation(_)) => Some(bad_input),
            found => found.map(|()| None)?,
        };
        self.show_section(Section::Events, error, move |page| page.events(&search)).await
    }

    async fn find_events(&self, search: &mut EventSearch) -> Result<(), Error> {
        let text = search.text.to_lowercase();
        let is_wanted = |event: &Event| {
            let image = format!("{}:{}", event.repository, event.tag);
            let fields = [&event.event, &image, &event.digest, &event.by.name, &event.detail];
            let is_step_of_push = event.object == "blob" && event.event != "delete";
            !is_step_of_push && fields.iter().any(|field| field.to_lowercase().contains(&text))
        };

        let mut asked = GetEvents {
            since: Some(search.since.clone()).filter(|since| !since.is_empty()),
            newest_first: true,
            before: self.number("before").ok(),
            repository: self.optional("repository"),
        };

        for _ in 0..EVENT_REQUESTS_MAX {
            let page = self.ask(asked.clone()).await?;
            search.dropped = page.gap.map_or(0, |gap| gap.events);
            search.events.extend(page.events.into_iter().filter(is_wanted));
            search.next = page.more.then_some(page.cursor);
            asked.before = Some(page.cursor);
            if !page.more || search.events.len() > EVENTS_MAX {
                break;
            }
        }

        if search.events.len() > EVENTS_MAX {
            search.events.truncate(EVENTS_MAX);
            search.next = search.events.last().map(|event| event.cursor);
        }
        Ok(())
    }
}
