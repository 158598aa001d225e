//! Recognizes the files that hold keys and passwords.

use std::path::Path;

use quorate_spec::text::decode_lossy;
use quorate_wire::token;
use quorate_wire::worker_credential::WorkerKeys;
use serde_json::Value;

use super::der;

/// A larger file is data, and is not searched.
const SEARCHED_BYTES_MAX: u64 = 256 * 1024;

/// No cipher has a shorter key.
const KEY_BYTES_MIN: usize = 7;

/// The endings of key files whose contents may be binary.
const KEY_ENDINGS: [&str; 8] =
    [".p8", ".ppk", ".jks", ".keystore", "id_rsa", "id_dsa", "id_ecdsa", "id_ed25519"];

/// The places of the secret in the JSON credentials of cloud providers and OAuth clients.
const KEY_FIELDS: [&str; 6] = [
    "/private_key",
    "/refresh_token",
    "/client_secret",
    "/clientSecret",
    "/installed/client_secret",
    "/web/client_secret",
];

/// Names of files that usually hold credentials.
const CREDENTIALS: [&str; 8] = [
    ".env",
    ".envrc",
    ".netrc",
    ".pgpass",
    ".pypirc",
    ".git-credentials",
    "admin.token",
    ".my.cnf",
];

/// Returns whether a file is a key or an environment file, by its name or else by its contents.
pub(crate) fn is_key<B: AsRef<[u8]>>(path: &str, contents: impl FnOnce() -> Option<B>) -> bool {
    let path = path.to_ascii_lowercase();
    let name = path.rsplit('/').next().unwrap_or_default();
    let is_env = name.starts_with(".env") && is_credential_name(&name.replace(['-', '_'], "."));
    if is_env || is_credential_name(&path) || KEY_ENDINGS.iter().any(|it| path.ends_with(it)) {
        return true;
    }
    // A symmetric key has no structure, so such a file must show that it is something else.
    let is_named_key = name.rsplit_once('.').is_some_and(|(_, ending)| ending == "key");
    let Some(contents) = contents() else { return is_named_key };
    let bytes = contents.as_ref();
    let text = decode_lossy(bytes);
    // A document may show the header of a key, but does not begin with it.
    let is_header = |line: &str| line.starts_with("-----BEGIN ") && line.contains("PRIVATE KEY");
    let is_harmless = bytes.len() < KEY_BYTES_MIN || der::is_public(bytes) || is_public(&text);
    let is_cluster_key = |line: &str| line.len() == 64 && hex::decode(line).is_ok();
    let is_own = |line: &str| {
        is_cluster_key(line) && name.contains("key")
            || token::is_well_formed(line)
            || WorkerKeys::parse(line).is_some()
    };
    is_named_key && !is_harmless
        || text.lines().next().map(str::trim).is_some_and(is_own)
        || der::is_private_key(bytes)
        || has_private_key(&text)
        || text.trim_start().lines().next().is_some_and(is_header)
        || serde_json::from_str::<Value>(&text).is_ok_and(|json| has_secret_field(&json))
}

/// Returns whether a file has only public keys and certificates, as PEM or in OpenSSH's form.
fn is_public(text: &str) -> bool {
    let labels = ["PUBLIC KEY-----", "PUBLIC KEY BLOCK-----", "CERTIFICATE-----"];
    let algorithms = ["ssh-rsa ", "ssh-ed25519 ", "ecdsa-sha2-"];
    let mut is_in_block = false;
    text.lines().map(str::trim).all(|line| {
        if line.starts_with("-----") {
            is_in_block = line.starts_with("-----BEGIN ");
            return labels.iter().any(|label| line.ends_with(label));
        }
        is_in_block || line.is_empty() || algorithms.iter().any(|it| line.starts_with(it))
    })
}

/// Issued secrets are ASCII without spaces or brackets, and those of OAuth have a digit. Other text
/// is a label, a column type or a placeholder, unless a client's id is beside it.
fn has_secret_field(json: &Value) -> bool {
    let field = |place: &&str| json.pointer(place)?.as_str().filter(|it| !it.trim().is_empty());
    let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"({<".contains(&byte);
    let is_token = |text: &str| text.trim().bytes().all(is_plain);
    let ids = ["/client_id", "/clientId", "/installed/client_id", "/web/client_id"];
    let has_id = ids.iter().filter_map(field).any(is_token);
    KEY_FIELDS.iter().any(|place| {
        field(place).is_some_and(|text| {
            let is_random =
                *place == "/private_key" || text.contains(|it: char| it.is_ascii_digit());
            has_id || is_token(text) && is_random || text.contains("-----")
        })
    })
}

/// Returns the contents of a file that is small enough to be a key.
pub(super) fn bytes(file: &Path) -> Option<Vec<u8>> {
    let is_small = file.metadata().is_ok_and(|it| it.len() <= SEARCHED_BYTES_MAX);
    if is_small { std::fs::read(file).ok() } else { None }
}

/// Returns the text of such a file, and otherwise nothing.
pub(super) fn read(file: &Path) -> String {
    decode_lossy(&bytes(file).unwrap_or_default()).into_owned()
}

fn is_credential_name(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path);
    let is_template = ["example", "sample", "template", "dist"]
        .iter()
        .any(|word| name.split('.').any(|part| part == *word));
    let has_ending = [".env", ".p12", ".pfx", ".keytab"].iter().any(|end| name.ends_with(end));
    let is_known = CREDENTIALS.contains(&name) || path.ends_with(".aws/credentials");
    !is_template && (is_known || has_ending || name.starts_with(".env."))
}

/// Finds PEM and OpenSSH keys, also inside the JSON key of a service account.
fn has_private_key(text: &str) -> bool {
    text.split("PRIVATE KEY-----").skip(1).any(|rest| {
        let body = rest.trim_start_matches("\\n").trim_start();
        let is_base64 = |c: &char| c.is_ascii_alphanumeric() || "+/".contains(*c);
        body.starts_with("Proc-Type:") || body.chars().take_while(is_base64).count() >= 40
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn templates_of_credential_files_are_harmless() {
        for path in [".env", "conf/.env.production", "prod.env", "home/.aws/credentials"] {
            assert!(is_credential_name(path), "{path}");
        }
        for path in [".env.example", "sample.env", "env.py", "credentials"] {
            assert!(!is_credential_name(path), "{path}");
        }
    }
}
