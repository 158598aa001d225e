//! Proof Key for Code Exchange (RFC 7636), for signing in through an OpenID Connect provider.
//!
//! The browser or the CLI keeps a random verifier. The `state` and `nonce` of the request derive
//! from it too, so no node stores anything about a sign-in that is in progress.

use quorate_model::TokenDigest;

use crate::encoding::to_base64;

/// The console path that starts a sign-in.
pub const START_PATH: &str = "/sign-in/oidc";

/// The console path to which the provider redirects.
pub const CALLBACK_PATH: &str = "/sign-in/oidc/callback";

/// Generates a verifier of 256 random bits.
///
/// # Panics
///
/// If the system random number generator fails.
#[must_use]
pub fn verifier() -> String {
    let mut random = [0; 32];
    getrandom::fill(&mut random).expect("the system random number generator works");
    base64url(&random)
}

/// Formats the `error` and `error_description` of an OAuth response as one bounded line.
#[doc(hidden)]
#[must_use]
pub fn describe_error(code: &str, description: &str) -> String {
    let separator = if code.is_empty() || description.is_empty() { "" } else { ": " };
    format!("{code:.64}{separator}{description:.500}").replace(char::is_control, " ")
}

/// Returns the `S256` challenge for a verifier.
#[must_use]
pub fn challenge(verifier: &str) -> String {
    base64url(&TokenDigest::of(verifier).0)
}

/// Returns the nonce for a challenge. It ties an ID token to the verifier, even if the provider
/// ignores PKCE.
#[must_use]
pub fn nonce(challenge: &str) -> String {
    base64url(&TokenDigest::of(&format!("quorate nonce {challenge}")).0)
}

/// Whether `text` has the form of a challenge.
#[must_use]
pub fn is_challenge(text: &str) -> bool {
    text.len() == 43 && text.bytes().all(|c| c.is_ascii_alphanumeric() || b"-_".contains(&c))
}

fn base64url(bytes: &[u8]) -> String {
    to_base64(bytes).trim_end_matches('=').replace('+', "-").replace('/', "_")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn challenge_matches_the_example_of_the_standard() {
        let example = challenge("dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk");
        assert_eq!(example, "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM");
        assert!(is_challenge(&example) && !is_challenge("a&b"));
        assert_ne!(verifier(), verifier());
    }
}
