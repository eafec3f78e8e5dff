//! Limits on the number of logins.

use super::*;
use flotilla_metadata::state::apply;
use flotilla_proto::metadata::{SHARED_LOGINS_MAX, WORKLOAD_LOGINS_MAX, operation};

fn begin(name: &str) -> wire::BeginLogin {
    let id = Some(wire::LoginId { random: rand::random::<[u8; 16]>().to_vec().into(), until_mono: 1 << 40 });
    wire::BeginLogin {
        id,
        login: Some(wire::Login { name: name.to_owned(), ..Default::default() }),
        ..Default::default()
    }
}

impl Stage {
    fn add_logins(&self, names: impl Iterator<Item = String>) {
        let operations =
            names.map(|name| operation(Default::default(), 0, Command::BeginLogin(begin(&name)))).collect();
        self.cluster.metadata.corrupt(|tables| drop(apply(tables, 1, &wire::Batch { operations }).unwrap()));
    }

    fn login_records(&self) -> u64 {
        self.cluster.metadata.view().unwrap().cluster().unwrap().access.unwrap().logins
    }
}

#[tokio::test]
async fn a_job_replaces_only_its_own_logins() {
    let stage = Stage::usual().await;
    let oldest = stage.login(&stage.job(&github("pay", "main"))).await;
    let other = stage.login(&stage.job(&github("pay", "main2"))).await;
    stage.add_logins(std::iter::repeat_n("ci:repo:acme/pay:ref:refs/heads/main".to_owned(), WORKLOAD_LOGINS_MAX + 5));
    assert_eq!(stage.login_records(), WORKLOAD_LOGINS_MAX as u64 + 1);
    stage.refresh(&oldest["refresh_token"]).await.expect(401);
    stage.refresh(&other["refresh_token"]).await.expect(200);
    stage.is_consistent();
}

#[tokio::test]
async fn jobs_leave_room_for_people_and_ended_logins_free_their_places() {
    let stage = Stage::usual().await;
    let logins = stage.cluster.access.logins().unwrap();
    let job = stage.job(&github("pay", "main"));
    stage.add_logins((0..SHARED_LOGINS_MAX).map(|number| format!("ci:{}", number / 4)));
    assert_eq!(stage.login(&job).await.get("refresh_token"), None);
    assert!(logins.problem().unwrap().contains("further jobs get none"));

    let profile = Some(wire::Profile { name: "ldap:ann".to_owned(), ..Default::default() });
    let updates = vec![wire::AccountUpdate { key: "id/ldap:1".to_owned(), profile, ..Default::default() }];
    let login = wire::BeginLogin {
        account_key: "id/ldap:1".to_owned(),
        person: Some(wire::Person::default()),
        ..begin("ldap:ann")
    };
    for command in [Command::UpdateAccounts(wire::UpdateAccounts { updates }), Command::BeginLogin(login)] {
        stage.cluster.metadata.apply(command).unwrap();
    }
    assert_eq!(stage.login_records(), SHARED_LOGINS_MAX + 1);

    assert_eq!(logins.end("ci:7").await.unwrap().count, 4);
    assert!(stage.login(&job).await["refresh_token"].is_string() && logins.problem().is_none());
    stage.cluster.metadata.corrupt(|tables| hand_over(tables, 1, wire::Store::default()).unwrap());
    logins.make_room().await.unwrap();
    assert_eq!(stage.login_records(), 0);
    stage.is_consistent();
}
