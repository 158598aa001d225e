//! The address and the token that an attempt with `api_access` gets.
//!
//! Every leader derives the same token, so it needs no log entry and survives a failover.

use quorate_api::token;
use quorate_model::{Dispatch, Fence, Name, SecretPlace, SecretSlot};
use quorate_raft::Node;
use quorate_raft::codec::ClusterKey;
use quorate_runtime::protocol::messages::StartTask;
use quorate_runtime::protocol::secret::Secret;

use crate::tls::Authority;

/// Returns the token of an attempt under one cluster key.
pub(crate) fn sign(node: &Node, key: &ClusterKey, fence: Fence) -> String {
    let label = |claim: &str| format!("quorate attempt token 1 {} {claim}", node.cluster());
    token::of_attempt(fence, |claim| key.derive(label(claim).as_bytes()))
}

/// Adds the variables to an order whose secrets are decrypted. The token travels as a secret, so
/// the worker masks it and keeps it off its disk.
pub(crate) fn grant(node: &Node, order: &mut StartTask) {
    let Ok(secrets) = &mut order.secrets else { return };
    let [address, variable, fingerprint] = token::ATTEMPT_VARIABLES.map(str::to_owned);
    let (keys, is_strict) = (node.security().keys(), node.security().is_strict());
    // Only a server without authentication accepts a token that has no key behind it.
    let key = keys.first().copied().unwrap_or_else(|| ClusterKey::of(""));
    let Dispatch { task, attempt, token, .. } = order.dispatch;
    let secret: Name = "api-access".parse().expect("the name is valid");
    let value = Secret::new(sign(node, &key, Fence { task, attempt, token }));
    secrets.values.insert(secret.clone(), value);
    secrets.slots.push(SecretSlot { secret, place: SecretPlace::Env(variable.clone()), at: 0 });
    order.env.insert(variable, String::new());

    let mut members = node.status().members;
    members.sort_by_key(|member| member.id != node.id());
    let scheme = if is_strict { "https" } else { "http" };
    let urls: Vec<_> = members.iter().map(|it| format!("{scheme}://{}", it.address)).collect();
    order.env.insert(address, urls.join(","));
    if is_strict {
        let pins: Vec<_> =
            keys.iter().map(|key| Authority::fingerprint_of(key).to_string()).collect();
        order.env.insert(fingerprint, pins.join(","));
    }
}
