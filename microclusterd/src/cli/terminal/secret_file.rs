//! Reads secrets and PEM files. Unlike an argument, a secret in a file or on standard input stays out of the process
//! list and the shell's history.

use std::fs::File;
use std::io::{self, BufRead, IsTerminal, Read};
use std::path::Path;

use anyhow::{Context as _, ensure};
use microcluster_client::{Secret, pem, text};

use super::exit_code::Usage;
use super::output::prompt;

/// Join tokens and invitations are no longer than this.
const BYTES_MAX: usize = 64 << 10;
/// Maximum size of a PEM file.
const PEM_BYTES_MAX: usize = 128 << 10;

/// Reads the file at `path`, or standard input for `-`. `what` names the secret in messages, which never quote it.
pub(crate) fn read(path: &Path, what: &str) -> anyhow::Result<Secret> {
    let is_stdin = path == Path::new("-");
    let source = if is_stdin { "standard input".to_owned() } else { path.display().to_string() };
    let read = if !is_stdin {
        File::open(path).and_then(|file| text::read_to_string(file, BYTES_MAX))
    } else if io::stdin().is_terminal() {
        prompt(&format!("Paste the {what}: "));
        let mut line = String::new();
        io::stdin().lock().take(BYTES_MAX as u64).read_line(&mut line).map(|_| line)
    } else {
        text::read_to_string(io::stdin(), BYTES_MAX)
    };
    let not_a_secret = || Usage::new(format!("{source} must contain only the {what}, on one line")).into();
    if read.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::FileTooLarge) {
        return Err(not_a_secret());
    }
    if let Some(error) = read.as_ref().err().filter(|error| error.kind() == io::ErrorKind::InvalidData) {
        return Err(Usage::new(format!("{source} must contain only the {what}: {error}")).into());
    }
    match read.with_context(|| format!("cannot read the {what} from {source}"))?.trim() {
        "" => Err(Usage::new(format!("{source} is empty; it must contain the {what}")).into()),
        secret if !secret.contains(char::is_whitespace) => Ok(Secret::new(secret)),
        _ => Err(not_a_secret()),
    }
}

/// Reads a file with a certificate or a key.
pub(crate) fn read_pem(path: &Path) -> anyhow::Result<String> {
    let context = || format!("cannot read the PEM file {}", path.display());
    let text = pem::read_file(path).with_context(context)?;
    ensure!(text.len() <= PEM_BYTES_MAX, "{}: it is larger than {PEM_BYTES_MAX} bytes", context());
    if let Err(error @ pem::PemError::Incomplete { .. }) = pem::certificates(&text)
        && text.contains("CERTIFICATE")
    {
        return Err(error).with_context(context);
    }
    Ok(pem::normalise(&text).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_holds_one_secret_that_errors_do_not_quote() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |content: &[u8]| {
            std::fs::write(file.path(), content).unwrap();
            read(file.path(), "token").map_err(|error| format!("{error:#}"))
        };
        assert_eq!(read("\u{feff} s3cret\r\n".as_bytes()).unwrap().expose(), "s3cret");
        assert!(read(b" \n").unwrap_err().contains("is empty"));
        assert_eq!(read(b"\xff\xfes\0\r\0\n\0").unwrap().expose(), "s");
        let long = b"s3cret".repeat(BYTES_MAX);
        for (content, reason) in [(&b"s3cret\ns3cret"[..], "only the token"), (b"s3cret\xff", "UTF-8"), (&long, "only")]
        {
            let error = read(content).unwrap_err();
            assert!(error.contains(reason) && !error.contains("s3cret"), "{error}");
        }
    }
}
