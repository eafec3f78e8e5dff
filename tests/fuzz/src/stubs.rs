//! Stubs for the items that the parsers import from modules which cannot be compiled alone. Each has only the parts that a
//! parser uses.
#![expect(missing_docs, reason = "the originals are documented")]

pub mod admin {
    pub mod access {
        #[derive(Debug, PartialEq)]
        pub struct Password(pub String);

        pub struct ValidationError {
            pub place: String,
            pub problem: String,
        }
    }
}

pub(crate) type ByteStream = futures_util::stream::BoxStream<'static, std::io::Result<bytes::Bytes>>;

pub(crate) mod time {
    pub(crate) fn rfc3339(_ms: u64) -> String {
        unreachable!("no target prints a time")
    }
}

pub(crate) mod checksums {
    pub(crate) const BLOCK: u64 = 1 << 20;
}

pub(crate) mod folder {
    use super::admin::access::Password;

    #[derive(Debug, PartialEq)]
    pub(crate) struct SaltedHash {
        pub(crate) hash: Password,
        pub(crate) salt: Password,
    }
}

pub mod harbor {
    pub mod settings {
        pub struct Robot {
            pub id: u64,
            pub name: String,
        }

        pub struct User {
            pub user_id: u64,
            pub username: String,
        }
    }
}

pub(crate) mod http {
    /// In place of rustls, which decides if the text has a certificate.
    pub(crate) fn tls_config(authorities: Option<&[u8]>) -> Result<(), ()> {
        authorities.filter(|pem| pem.ends_with(b"-----END CERTIFICATE-----")).map(drop).ok_or(())
    }
}

pub mod metadata {
    pub const ENDPOINTS_MAX: usize = 100;
}

pub(crate) mod tree {
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub(crate) struct BlockName {
        pub(crate) blob_id: String,
        pub(crate) offset: u64,
    }
}

pub mod wire {
    pub mod metadata {
        pub struct KeepRules {
            pub immutable: Vec<TagSet>,
            pub retention: Vec<RetentionRule>,
        }

        pub struct RetentionRule {
            pub set: Option<TagSet>,
        }

        pub struct TagSet {
            pub repositories: Vec<String>,
            pub except_repositories: Vec<String>,
            pub tags: Vec<String>,
            pub except: Vec<String>,
        }
    }
}
