//! The verbs for worker credentials.

use std::collections::BTreeMap;

use quorate_model::command::{
    CreateWorkerCredential, RegisterWithCredential, RevokeWorkerCredential,
};
use quorate_model::format::Since;
use quorate_model::{CredentialId, CredentialVerifier, Name, TokenDigest};

use super::propose::{Args, next, take};
use super::{Outcome, Script};

/// Reads a credential's name, and derives its id from the secret, which defaults to the name.
fn name_and_id(args: &mut Args<'_>) -> Outcome<(Name, CredentialId)> {
    let name: Name = next(args, "credential")?;
    let TokenDigest(id) = TokenDigest::of(args.take_key("text").unwrap_or(name.as_str()));
    Ok((name, CredentialId(id)))
}

pub(super) fn create(args: &mut Args<'_>) -> Outcome<CreateWorkerCredential> {
    let (name, id) = name_and_id(args)?;
    let mut labels = BTreeMap::new();
    if let Some(group) = args.take_key("group") {
        labels.insert("group".parse()?, group.to_owned());
    }
    let verifier = CredentialVerifier { id, stored_key: [1; 32], server_key: [2; 32] };
    let namespaces = Since(take(args, "namespace")?.into_iter().collect());
    Ok(CreateWorkerCredential { name, verifier, labels, namespaces })
}

pub(super) fn revoke(args: &mut Args<'_>) -> Outcome<RevokeWorkerCredential> {
    Ok(RevokeWorkerCredential { name: next(args, "credential")? })
}

impl Script {
    pub(super) fn admit(&mut self, args: &mut Args<'_>) -> Outcome<RegisterWithCredential> {
        let (credential, id) = name_and_id(args)?;
        Ok(RegisterWithCredential { credential, id, register: self.register(args)? })
    }
}
