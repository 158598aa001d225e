//! Checks the signatures of webhooks.

use quorate_api::encoding::base64;
use ring::hmac;

/// Whether `tag` is the HMAC-SHA256 of a message.
pub(super) fn verify_hmac(secret: &str, message: &[u8], tag: &[u8]) -> bool {
    // In Standard Webhooks, a `whsec_` secret is the base64 encoding of the key.
    let encoded = secret.strip_prefix("whsec_").and_then(base64);
    let bytes = encoded.unwrap_or_else(|| secret.as_bytes().to_vec());
    hmac::verify(&hmac::Key::new(hmac::HMAC_SHA256, &bytes), message, tag).is_ok()
}

#[cfg(test)]
mod tests {
    use quorate_api::encoding::hex;

    use super::*;

    /// Uses the examples from the Standard Webhooks and GitHub documentation.
    #[test]
    fn verifies_standard_webhooks_and_github_signatures() {
        let message = br#"msg_p5jXN8AQM9LWM0D4loKWxJek.1614265330.{"test": 2432232314}"#;
        let tag = base64("g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=").unwrap();
        assert!(verify_hmac("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", message, &tag));
        assert!(!verify_hmac("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSx", message, &tag));
        let tag = "757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17";
        let secret = "It's a Secret to Everybody";
        assert!(verify_hmac(secret, b"Hello, World!", &hex(tag).unwrap()));
    }
}
