//! Downloads that say why they ended early.

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _};
use reqwest::header::RANGE;

use crate::Client;
use crate::error::Error;
use crate::request::Request;

/// The size of a range that the server verifies before it sends the headers.
const PROBE_BYTES: u64 = 256 * 1024;

/// Enough ranges to cover the bytes that an aborted connection drops.
const PROBES_MAX: u64 = 32;

impl Client {
    pub(crate) async fn download(
        &self,
        request: Request,
    ) -> Result<impl Stream<Item = Result<Bytes, Error>> + Send + use<>, Error> {
        let chunks = self.endpoints.chunks(request.clone(), self.deadline).await?;
        let (client, mut received) = (self.clone(), 0);
        Ok(chunks.then(move |chunk| {
            received += chunk.as_ref().map_or(0, |bytes| bytes.len() as u64);
            let chunk = chunk.map_err(|error| (error, client.clone(), request.clone()));
            Box::pin(async move {
                match chunk {
                    Ok(bytes) => Ok(bytes),
                    Err((error, client, request)) => {
                        Err(client.find_loss(&request, received).await.unwrap_or(error))
                    }
                }
            })
        }))
    }

    /// A server that meets a damaged block can only abort. A request for that block gets the reason.
    async fn find_loss(&self, request: &Request, received: u64) -> Option<Error> {
        for from in (0..PROBES_MAX).map(|probe| received + probe * PROBE_BYTES) {
            let range = format!("bytes={from}-{}", from + PROBE_BYTES - 1);
            let probe = self.endpoints.chunks(request.clone().header(RANGE, range), self.deadline);
            if let Err(error) = probe.await {
                return Some(error).filter(|error| error.code() == Some("no-such-file"));
            }
        }
        None
    }
}
