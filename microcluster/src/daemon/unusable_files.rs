//! Adds the remedy to the error for a file that the daemon cannot use at startup.

use std::io::ErrorKind;
use std::path::Path;

use super::StartError;

pub(super) fn with_remedy(error: StartError) -> StartError {
    let (path, cause) = match &error {
        StartError::Content { path, reason } => (path, reason.clone()),
        StartError::File { path, source, .. } if matches!(source.kind(), ErrorKind::InvalidData | ErrorKind::Other) => {
            (path, source.to_string())
        }
        _ => return error,
    };
    match remedy(path).filter(|_| path.exists()) {
        Some(remedy) => StartError::Content { path: path.clone(), reason: format!("{cause}; {remedy}") },
        None => error,
    }
}

fn remedy(path: &Path) -> Option<&'static str> {
    Some(match path.file_name()?.to_str()? {
        "daemon.yaml" | "cluster.crt" | "cluster.key" => {
            "correct the file, or delete it to have it restored from the database"
        }
        // A member cannot regenerate its key pair, so it gets different advice.
        "server.crt" | "server.key"
            if !["daemon.yaml", "joining.json"].iter().any(|it| path.with_file_name(it).exists()) =>
        {
            "delete server.crt and server.key to have a new pair generated"
        }
        "joining.json" => "delete the file; if this daemon was still joining, join it again with a new token",
        "servers.yaml" => "correct the file, or delete it and set the addresses of the servers again",
        "resetting" => "run `microctl reset` after deleting the file",
        name if name.ends_with(".pair") => "delete the file, and set that certificate again",
        _ => return None,
    })
}
