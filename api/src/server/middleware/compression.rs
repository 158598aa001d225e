//! Compresses responses with gzip. A large run page shrinks about five times.

use axum::body::HttpBody;
use axum::http::Response;
use tower_http::CompressionLevel;
use tower_http::compression::{CompressionLayer, Predicate};

/// Smaller responses already fit in a packet or two.
const PACKED_BYTES_MIN: u64 = 1_024;

/// Fast compression, for dynamic responses.
pub(crate) fn layer() -> CompressionLayer<Whole> {
    of(CompressionLevel::Fastest)
}

/// Slower and stronger compression, for assets that browsers cache.
pub(crate) fn tight_layer() -> CompressionLayer<Whole> {
    of(CompressionLevel::Default)
}

fn of(quality: CompressionLevel) -> CompressionLayer<Whole> {
    CompressionLayer::new().quality(quality).compress_when(Whole)
}

/// Compresses only bodies of known size. Compressing a stream would buffer and delay its lines.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Whole;

impl Predicate for Whole {
    fn should_compress<B: HttpBody>(&self, response: &Response<B>) -> bool {
        response.body().size_hint().exact().is_some_and(|bytes| bytes >= PACKED_BYTES_MIN)
    }
}
