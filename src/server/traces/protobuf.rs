//! The Protocol Buffers encoding of the few OTLP messages that the exporter uses.
//!
//! Receivers need not accept JSON, and some do not. The field numbers are those of the stable
//! `opentelemetry.proto.trace.v1` and `opentelemetry.proto.common.v1` packages.

use std::collections::BTreeMap;

use quorate_model::UnixMs;

use super::spans::{Attribute, Span};

// Wire types.
const VARINT: u64 = 0;
const FIXED_64: u64 = 1;
const DELIMITED: u64 = 2;
const FIXED_32: u64 = 5;

const SPAN_KIND_INTERNAL: u64 = 1;
const STATUS_CODE_ERROR: u64 = 2;

/// A message that is being written.
#[derive(Debug, Default)]
struct Message(Vec<u8>);

impl Message {
    fn varint(mut self, mut value: u64) -> Self {
        while value >= 0x80 {
            self.0.push(value.to_le_bytes()[0] | 0x80);
            value >>= 7;
        }
        self.0.push(value.to_le_bytes()[0]);
        self
    }

    fn number(self, field: u64, value: u64) -> Self {
        self.varint(field << 3 | VARINT).varint(value)
    }

    fn time(self, field: u64, time: UnixMs) -> Self {
        let mut message = self.varint(field << 3 | FIXED_64);
        message.0.extend(time.0.saturating_mul(1_000_000).to_le_bytes());
        message
    }

    /// Appends a string, a byte string or a nested message.
    fn bytes(self, field: u64, value: impl AsRef<[u8]>) -> Self {
        let value = value.as_ref();
        let mut message = self.varint(field << 3 | DELIMITED).varint(value.len() as u64);
        message.0.extend_from_slice(value);
        message
    }

    /// Appends a `KeyValue`.
    fn attribute(self, field: u64, key: &str, value: &Attribute) -> Self {
        let value = match value {
            Attribute::Text(text) => Self::default().bytes(1, text),
            Attribute::Number(number) => Self::default().number(3, number.cast_unsigned()),
        };
        self.bytes(field, Self::default().bytes(1, key).bytes(2, value.0).0)
    }
}

/// Encodes a `Span`.
pub(super) fn span(span: &Span) -> Vec<u8> {
    let mut message = Message::default().bytes(1, span.trace).bytes(2, span.id);
    if let Some(parent) = span.parent {
        message = message.bytes(4, parent);
    }
    message = message.bytes(5, &span.name).number(6, SPAN_KIND_INTERNAL);
    message = message.time(7, span.start).time(8, span.end);
    for (key, value) in &span.attributes {
        message = message.attribute(9, key, value);
    }
    if let Some((trace, id)) = span.link {
        message = message.bytes(13, Message::default().bytes(1, trace).bytes(2, id).0);
    }
    if let Some(error) = &span.error {
        let status = Message::default().bytes(2, error).number(3, STATUS_CODE_ERROR);
        message = message.bytes(15, status.0);
    }
    message.0
}

/// Encodes the `Resource` of a cluster.
pub(super) fn resource(attributes: &BTreeMap<String, String>, cluster: &str) -> Vec<u8> {
    let mut attributes = attributes.clone();
    attributes.insert("quorate.cluster.id".to_owned(), cluster.to_owned());
    let add = |message: Message, (key, value): (String, String)| {
        message.attribute(1, &key, &Attribute::Text(value))
    };
    attributes.into_iter().fold(Message::default(), add).0
}

/// Encodes an `ExportTraceServiceRequest` from an encoded resource and encoded spans.
pub(super) fn request(resource: &[u8], spans: &[Vec<u8>]) -> Vec<u8> {
    let scope = Message::default().bytes(1, "quorate").bytes(2, env!("CARGO_PKG_VERSION"));
    let scope_spans = Message::default().bytes(1, scope.0);
    let scope_spans = spans.iter().fold(scope_spans, |message, span| message.bytes(2, span));
    let resource_spans = Message::default().bytes(1, resource).bytes(2, scope_spans.0);
    Message::default().bytes(1, resource_spans.0).0
}

/// Reads the number of rejected spans and the message from an `ExportTraceServiceResponse`.
pub(super) fn partial_success(response: &[u8]) -> Option<(u64, String)> {
    let partial = find(response, 1, DELIMITED)?;
    let rejected = find(partial, 1, VARINT).and_then(|mut number| take_varint(&mut number));
    Some((rejected.unwrap_or(0), message_of(partial).unwrap_or_default()))
}

/// Reads the message of a `google.rpc.Status` or an `ExportTracePartialSuccess`.
pub(super) fn message_of(status: &[u8]) -> Option<String> {
    Some(str::from_utf8(find(status, 2, DELIMITED)?).ok()?.to_owned())
}

/// Returns the bytes of a field's value, or `None` if it is missing or the message is malformed.
fn find(mut message: &[u8], field: u64, wire_type: u64) -> Option<&[u8]> {
    loop {
        let tag = take_varint(&mut message)?;
        let length = match tag & 7 {
            VARINT => message.iter().position(|&byte| byte < 0x80)? + 1,
            FIXED_64 => 8,
            DELIMITED => usize::try_from(take_varint(&mut message)?).ok()?,
            FIXED_32 => 4,
            _ => return None,
        };
        let value = message.split_off(..length)?;
        if tag == field << 3 | wire_type {
            return Some(value);
        }
    }
}

fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = *bytes.split_off_first()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bytes that the Python package `opentelemetry-proto` writes for the same span.
    const REFERENCE: &str = "\
        0a100101010101010101010101010101010112080202020202020202220803030303030303032a06e58aa0e8\
        bdbd3001390000b49376e2fa184180b29aa276e2fa184a0b0a016112060a04746578744a100a0162120b18ff\
        ffffffffffffffff014a070a0163120218006a1c0a1004040404040404040404040404040404120805050505\
        050505057a0a12066661696c65641802";

    #[test]
    fn span_has_the_bytes_of_the_reference_implementation() {
        let encoded = span(&Span {
            trace: [1; 16],
            id: [2; 8],
            parent: Some([3; 8]),
            name: "加载".to_owned(),
            start: UnixMs(1_800_000_000_000),
            end: UnixMs(1_800_000_000_250),
            attributes: vec![
                ("a", Attribute::Text("text".to_owned())),
                ("b", Attribute::Number(-1)),
                ("c", Attribute::Number(0)),
            ],
            link: Some(([4; 16], [5; 8])),
            error: Some("failed".to_owned()),
        });
        assert_eq!(hex::encode(encoded), REFERENCE);
    }

    #[test]
    fn partial_success_is_read_past_unknown_fields() {
        let partial = Message::default().time(9, UnixMs(1)).number(1, 300).bytes(2, "too old");
        let response = Message::default().number(7, 999).bytes(1, partial.0).0;
        assert_eq!(partial_success(&response), Some((300, "too old".to_owned())));
        for length in 0..response.len() {
            assert_eq!(partial_success(&response[..length]), None, "{length}");
        }
        assert_eq!(partial_success(b"{}"), None);
        assert_eq!(partial_success(&[0xff; 32]), None);
    }
}
