//! The marker `flotilla.json` in the root of a store. It names the cluster that owns the store (`fencing`).

use anyhow::Context;
use bytes::Bytes;
use flotilla_blobstore::{BlobStore, Key};
use flotilla_metadata::{MetadataStore, View};
use flotilla_proto::wire::metadata as wire;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The content of `flotilla.json`. Markers of one owner are equal, whatever its kind and the role of the store.
#[derive(Clone, Debug, Eq, Serialize, Deserialize)]
pub(crate) struct Marker {
    pub(crate) cluster_id: String,
    pub(crate) incarnation: String,
    pub(crate) token: String,
    /// `None` in markers of versions that do not know this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) kind: Option<Kind>,
    #[serde(default, skip_serializing_if = "Role::is_original")]
    pub(crate) role: Role,
}

/// The part of a store among those that its registry has had (`roles`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Role {
    /// Grows whenever another store becomes the first one.
    pub(crate) generation: u64,
    /// A name of the registry that restores do not change. May be empty.
    pub(crate) registry: String,
    /// Set in a second store: a random id, by which nodes tell that they all see the same one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) copy: Option<u64>,
    /// Set until the leader has looked for all objects in a new first store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) unchecked: Option<Unchecked>,
}

/// Reason why a first store may lack objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Unchecked {
    /// Some may only be in the second store: the last ones after a switch, and many while a replaced store is refilled.
    Switch,
    /// The second store has another history. No image changes until an operator has chosen one. Earlier releases read this
    /// as `Loss`.
    Conflict,
    /// They may be lost. No manifest is accepted until it is known which.
    #[serde(other)]
    Loss,
}

impl Role {
    fn is_original(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn is_copy(&self) -> bool {
        self.copy.is_some()
    }

    /// The role of a store after a restore or a recovery. `owner` is its marker until then, and `recorded` the generation in the
    /// metadata. A copy becomes the first store.
    pub(crate) fn succeeding(owner: Option<&Marker>, recorded: u64) -> Self {
        let before = owner.map(|owner| owner.role.clone()).unwrap_or_default();
        let generation = before.generation.max(recorded);
        match before.is_copy() {
            true => Self { generation: generation + 1, copy: None, unchecked: Some(Unchecked::Loss), ..before },
            false => Self { generation, ..before },
        }
    }
}

/// Kind of the owner of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    /// A single node without a volume. The archive has every change that it has acknowledged.
    Ephemeral,
    /// Nodes whose disks may have changes that the archive lacks.
    #[serde(other)]
    Durable,
}

/// Error for a marker that cannot be parsed.
#[derive(Debug, thiserror::Error)]
#[error("flotilla.json is damaged; if there is no good copy, delete it and run `flotilla restore`")]
pub(crate) struct Damaged;

impl Marker {
    /// Like [`Marker::read`], but a damaged marker counts as missing.
    pub(crate) async fn read_intact(blobs: &dyn BlobStore) -> anyhow::Result<Option<Self>> {
        Self::read(blobs).await.or_else(|error| if error.is::<Damaged>() { Ok(None) } else { Err(error) })
    }

    /// Reads the marker of a store. `None` if there is none.
    pub(crate) async fn read(blobs: &dyn BlobStore) -> anyhow::Result<Option<Self>> {
        let text = blobs.read_marker().await?;
        text.map(|text| Self::parse(&text)).transpose()
    }

    pub(crate) fn parse(text: &[u8]) -> anyhow::Result<Self> {
        serde_json::from_slice(text).context(Damaged)
    }

    /// True for the first store of the cluster with the record `store`.
    pub(crate) fn is_of(&self, store: &wire::Store) -> bool {
        self.names_owner_of(store) && !self.role.is_copy() && self.role.generation >= store.generation
    }

    pub(crate) fn has_conflict(&self) -> bool {
        self.role.unchecked == Some(Unchecked::Conflict)
    }

    /// True if the cluster with the record `store` was recovered from a state before this store became the first one.
    pub(crate) fn shows_missed_switch(&self, store: &wire::Store) -> bool {
        self.is_earlier(store) && !self.role.is_copy() && self.role.generation > store.generation
    }

    /// True if both are of one registry, though perhaps from before and after a restore.
    pub(crate) fn is_related(&self, other: &Self) -> bool {
        let has_same_name = !self.role.registry.is_empty() && self.role.registry == other.role.registry;
        self == other
            || has_same_name
            || other.descends_from(&self.to_record())
            || self.descends_from(&other.to_record())
    }

    /// True if it names the cluster with this record, whatever the role of the store.
    pub(crate) fn names_owner_of(&self, record: &wire::Store) -> bool {
        *self == record.clone().into()
    }

