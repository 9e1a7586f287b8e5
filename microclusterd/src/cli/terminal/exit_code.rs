//! Exit codes and error reporting for commands.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::process::ExitCode;

use anyhow::Context as _;
use microcluster_client::{Error, NOT_INITIALIZED, Name, Server, TlsError};

use super::output::{ClosedPipe, note};
use super::program_name::named;

/// A usage error that clap cannot detect. [`block_on`] maps it to exit code 2.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Usage(String);

impl Usage {
    /// Creates a usage error. The message should say what is wrong and how to fix it.
    pub fn new(message: impl Into<String>) -> Self {
        Usage(message.into())
    }
}

/// `microctl init` found that the daemon is already the requested member. [`block_on`] maps this to exit code 3, so
/// that scripts can treat it as success.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct AlreadyMember(pub(crate) Error);

/// Runs a command and returns its exit code: 0 for success, 1 for failure, 2 for [`Usage`] and 3 for [`AlreadyMember`].
/// An error is printed as one line on standard error.
pub fn block_on(command: impl Future<Output = anyhow::Result<()>>) -> ExitCode {
    block_on_erased(Box::pin(command))
}

/// Not generic, so that it is compiled once instead of for each command.
fn block_on_erased(command: Pin<Box<dyn Future<Output = anyhow::Result<()>> + '_>>) -> ExitCode {
    let result = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start the asynchronous runtime")
        .and_then(|runtime| runtime.block_on(command));
    match result {
        Ok(()) => ExitCode::SUCCESS,
        // The reader has seen enough, as with `| head`.
        Err(error) if error.is::<ClosedPipe>() => ExitCode::SUCCESS,
        Err(error) => {
            note(&format!("Error: {}", one_line(&error)));
            match error {
                _ if error.is::<Usage>() => ExitCode::from(2),
                _ if error.is::<AlreadyMember>() => ExitCode::from(3),
                _ => ExitCode::FAILURE,
            }
        }
    }
}

/// The error and its causes on one line.
pub(crate) fn one_line(error: &anyhow::Error) -> String {
    let mut text = String::new();
    for cause in error.chain() {
        if !text.is_empty() {
            text.push_str(": ");
        }
        // This error already explains its cause, such as "No such file or directory".
        if let Some(Error::Unreachable { server: Server::Unix(socket), source }) = cause.downcast_ref()
            && source.raw_os_error().is_some()
        {
            text.push_str(&folder_denied(socket, source).unwrap_or_else(|| cause.to_string()));
            break;
        }
        text.push_str(&cause.to_string());
        text.push_str(cause.downcast_ref().map_or("", advice));
        if let Some(TlsError::WrongCertificate { .. }) = cause.downcast_ref() {
            text.push_str("; if the cluster has renewed its certificate, run `microctl remote renew NAME`");
        }
    }
    named(&text.split_whitespace().collect::<Vec<_>>().join(" "))
}

/// What to do after a response whose text cannot say so, because programs compare it.
pub(crate) fn advice(error: &Error) -> &'static str {
    match error {
        Error::Status { message, .. } if message == NOT_INITIALIZED => {
            "; run `microctl init` to bootstrap a cluster or to join one"
        }
        _ => "",
    }
}

/// Rewords the 404 of a request about a member. The daemon calls it a "remote", which clients of the Go daemon expect,
/// but in `microctl` a remote is a cluster.
pub(crate) fn about_member(name: &Name) -> impl FnOnce(Error) -> Error {
    let message = format!("there is no member named {name}; `microctl cluster list` shows the members");
    move |error| match error.code() {
        Some(code @ 404) => Error::status(code, message),
        _ => error,
    }
}

/// The error when this user may not enter a folder above the socket. The socket's group does not help then.
fn folder_denied(socket: &Path, source: &io::Error) -> Option<String> {
    if source.kind() != ErrorKind::PermissionDenied {
        return None;
    }
    let folder = closed_folder(socket)?;
    let (socket, folder) = (socket.display(), crate::escape::shell_word(folder.display()));
    Some(format!(
        "no permission for the control socket {socket}: this user cannot enter the directory {folder}; run as the \
         daemon's user, or ask the directory's owner to run `chmod o+x {folder}`"
    ))
}

/// The outermost folder above a file that this user may not enter.
fn closed_folder(file: &Path) -> Option<PathBuf> {
    let file = std::path::absolute(file).ok()?;
    let mut folders: Vec<&Path> = file.ancestors().collect();
    folders.reverse();
    let is_closed =
        |inner: &Path| std::fs::symlink_metadata(inner).is_err_and(|e| e.kind() == ErrorKind::PermissionDenied);
    folders.windows(2).find(|pair| is_closed(pair[1])).map(|pair| pair[0].to_path_buf())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_one_line_with_its_causes() {
        let cause = io::Error::other("disk\non fire");
        let error = anyhow::Error::new(cause).context("cannot write x");
        assert_eq!(one_line(&error), "cannot write x: disk on fire");
    }

    #[test]
    fn a_missing_socket_is_explained_once() {
        let error = Error::Unreachable {
            server: Server::Unix("/x/control.socket".into()),
            source: io::Error::from_raw_os_error(2),
        };
        let line = one_line(&error.into());
        assert!(line.ends_with("is the daemon running with this state directory?"), "{line}");
    }
}
