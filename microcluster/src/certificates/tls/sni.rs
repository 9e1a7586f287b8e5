//! Key pairs in an operator's files, which a server presents to the clients that ask for their names (SNI).

use std::path::{Path, PathBuf};

use microcluster_client::{Secret, pem};

use super::key_pair::KeyPair;

/// The PEM files of a key pair.
#[derive(Clone, Debug)]
pub(crate) struct PairFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

/// A key pair for the clients that ask for one of its names.
#[derive(Clone)]
pub(crate) struct SniPair {
    pub files: PairFiles,
    /// `None` if the files have been unusable since the server opened.
    pub pair: Option<KeyPair>,
    /// Why the files cannot be used now.
    pub error: Option<String>,
}

impl PairFiles {
    /// Blocks.
    pub fn load(&self) -> Result<KeyPair, String> {
        let read =
            |path: &Path| pem::read_file(path).map_err(|source| format!("cannot read {}: {source}", path.display()));
        let (certificate, key) = (read(&self.certificate)?, Secret::new(read(&self.key)?));
        let path = &self.certificate;
        match KeyPair::parse(&certificate, &key) {
            Ok(pair) if pair.certificate.names().is_empty() => {
                Err(format!("{} has no DNS name, so no client can ask for it", path.display()))
            }
            Ok(pair) => Ok(pair),
            Err(source) => Err(format!("{} cannot be used: {source}", path.display())),
        }
    }
}

/// The first pair with this server name, or else the first with a wildcard that covers it.
pub(crate) fn for_server_name<'a>(pairs: &'a [KeyPair], name: &str) -> Option<&'a KeyPair> {
    let carrying = |name: &str| pairs.iter().find(|pair| pair.certificate.carries(name));
    carrying(name).or_else(|| carrying(&format!("*.{}", name.split_once('.')?.1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exact_name_beats_a_wildcard_which_covers_one_label() {
        let pairs = ["*.example.org", "api.example.org"].map(|name| KeyPair::generate_for(name, &[]).unwrap());
        let chosen = |name| for_server_name(&pairs, name).map(|pair| pair.certificate.names()[0].as_str());
        assert_eq!(chosen("API.example.org"), Some("api.example.org"));
        assert_eq!(chosen("www.example.org"), Some("*.example.org"));
        assert_eq!([chosen("a.b.example.org"), chosen("example.org"), chosen("localhost")], [None; 3]);
    }
}