    /// True if its registry was founded by the cluster with this record, or by one that this cluster was restored from.
    pub(crate) fn descends_from(&self, record: &wire::Store) -> bool {
        let mut founders = record.earlier.iter().map(|place| &place.cluster_id).chain([&record.cluster_id]);
        founders.any(|founder| View::site_id_of(founder) == self.role.registry)
    }

    /// The record that its owner has, as far as the marker shows it.
    pub(crate) fn to_record(&self) -> wire::Store {
        let Self { cluster_id, incarnation, token, role, .. } = self.clone();
        wire::Store { cluster_id, incarnation, token, generation: role.generation, marked: true, earlier: Vec::new() }
    }

    /// Writes the marker to a store and replaces the present one.
    pub(crate) async fn write(&self, blobs: &dyn BlobStore) -> anyhow::Result<()> {
        let text = serde_json::to_vec_pretty(self).context("marker")?;
        Ok(blobs.write_marker(Bytes::from(text)).await?)
    }

    /// The marker with this kind of owner.
    pub(crate) fn of_kind(self, kind: Kind) -> Self {
        Self { kind: Some(kind), ..self }
    }

    /// True if the cluster that owns `store` has replaced this marker in a recovery. Some stores still return it for a while.
    pub(crate) fn is_earlier(&self, store: &wire::Store) -> bool {
        let mut earlier = store.earlier.iter();
        earlier.any(|place| place.cluster_id == self.cluster_id && place.incarnation == self.incarnation)
    }
}

impl PartialEq for Marker {
    fn eq(&self, other: &Self) -> bool {
        (&self.cluster_id, &self.incarnation, &self.token) == (&other.cluster_id, &other.incarnation, &other.token)
    }
}

impl From<wire::Store> for Marker {
    fn from(store: wire::Store) -> Self {
        let role = Role { generation: store.generation, ..Role::default() };
        Self { cluster_id: store.cluster_id, incarnation: store.incarnation, token: store.token, kind: None, role }
    }
}

/// The right of a cluster to write to its secondary store. Clones share it.
#[derive(Clone)]
pub(crate) struct Claim {
    pub(crate) store: Arc<dyn BlobStore>,
    /// The id of the copy in its marker.
    pub(crate) copy_id: u64,
    owner: Marker,
    lost: CancellationToken,
}

impl Claim {
    pub(crate) const LOST: &str = "its marker flotilla.json is gone or has changed";

    pub(crate) fn new(store: Arc<dyn BlobStore>, owner: Marker, copy_id: u64) -> Self {
        Self { store, copy_id, owner, lost: CancellationToken::new() }
    }

    /// Reads the marker, and fails unless it is still that of this claim. Call it before writes and deletes.
    pub(crate) async fn ensure_holds(&self) -> anyhow::Result<()> {
        let found = Marker::read_intact(&*self.store).await?;
        if found.is_some_and(|found| found == self.owner && found.role.copy == Some(self.copy_id)) {
            return Ok(());
        }
        self.lost.cancel();
        anyhow::bail!(Self::LOST)
    }

    /// Waits until any holder of the claim has found another marker.
    pub(crate) async fn lost(&self) {
        self.lost.cancelled().await;
    }
}

/// Key of a short-lived object by which a node shows that it can write to the store of this cluster.
pub(crate) fn proof_key(store: &wire::Store, id: u64) -> anyhow::Result<Key> {
    Ok(Key::archived(&format!("{}{}/{}/proof/{id:016x}", Key::ARCHIVE, store.cluster_id, store.incarnation))?)
}

/// True if the store has the marker that the metadata records.
pub(crate) async fn is_ours(metadata: &dyn MetadataStore, blobs: &dyn BlobStore) -> anyhow::Result<bool> {
    let marker = Marker::read_intact(blobs).await.context("cannot read the store's marker")?;
    let store = metadata.view()?.cluster()?.store.context("the identity of the blob store is not recorded yet")?;
    Ok(marker.is_some_and(|marker| marker.is_of(&store)))
}

/// Fails unless the store's marker matches the metadata. A blob must not be marked as suspect because a wrong store lacks it, and
/// after a recovery of the cluster, its old nodes must not delete objects of the new one.
pub(crate) async fn ensure_ours(metadata: &dyn MetadataStore, blobs: &dyn BlobStore) -> anyhow::Result<()> {
    anyhow::ensure!(
        is_ours(metadata, blobs).await?,
        "the store's marker is missing or belongs to another cluster: nothing is deleted, and no blob is marked as suspect; \
         check that `storage` names the right bucket or directory"
    );
    Ok(())
}
