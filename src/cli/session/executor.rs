//! Runs async commands.

use futures_util::future::LocalBoxFuture;

use super::exit::Exit;

/// Runs a command. Boxing its future lets all commands share one instance of the runtime's code.
///
/// # Errors
///
/// If the command fails, or the runtime cannot start.
pub fn block_on(command: impl Future<Output = anyhow::Result<Exit>>) -> anyhow::Result<Exit> {
    block_on_boxed(Box::pin(command))
}

fn block_on_boxed(command: LocalBoxFuture<'_, anyhow::Result<Exit>>) -> anyhow::Result<Exit> {
    tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(command)
}
