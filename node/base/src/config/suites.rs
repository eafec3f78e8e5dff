//! Cipher suites by the names that Go, and therefore registry:2, uses.

/// Kinds of cipher suites.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Suite {
    /// A supported suite of TLS 1.2, with its IANA number.
    Tls12(u16),
    /// A suite of TLS 1.3. These are always enabled.
    Tls13,
    /// An unsupported suite: without forward secrecy, or with CBC, RC4 or 3DES.
    Weak,
}

/// Unsupported suites.
const WEAK: &str = "\
    TLS_RSA_WITH_RC4_128_SHA TLS_RSA_WITH_3DES_EDE_CBC_SHA TLS_RSA_WITH_AES_128_CBC_SHA TLS_RSA_WITH_AES_256_CBC_SHA \
    TLS_RSA_WITH_AES_128_CBC_SHA256 TLS_RSA_WITH_AES_128_GCM_SHA256 TLS_RSA_WITH_AES_256_GCM_SHA384 \
    TLS_ECDHE_ECDSA_WITH_RC4_128_SHA TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA \
    TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256 TLS_ECDHE_RSA_WITH_RC4_128_SHA TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA \
    TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256";

/// Finds a suite by its name.
pub(super) fn find(name: &str) -> Option<Suite> {
    let suite = match name {
        "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256" => Suite::Tls12(0xc02b),
        "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384" => Suite::Tls12(0xc02c),
        "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256" => Suite::Tls12(0xc02f),
        "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384" => Suite::Tls12(0xc030),
        "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305" | "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256" => Suite::Tls12(0xcca8),
        "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305" | "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256" => {
            Suite::Tls12(0xcca9)
        }
        "TLS_AES_128_GCM_SHA256" | "TLS_AES_256_GCM_SHA384" | "TLS_CHACHA20_POLY1305_SHA256" => Suite::Tls13,
        _ if WEAK.split(' ').any(|weak| weak == name) => Suite::Weak,
        _ => return None,
    };
    Some(suite)
}
