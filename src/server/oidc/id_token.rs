//! Validates an ID token (OpenID Connect Core 1.0, section 3.1.3.7).

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use serde::Deserialize;
use serde_json::{Map, Value};

/// The tolerated difference between the clocks of the provider and this node, in seconds.
const CLOCK_SKEW_SECONDS: f64 = 60.0;

pub(super) const WRONG_AUDIENCE: &str = "its audience is not the configured client_id";

/// The claims of a token.
pub(crate) type Claims = Map<String, Value>;

/// A provider's public keys (RFC 7517).
#[derive(Debug, Deserialize)]
pub(super) struct KeySet {
    keys: Vec<Key>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Key {
    kty: String,
    kid: Option<String>,
    alg: Option<String>,
    #[serde(rename = "use")]
    usage: Option<String>,
    crv: String,
    n: String,
    e: String,
    x: String,
    y: String,
}

#[derive(Debug, Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    crit: Option<Value>,
}

/// The values that a token must have.
#[derive(Clone, Copy, Debug)]
pub(super) struct Expected<'a> {
    pub(super) issuer: &'a str,
    pub(super) client_id: &'a str,
    /// `None` for the token of a CI job, which no sign-in has asked for.
    pub(super) nonce: Option<&'a str>,
    /// The current time, in seconds since the Unix epoch.
    pub(super) now: f64,
}

/// Returns the claims of a valid token, or the reason why it is invalid.
pub(super) fn validate(
    token: &str,
    keys: &KeySet,
    expected: Expected<'_>,
) -> Result<Claims, &'static str> {
    const MALFORMED: &str = "it is not a signed JSON Web Token";
    let (signed, signature) = token.rsplit_once('.').ok_or(MALFORMED)?;
    let (header, claims) = signed.split_once('.').ok_or(MALFORMED)?;
    let header = decode(header).and_then(|json| serde_json::from_slice::<Header>(&json).ok());
    let header = header.filter(|header| header.crit.is_none()).ok_or(MALFORMED)?;
    let signature = decode(signature).ok_or(MALFORMED)?;
    let mut candidates = keys.keys.iter().filter(|key| key.may_verify(&header));
    if !candidates.any(|key| key.verify(&header.alg, signed.as_bytes(), &signature).is_some()) {
        return Err(
            "its signature matches no key of the provider, or uses another algorithm than \
                    RS*, PS*, ES256, ES384 or EdDSA",
        );
    }
    let claims = decode(claims).and_then(|json| serde_json::from_slice(&json).ok());
    let claims = claims.ok_or(MALFORMED)?;
    check_claims(&claims, expected).map(|()| claims)
}

fn check_claims(claims: &Claims, expected: Expected<'_>) -> Result<(), &'static str> {
    let Expected { issuer, client_id, nonce, now } = expected;
    let text = |name: &str| claims.get(name).and_then(Value::as_str);
    let time = |name: &str| claims.get(name).and_then(Value::as_f64);
    if text("iss") != Some(issuer) {
        return Err("it has another issuer than the configured one");
    }
    let audiences = claims.get("aud").map_or(&[][..], |aud| {
        aud.as_array().map_or_else(|| std::slice::from_ref(aud), Vec::as_slice)
    });
    // A sign-in's token for several audiences must name this client as the party that it was issued
    // to. A CI job is that party itself, and may have one token for all its services.
    let is_ours = nonce.is_none()
        || claims.get("azp").map_or(audiences.len() == 1, |party| party == client_id);
    if !is_ours || !audiences.iter().any(|audience| audience == client_id) {
        return Err(WRONG_AUDIENCE);
    }
    if time("exp").is_none_or(|at| at + CLOCK_SKEW_SECONDS <= now) {
        return Err("it has expired; check the clocks of this node and the provider");
    }
    if time("nbf").is_some_and(|at| at - CLOCK_SKEW_SECONDS > now) {
        return Err("it is not valid yet; check the clocks of this node and the provider");
    }
    if nonce.is_some() && text("nonce") != nonce {
        return Err("its nonce belongs to another sign-in");
    }
    text("sub").filter(|subject| !subject.is_empty()).map(drop).ok_or("it has no subject")
}

impl Key {
    fn may_verify(&self, header: &Header) -> bool {
        (header.kid.is_none() || self.kid == header.kid)
            && self.alg.as_ref().is_none_or(|alg| *alg == header.alg)
            && self.usage.as_ref().is_none_or(|usage| usage == "sig")
    }

    /// Returns `Some` for a valid signature. Only public-key algorithms count: never `none`, and
    /// never HMAC, for which anyone could use the public key as the secret.
    fn verify(&self, alg: &str, message: &[u8], signature: &[u8]) -> Option<()> {
        let rsa = |parameters: &'static signature::RsaParameters| {
            // Some providers add a leading zero to the modulus, which ring rejects.
            let n: Vec<u8> = decode(&self.n)?.into_iter().skip_while(|&byte| byte == 0).collect();
            let key = RsaPublicKeyComponents { n, e: decode(&self.e)? };
            key.verify(parameters, message, signature).ok()
        };
        let ecdsa = |algorithm: &'static signature::EcdsaVerificationAlgorithm| {
            let point = [vec![4], decode(&self.x)?, decode(&self.y)?].concat();
            UnparsedPublicKey::new(algorithm, point).verify(message, signature).ok()
        };
        match (self.kty.as_str(), alg, self.crv.as_str()) {
            ("RSA", "RS256", _) => rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
            ("RSA", "RS384", _) => rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
            ("RSA", "RS512", _) => rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
            ("RSA", "PS256", _) => rsa(&signature::RSA_PSS_2048_8192_SHA256),
            ("RSA", "PS384", _) => rsa(&signature::RSA_PSS_2048_8192_SHA384),
            ("RSA", "PS512", _) => rsa(&signature::RSA_PSS_2048_8192_SHA512),
            ("EC", "ES256", "P-256") => ecdsa(&signature::ECDSA_P256_SHA256_FIXED),
            ("EC", "ES384", "P-384") => ecdsa(&signature::ECDSA_P384_SHA384_FIXED),
            ("OKP", "EdDSA", "Ed25519") => {
                let key = UnparsedPublicKey::new(&signature::ED25519, decode(&self.x)?);
                key.verify(message, signature).ok()
            }
            _ => None,
        }
    }
}

