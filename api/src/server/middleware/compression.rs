//! Compresses responses with gzip. A large run page shrinks about five times.

use axum::body::HttpBody;
use axum::http::Response;
use tower_http::CompressionLevel;
use tower_http::compression::{CompressionLayer, Predicate};

/// Smaller responses already fit in a packet or two.
const COMPRESS_BYTES_MIN: u64 = 1_024;

/// Fast compression, for dynamic responses.
pub(crate) fn layer() -> CompressionLayer<KnownSize> {
    with_quality(CompressionLevel::Fastest)
}

/// Slower and stronger compression, for assets that browsers cache.
pub(crate) fn asset_layer() -> CompressionLayer<KnownSize> {
    with_quality(CompressionLevel::Default)
}

fn with_quality(quality: CompressionLevel) -> CompressionLayer<KnownSize> {
    CompressionLayer::new().quality(quality).compress_when(KnownSize)
}

/// Compresses only bodies of known size. Compressing a stream would buffer and delay its lines.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KnownSize;

impl Predicate for KnownSize {
    fn should_compress<B: HttpBody>(&self, response: &Response<B>) -> bool {
        response.body().size_hint().exact().is_some_and(|bytes| bytes >= COMPRESS_BYTES_MIN)
    }
}
