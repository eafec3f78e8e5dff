//! Public paths of earlier releases whose items have moved or changed. New code does not use them.
//!
//! Each module here is re-exported, hidden, by the module of the same name. `node/tests/released` fails to compile if a path is
//! missing.

pub(crate) mod blobstore {
    pub use crate::blobstore::ResumableHasher as Hasher;
    pub use flotilla_proto::oci::Hasher as FastHasher;
}

pub(crate) mod clock {
    pub use flotilla_proto::time::{days_to, parse};
}

pub(crate) mod http {
    pub use crate::http::connection::{server, tls};
}

pub(crate) mod operator {
    use crate::{blobstore::BlobStore, gc::verify, lifecycle::Readiness, metadata::MetadataStore, raft::RaftStore};
    use flotilla_client::progress::Progress;
    use flotilla_proto::admin::{Status, Verification};
    use std::sync::Arc;

    pub use crate::operator::StateMetrics as Figures;

    /// Like [`crate::operator::Reporter::status`], without the warning about full disks.
    pub async fn status(store: &RaftStore, readiness: &Readiness, hash: bool) -> anyhow::Result<Status> {
        let disk_free = 0;
        crate::operator::status::status(store, readiness, disk_free, hash).await
    }

    /// Like [`verify::verify_copy`], without a progress bar.
    pub async fn verify_copy(metadata: Arc<dyn MetadataStore>, store: Arc<dyn BlobStore>, hash: bool) -> Verification {
        verify::verify_copy(metadata, store, hash, &Progress::default()).await
    }
}

pub(crate) mod proxy {
    use crate::{
        proxy::{Proxy, Tagging},
        workers::{Report, Scope, Worker, pulls::LastPulls},
    };
    use async_trait::async_trait;
    use std::time::Duration;
    use tokio_util::sync::CancellationToken;

    /// Worker that runs both [`Tagging`] and [`LastPulls`].
    pub struct Uses {
        tagging: Tagging,
        pulls: LastPulls,
    }

    impl Uses {
        /// Time between two passes.
        pub const INTERVAL: Duration = Tagging::INTERVAL;

        /// Creates the worker for the pulls through `proxy`.
        pub fn new(proxy: Proxy) -> Self {
            let pulls = LastPulls::new(proxy.registry().clone(), Some(proxy.config()));
            Self { tagging: Tagging(proxy), pulls }
        }
    }

    #[async_trait]
    impl Worker for Uses {
        const NAME: &'static str = Tagging::NAME;
        const SCOPE: Scope = Scope::EveryNode;

        async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
            self.tagging.pass(stop).await?;
            self.pulls.pass(stop).await
        }
    }
}

pub(crate) mod raft {
    pub use crate::raft::storage::{log, snapshot, state_machine, tables};

    /// Types for transfers between nodes.
    pub mod transfer {
        pub use crate::raft::{Content, Handler};
    }
}

pub(crate) mod registry {
    /// Lists, searches and descriptions of images.
    pub mod browse {
        pub use crate::browse::{Browser, Document, Download, Found, Selection};
        pub use flotilla_proto::browse::{self as answers, Order};
    }

    /// The blob cache.
    pub mod hot {
        pub use crate::blobcache::{Hot, Metrics};
    }
}

pub(crate) mod workers {
    /// Defines the worker `$name`, which wraps `Replicated<$setting>`. `$new` creates the setting from a `$wanted`.
    macro_rules! settings_worker {
        ($name:ident, $wanted:ty, $setting:ty, $new:expr) => {
            use crate::{
                metadata::MetadataStore,
                workers::{Report, Worker, settings::Replicated},
            };
            use std::sync::Arc;
            use tokio_util::sync::CancellationToken;

            /// Worker that keeps the settings in the state equal to those of the leader.
            pub struct $name(Replicated<$setting>);

            impl $name {
                /// Creates the worker; `wanted` are the settings of this node's configuration.
                pub fn new(metadata: Arc<dyn MetadataStore>, wanted: $wanted) -> Self {
                    Self(Replicated::new(metadata, $new(wanted)))
                }

                /// See [`Replicated::settle`].
                pub async fn settle(
                    &mut self,
                    leads: &(dyn Fn() -> bool + Send + Sync),
                    stop: &CancellationToken,
                ) -> anyhow::Result<()> {
                    self.0.settle(leads, stop).await
                }
            }

            #[async_trait::async_trait]
            impl Worker for $name {
                const NAME: &'static str = Replicated::<$setting>::NAME;

                async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
                    self.0.pass(stop).await
                }
            }
        };
    }

    /// The worker for the settings of events.
    pub mod event_settings {
        use crate::events::settings;
        use flotilla_proto::wire::metadata::ConfigureEvents;

        settings_worker!(EventSettings, ConfigureEvents, settings::EventSettings, settings::EventSettings::new);
    }

    /// Garbage collection.
    pub mod gc {
        pub use crate::gc::{Metrics, Setup, Share, ShareOf, run, settings, verify};
    }

    /// The worker for the delays of garbage collection.
    pub mod gc_settings {
        use crate::gc::settings::Delays;
        use flotilla_proto::wire::metadata::GcDelays;

        settings_worker!(GcSettings, GcDelays, Delays, Delays);
    }
}

