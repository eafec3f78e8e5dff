macro_rules! algorithms {
    ($($algorithm:ident = $name:literal,)+) => {
        /// Signature algorithms for tokens. Only public-key algorithms, so that a public key can never be misused as a shared
        /// secret.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum SigningAlgorithm {
            $(#[doc = $name] $algorithm,)+
        }

        impl SigningAlgorithm {
            /// All algorithms.
            pub const ALL: [Self; 9] = [$(Self::$algorithm),+];

            /// Name in the `alg` header of a token.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$algorithm => $name,)+
                }
            }
        }
    };
}
algorithms! {
    EdDsa = "EdDSA", Es256 = "ES256", Es384 = "ES384", Ps256 = "PS256", Ps384 = "PS384", Ps512 = "PS512",
    Rs256 = "RS256", Rs384 = "RS384", Rs512 = "RS512",
}

impl SigningAlgorithm {
    /// Finds an algorithm by its exact name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|algorithm| algorithm.name() == name)
    }
}
