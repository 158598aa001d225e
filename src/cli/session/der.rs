//! Recognizes binary keys by the outermost fields of their DER encoding.

const INTEGER: u8 = 0x02;
const BITS: u8 = 0x03;
const OCTETS: u8 = 0x04;
const SEQUENCE: u8 = 0x30;

/// The object identifier 1.2.840.113549.1, under which password-based encryption is registered.
const PKCS: [u8; 7] = [0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01];

/// A tag and its contents.
type Field<'a> = (u8, &'a [u8]);

/// Returns the first field and the bytes after it.
fn split(bytes: &[u8]) -> Option<(Field<'_>, &[u8])> {
    let (tag, length, rest) = match bytes {
        [tag, 0x82, high, low, rest @ ..] => (*tag, u16::from_be_bytes([*high, *low]), rest),
        [tag, 0x81, length, rest @ ..] | [tag, length @ 0..=0x7f, rest @ ..] => {
            (*tag, u16::from(*length), rest)
        }
        _ => return None,
    };
    let (contents, rest) = rest.split_at_checked(usize::from(length))?;
    Some(((tag, contents), rest))
}

/// Returns the fields of a file that is one sequence.
fn fields(bytes: &[u8]) -> Option<Vec<Field<'_>>> {
    let ((tag, mut rest), after) = split(bytes)?;
    if tag != SEQUENCE || !after.trim_ascii().is_empty() {
        return None;
    }
    let mut found = Vec::new();
    while !rest.is_empty() {
        let (field, next) = split(rest)?;
        found.push(field);
        rest = next;
    }
    Some(found)
}

pub(super) fn is_private_key(bytes: &[u8]) -> bool {
    match fields(bytes).as_deref() {
        // PKCS #8, RSA or DSA, an elliptic curve, and PKCS #12. Each starts with its version.
        Some(
            [(INTEGER, [0 | 1]), (SEQUENCE, _), (OCTETS, _), ..]
            | [(INTEGER, [0 | 1]), (INTEGER, _), _, _, _, (INTEGER, _), ..]
            | [(INTEGER, [1]), (OCTETS, _), ..]
            | [(INTEGER, [3]), (SEQUENCE, _), ..],
        ) => true,
        // Encrypted PKCS #8.
        Some([(SEQUENCE, algorithm), (OCTETS, _)]) => {
            split(algorithm).is_some_and(|((_, id), _)| id.starts_with(&PKCS))
        }
        _ => false,
    }
}

/// Returns whether a file is a public key or a certificate.
pub(super) fn is_public(bytes: &[u8]) -> bool {
    matches!(fields(bytes).as_deref(), Some([(SEQUENCE, _), .., (BITS, _)]))
}
