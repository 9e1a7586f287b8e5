//! Reads a secret from a file or standard input. Unlike an argument, it then stays out of the process list and the
//! shell's history.

use std::fs::File;
use std::io::{self, BufRead, IsTerminal, Read};
use std::path::Path;

use anyhow::Context as _;
use microcluster_client::Secret;

use super::failure::Usage;

/// Join tokens and invitations are no longer than this.
const BYTES_MAX: usize = 64 << 10;

/// Reads the file at `path`, or standard input for `-`. `what` names the secret in messages, which never quote it.
pub(super) fn read(path: &Path, what: &str) -> anyhow::Result<Secret> {
    let is_stdin = path == Path::new("-");
    let source = if is_stdin { "standard input".to_owned() } else { path.display().to_string() };
    let (mut bytes, limit) = (Vec::new(), BYTES_MAX as u64 + 1);
    let read = if !is_stdin {
        File::open(path).and_then(|file| file.take(limit).read_to_end(&mut bytes))
    } else if io::stdin().is_terminal() {
        eprint!("Paste the {what}: ");
        io::stdin().lock().take(limit).read_until(b'\n', &mut bytes)
    } else {
        io::stdin().take(limit).read_to_end(&mut bytes)
    };
    read.with_context(|| format!("cannot read the {what} from {source}"))?;
    let text = str::from_utf8(&bytes).ok().filter(|text| text.len() <= BYTES_MAX);
    match text.map(|text| text.trim_start_matches('\u{feff}').trim()) {
        Some("") => Err(Usage::new(format!("{source} is empty; it must contain the {what}")).into()),
        Some(secret) if !secret.contains(char::is_whitespace) => Ok(Secret::new(secret)),
        _ => Err(Usage::new(format!("{source} must contain only the {what}, on one line")).into()),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_file_holds_one_secret_that_errors_do_not_quote() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |content: &[u8]| {
            std::fs::write(file.path(), content).unwrap();
            read(file.path(), "token").map_err(|error| error.to_string())
        };
        assert_eq!(read("\u{feff} s3cret\r\n".as_bytes()).unwrap().expose(), "s3cret");
        assert!(read(b" \n").unwrap_err().contains("is empty"));
        for content in [&b"s3cret\ns3cret"[..], b"s3cret\xff", &b"s3cret".repeat(BYTES_MAX)] {
            let error = read(content).unwrap_err();
            assert!(error.contains("only the token") && !error.contains("s3cret"), "{error}");
        }
    }
}
