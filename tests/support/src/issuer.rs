//! An OpenID Connect issuer, like that of a CI service or of Kubernetes.

use crate::site::Site;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair as _};
use serde_json::{Value, json};

pub struct Issuer {
    pub url: String,
    key: EcdsaKeyPair,
}

impl Issuer {
    pub fn start() -> Self {
        let random = SystemRandom::new();
        let document = EcdsaKeyPair::generate_pkcs8(&ES256, &random).unwrap();
        let key = EcdsaKeyPair::from_pkcs8(&ES256, document.as_ref(), &random).unwrap();
        let (x, y) = key.public_key().as_ref()[1..].split_at(32);
        let [x, y] = [x, y].map(|part| URL_SAFE_NO_PAD.encode(part));
        let site = Site::start(move |request| {
            let url = format!("http://{}", request.headers["host"]);
            let body = if request.path == "/keys" {
                json!({"keys": [{"kty": "EC", "crv": "P-256", "alg": "ES256", "kid": "k", "x": x, "y": y}]})
            } else {
                json!({
                    "issuer": url, "jwks_uri": format!("{url}/keys"),
                    "id_token_signing_alg_values_supported": ["ES256"],
                })
            };
            (200, vec![("content-type", "application/json".to_owned())], body.to_string())
        });
        Self { url: site.url(""), key }
    }

    /// Signs a token that is valid for ten minutes, unless `claims` says otherwise.
    pub fn token(&self, claims: &Value) -> String {
        let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
        let mut all = json!({"iss": self.url, "sub": "job", "iat": now - 5, "exp": now + 600});
        all.as_object_mut().unwrap().extend(claims.as_object().unwrap().clone());
        let parts = [json!({"alg": "ES256", "kid": "k", "typ": "JWT"}), all];
        let signed = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature = self.key.sign(&SystemRandom::new(), signed.as_bytes()).unwrap();
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}
