//! Finds out whether an entry of `artifacts` is stored as a file or as a list of files.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{self, Either};

pub use quorate_wire::artifact_list::{FOLDER_LIST, has_wildcard, parse, path_of};

use crate::backend::ReadError;

/// How long the lookup of a file runs alone. A lookup that finds nothing waits for every node.
const HEAD_START: Duration = Duration::from_millis(100);

/// The stored form of an entry.
#[derive(Debug, PartialEq, Eq)]
pub enum Stored<F, L> {
    /// The entry is one file.
    File(F),
    /// The entry has a list.
    List(L),
}

/// Finds out how an entry is stored. `file` looks up the entry itself, and `list` reads its list.
/// Either may be dropped before it ends.
///
/// # Errors
///
/// If both fail. The error is permanent only if both errors are.
pub async fn find<F, L>(
    entry: &str,
    file: impl Future<Output = Result<F, ReadError>>,
    list: impl Future<Output = Result<L, ReadError>>,
) -> Result<Stored<F, L>, ReadError> {
    if has_wildcard(entry) {
        return list.await.map(Stored::List);
    }
    let (mut file, list) = (pin!(file), pin!(list));
    let early = tokio::time::timeout(HEAD_START, &mut file).await;
    let file = match early {
        Ok(result) => Either::Left(future::ready(result)),
        Err(_) => Either::Right(file),
    };
    let choose = |of_file: ReadError, of_list: ReadError| match of_list {
        ReadError::Unavailable(_) => of_list,
        ReadError::NotFound(_) => of_file,
    };
    match future::select(file, list).await {
        Either::Left((Ok(file), _)) => Ok(Stored::File(file)),
        Either::Right((Ok(list), _)) => Ok(Stored::List(list)),
        Either::Left((Err(of_file), list)) => {
            list.await.map(Stored::List).map_err(|of_list| choose(of_file, of_list))
        }
        Either::Right((Err(of_list), file)) => {
            file.await.map(Stored::File).map_err(|of_file| choose(of_file, of_list))
        }
    }
}
