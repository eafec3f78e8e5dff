//! Background workers for accounts, robots and tokens.

pub(crate) mod credentials;
pub(crate) mod robot_uses;
pub(crate) mod sso;
pub(crate) mod token_keys;