/// Methods need no re-export.
mod methods {
    use crate::{
        auth::{
            Access, Caller, Grant, Htpasswd, NotVerified, Pull, Scan, Scope, Users, people::Freshness,
            token::own::Issuer,
        },
        blobstore::ByteStream,
        keeping, metadata,
        proxy::Proxy,
        registry::{self, Objection, Registry},
    };
    use flotilla_proto::{
        admin::keeping::Removals,
        oci::Digest,
        trust::{Due, Report, Wanted},
    };
    use futures_util::future::BoxFuture;
    use std::{net::IpAddr, ops::Range, sync::Arc, time::Duration};

    #[doc(hidden)]
    impl Access {
        /// Adds the cluster's own token service, which is then always on.
        pub fn with_issuer(self, issuer: Arc<Issuer>) -> Self {
            self.add_issuer(issuer, true);
            self
        }

        /// Like [`Access::caller`], but only accepts Basic credentials.
        pub async fn user(&self, authorization: &str, client: Option<IpAddr>) -> Result<Caller, NotVerified> {
            self.confirm().await;
            self.basic(authorization, client, Freshness::Recent).await
        }

        /// Same as [`Access::known_users`].
        pub fn htpasswd(&self) -> Option<&dyn Users> {
            self.known_users()
        }
    }

    // These take precedence over the methods of `Users`, so they return the same boxed futures.
    #[doc(hidden)]
    impl Htpasswd {
        /// Same as [`Users::verify`].
        pub fn verify<'a>(
            &'a self,
            user: &'a str,
            password: &'a str,
            client: Option<IpAddr>,
        ) -> BoxFuture<'a, Result<(), NotVerified>> {
            Users::verify(self, user, password, client)
        }

        /// Same as [`Users::knows`].
        pub fn knows<'a>(&'a self, user: &'a str) -> BoxFuture<'a, bool> {
            Users::knows(self, user)
        }
    }

    #[doc(hidden)]
    impl Registry {
        /// Returns the first trust rule that refuses the pull of a manifest, or else the first that warns.
        pub async fn objection(
            &self,
            grant: &Grant<Pull>,
            manifest: (Digest, &[u8]),
            is_exempt: &(dyn Fn(&[String]) -> bool + Sync),
        ) -> Result<Option<Objection>, registry::Error> {
            self.trust().objection(grant, manifest, is_exempt).await
        }

        /// Returns an image in `scope` that needs a scan.
        pub async fn due_scan(&self, scope: Scope, wanted: Wanted) -> Result<Due, registry::Error> {
            self.trust().due_scan(scope, wanted).await
        }

        /// Stores the result of a scan. Returns false if the image has a newer one.
        pub async fn record_scan(
            &self,
            grant: &Grant<Scan>,
            digest: Digest,
            report: Report,
        ) -> Result<bool, registry::Error> {
            self.trust().record_report(grant, None, digest, report.into()).await
        }

        /// Remembers that a client has asked for a manifest.
        pub fn note_pull(&self, grant: &Grant<Pull>, digest: Digest) {
            self.pulls().note(grant, digest);
        }

        /// Records the remembered pulls, and returns the number of changed manifests.
        pub async fn record_pulls(&self, cached_ttl: Option<Duration>) -> Result<u64, metadata::Error> {
            self.pulls().record(self, cached_ttl).await
        }
    }

    #[doc(hidden)]
    impl keeping::Rules {
        /// The tags that retention removes if it runs now, and warnings.
        pub fn forecast(&self, view: &metadata::View) -> Result<(Option<Removals>, Vec<String>), metadata::Error> {
            let (removals, warnings) = self.plan(view)?;
            Ok((removals, warnings.iter().map(ToString::to_string).collect()))
        }
    }

    #[doc(hidden)]
    impl Proxy {
        /// Same as [`registry::Registry::read_blob`].
        pub async fn read_blob(&self, blob: registry::Blob, range: Range<u64>) -> Result<ByteStream, registry::Error> {
            self.registry().read_blob(blob, range).await
        }
    }
}
