//! Checks the control tokens that arrive at the port for clients.

use std::sync::Arc;

use shoal_base::current::Current;
use shoal_server::TokenPurges;
use shoal_server::regions::{RegionAuthorizer, RegionCredential};

use crate::admin::tokens::{SECRET_BYTES_MAX, Target, Tokens, Verb};

/// Builds the edge's purge check: a token may purge at the edge whatever it may purge through the
/// control call.
pub(super) fn token_purges(tokens: Arc<Current<Tokens>>) -> TokenPurges {
    TokenPurges::new(move |secret, site, path| {
        let caller = tokens.get().caller(secret)?;
        if secret.len() > SECRET_BYTES_MAX {
            return None;
        }
        let is_allowed = caller.allows(Verb::Purge, Target::Path(site, path));
        is_allowed.then_some(caller.name)
    })
}

/// Builds the check of the tokens with which regions follow a site.
pub(super) fn token_regions(tokens: Arc<Current<Tokens>>) -> Box<RegionAuthorizer> {
    Box::new(move |credential, site| {
        let token = match credential {
            RegionCredential::Token(secret) if secret.len() > SECRET_BYTES_MAX => return None,
            RegionCredential::Token(secret) => tokens.get().caller(secret)?,
            RegionCredential::Proof(proof) => tokens.get().find_by_proof(proof)?,
        };
        token.allows(Verb::Follow, Target::Site(site)).then_some(token.name)
    })
}
