//! Request signatures for chat bot webhooks. A signature proves knowledge of the secret and is
//! valid for an hour.

use std::time::Duration;

use quorate_api::channel::SignatureScheme;
use quorate_api::encoding::to_base64;
use ring::hmac;
use url::form_urlencoded;

/// Returns the signature fields for a message sent at `at`, the time since the Unix epoch.
pub(super) fn sign(seal: SignatureScheme, secret: &str, at: Duration) -> String {
    let tag = |key: &str, message: &str| {
        let key = hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes());
        to_base64(hmac::sign(&key, message.as_bytes()).as_ref())
    };
    match seal {
        SignatureScheme::DingTalk => {
            let at = at.as_millis().to_string();
            let tag = tag(secret, &format!("{at}\n{secret}"));
            let pairs = [("timestamp", at), ("sign", tag)];
            let query =
                form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish();
            format!("&{query}")
        }
        SignatureScheme::Feishu => {
            let at = at.as_secs();
            let tag = tag(&format!("{at}\n{secret}"), "");
            format!(r#""timestamp": "{at}", "sign": "{tag}", "#)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values come from Python's `hmac`, following each service's documentation.
    #[test]
    fn signs_dingtalk_and_feishu_requests() {
        let at = Duration::from_millis(1_577_262_236_757);
        let secret = "SEC0123";
        assert_eq!(
            sign(SignatureScheme::DingTalk, secret, at),
            "&timestamp=1577262236757&sign=XdkzEBHwxHnGFkKeg9eLYXf%2BM3vcXnpOzi3AYYWI8tk%3D"
        );
        assert_eq!(
            sign(SignatureScheme::Feishu, secret, at),
            r#""timestamp": "1577262236", "sign": "8/oSaPvAFWnNtXIT0vROhQwUy/dBrSLCa2bFPHk6wh8=", "#
        );
    }
}
