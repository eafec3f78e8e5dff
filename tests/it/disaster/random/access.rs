//! Grants and revocations. Each has a robot and a repository of its own, so no later grant brings back what was revoked.

use super::{
    history::{Access, Revocation},
    site::{Expectation, Site},
};
use crate::access::{apply, basic};
use anyhow::{Result, ensure};
use flotilla_tests::http::{Client, empty, full};
use http::Method;
use serde_json::{Value, json};

const INDEX: &str = "application/vnd.oci.image.index.v1+json";

impl Access {
    fn name(self) -> String {
        format!("vault{}", self.number)
    }

    fn path(self) -> String {
        format!("/v2/{}/manifests/v1", self.name())
    }
}

impl Site {
    pub(super) async fn grant(&mut self, access: Access) {
        let is_public = access.revocation == Revocation::MakePrivate;
        self.apply_policy(is_public.then_some(access)).await;

        let (name, rights) = (access.name(), format!("{}:pull,push", access.name()));
        let created = self.node().ask(&["robot", "create", &name, "--allow", &rights, "--json"]).await;
        let robot = basic(&name, serde_json::from_str::<Value>(&created).unwrap()["secret"].as_str().unwrap());

        // An empty index has no blobs, so no damage in a store can hide that it is served.
        let index = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": []}).to_string();
        let (client, fields) = (self.node().client(), [("authorization", robot.as_str()), ("content-type", INDEX)]);
        client.send_body(Method::PUT, &access.path(), &fields, full(index.into())).await.unwrap().expect(201).unwrap();

        self.logins.insert(access, (!is_public).then_some(robot));
        assert!(self.is_served(&client, access).await.unwrap());
    }

    pub(super) async fn revoke(&mut self, access: Access) {
        let name = access.name();
        match access.revocation {
            Revocation::DeleteRobot => _ = self.node().ask(&["robot", "delete", &name]).await,
            Revocation::RotateSecret => _ = self.node().ask(&["robot", "rotate", &name, "--overlap", "0"]).await,
            Revocation::EditRobot => _ = self.node().ask(&["robot", "edit", &name, "--allow", "other:pull"]).await,
            Revocation::MakePrivate => self.apply_policy(None).await,
        }
        self.revocations.insert(access, Expectation::Acknowledged);
    }

    /// The images of all other steps need no login.
    async fn apply_policy(&mut self, public: Option<Access>) {
        let mut rules = vec![json!({"repositories": "team/**", "users": "$all", "rights": ["push", "delete"]})];
        rules.extend(public.map(|access| json!({"repositories": access.name(), "users": "$all", "rights": "pull"})));
        apply(self.node(), json!({ "rules": rules }).to_string()).await;
    }

    async fn is_served(&self, client: &Client, access: Access) -> Result<bool> {
        let login = self.logins[&access].as_deref().map(|login| ("authorization", login));
        let fields = Vec::from_iter(login.into_iter().chain([("accept", INDEX)]));
        Ok(client.send_body(Method::GET, &access.path(), &fields, empty()).await?.status == 200)
    }

    /// Fails if the node at this address serves a caller whose access was revoked.
    pub(super) async fn ensure_revocations_hold(&self, address: &str) -> Result<()> {
        for (access, _) in self.revocations.iter().filter(|(_, expectation)| **expectation != Expectation::Optional) {
            let is_served = self.is_served(&Client::new([address]), *access).await.unwrap_or(false);
            ensure!(!is_served, "{access:?} was revoked, but {address} serves it");
        }
        Ok(())
    }

    /// Revokes access, and restores the time before that on the first node. The others lose their disks.
    pub(super) async fn revoke_and_restore(&mut self, access: Access) {
        self.wait_for_backups().await;
        let before = self.status().await.unwrap().applied_index.to_string();
        self.revoke(access).await;

        for node in &mut self.cluster.nodes {
            node.stop().await.unwrap();
        }
        (0..self.topology.nodes).for_each(|number| self.cluster.wipe(number).unwrap());
        let (code, output) = self.cluster.nodes[0].command("restore", &["--force", "--at", &before]).await;
        assert_eq!(code, 0, "{output}");
    }
}