fn decode(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}

#[cfg(test)]
mod tests {
    use ring::hmac;
    use ring::signature::{Ed25519KeyPair, KeyPair as _};
    use serde_json::json;

    use super::*;

    const EXPECTED: Expected<'_> = Expected {
        issuer: "https://id.example",
        client_id: "quorate",
        nonce: Some("n"),
        now: 1_000.0,
    };

    fn pair(seed: u8) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
    }

    fn keys() -> KeySet {
        let x = URL_SAFE_NO_PAD.encode(pair(1).public_key());
        let keys = json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "one", "x": x}]});
        serde_json::from_value(keys).unwrap()
    }

    /// Encodes a header and valid claims with some of them replaced. Null removes a claim.
    fn unsigned(alg: &str, changes: &Value) -> String {
        #[rustfmt::skip]
        let mut claims = json!({
            "iss": "https://id.example", "aud": "quorate", "exp": 1_100, "nonce": "n", "sub": "ann",
        });
        let fields = claims.as_object_mut().unwrap();
        fields.extend(changes.as_object().unwrap().clone());
        fields.retain(|_, value| !value.is_null());
        let parts = [json!({"alg": alg, "kid": "one"}), claims];
        parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".")
    }

    fn check(text: &str, signature: impl AsRef<[u8]>) -> Result<(), &'static str> {
        let token = format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature));
        validate(&token, &keys(), EXPECTED).map(drop)
    }

    #[test]
    fn token_of_a_job_may_have_other_audiences() {
        for (audiences, is_valid) in [(["cloud", "quorate"], true), (["cloud", "other"], false)] {
            let text = unsigned("EdDSA", &json!({"aud": audiences, "azp": "job"}));
            let signature = URL_SAFE_NO_PAD.encode(pair(1).sign(text.as_bytes()));
            let expected = Expected { nonce: None, ..EXPECTED };
            assert_eq!(
                validate(&format!("{text}.{signature}"), &keys(), expected).is_ok(),
                is_valid
            );
        }
    }

    #[test]
    fn every_claim_is_checked() {
        let signed = |changes: &Value| {
            let text = unsigned("EdDSA", changes);
            check(&text, pair(1).sign(text.as_bytes()))
        };
        for valid in [
            json!({}),
            json!({"aud": ["quorate"], "exp": 941, "nbf": 1_060}),
            json!({"aud": ["other", "quorate"], "azp": "quorate"}),
        ] {
            assert_eq!(signed(&valid), Ok(()), "{valid}");
        }
        for (invalid, reason) in [
            (json!({"iss": "https://id.example/"}), "issuer"),
            (json!({"aud": "other"}), "audience"),
            (json!({"aud": "other", "azp": "quorate"}), "audience"),
            (json!({"aud": null}), "audience"),
            (json!({"aud": ["other", "quorate"]}), "audience"),
            (json!({"azp": "other"}), "audience"),
            (json!({"exp": 940}), "expired"),
            (json!({"exp": null}), "expired"),
            (json!({"nbf": 1_061}), "not valid yet"),
            (json!({"nonce": "other"}), "nonce"),
            (json!({"nonce": null}), "nonce"),
            (json!({"sub": null}), "subject"),
        ] {
            assert!(signed(&invalid).unwrap_err().contains(reason), "{invalid}");
        }
    }

    #[test]
    fn only_a_signature_of_the_provider_counts() {
        let text = |alg| unsigned(alg, &json!({}));
        let public = hmac::Key::new(hmac::HMAC_SHA256, pair(1).public_key().as_ref());
        let original = pair(1).sign(text("EdDSA").as_bytes());
        for result in [
            check(&text("EdDSA"), pair(2).sign(text("EdDSA").as_bytes())),
            check(&unsigned("EdDSA", &json!({"sub": "root"})), original),
            check(&text("none"), b""),
            check(&text("HS256"), hmac::sign(&public, text("HS256").as_bytes())),
        ] {
            assert!(result.unwrap_err().contains("signature"));
        }
        for malformed in ["", "a.b", "a.b.c.d.e"] {
            assert!(validate(malformed, &keys(), EXPECTED).is_err(), "{malformed}");
        }
    }
}
