//! The error for a flag or command of the feature `apiserver`, in binaries that were built without it.

use clap::error::{Error, ErrorKind};

/// Says how to get the feature, and exits as after any other usage error.
pub(crate) fn exit(subject: &str) -> ! {
    let message = format!(
        "{subject} needs the Cargo feature `apiserver` (the Kubernetes API and Hrana), which this build lacks; build \
         again without --no-default-features, or with `--features microclusterd/apiserver`\n"
    );
    let error: Error = Error::raw(ErrorKind::UnknownArgument, message);
    error.exit()
}
