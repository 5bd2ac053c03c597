//! Process termination signals.

use crate::runtime::portable::portable;

/// Completes when the process is asked to stop. Pass it to
/// [`NodeBuilder::shutdown_on`](crate::NodeBuilder::shutdown_on). Cancel safe.
///
/// On Unix, this waits for SIGTERM or SIGINT. Once the future has been polled, these signals no
/// longer terminate the process.
///
/// On Windows, it waits for Ctrl-C, Ctrl-Break, the console being closed, or a shutdown, which is
/// what `docker stop` sends. In the last two cases, Windows ends the process after a few seconds.
///
/// If the handlers can't be installed, the future logs a warning and never completes.
pub async fn terminate() {
    if let Err(error) = portable(wait_for_signal()).await {
        tracing::warn!(%error, "cannot listen for signals");
        std::future::pending::<()>().await;
    }
}

#[cfg(unix)]
async fn wait_for_signal() -> std::io::Result<()> {
    use tokio::signal::unix::{SignalKind, signal};

    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::select! {
        biased;
        _ = terminate.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
    }
}

#[cfg(windows)]
async fn wait_for_signal() -> std::io::Result<()> {
    use tokio::signal::windows::{ctrl_break, ctrl_c, ctrl_close, ctrl_shutdown};

    let mut interrupt = ctrl_c()?;
    let mut quit = ctrl_break()?;
    let mut close = ctrl_close()?;
    let mut shutdown = ctrl_shutdown()?;
    tokio::select! {
        biased;
        _ = interrupt.recv() => Ok(()),
        _ = quit.recv() => Ok(()),
        _ = close.recv() => Ok(()),
        _ = shutdown.recv() => Ok(()),
    }
}
