//! The certificates of trusted members, as a value that tasks can watch. `truststore/` caches it on disk.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use microcluster_client::{Address, Fingerprint, FingerprintError, HostAddress, MemberLocal, Name, text};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::state_dir::{FileError, MODE_PUBLIC, failed, remove_file, sync_directory, write_file};
use crate::yaml;

/// How much of a longer name its file's name holds, before the fingerprint.
const STEM_NAME_MAX: usize = 160;
/// The extensions of the files with a member's certificate, and with the one that it is renewing.
const PRESENT: &str = "yaml";
const REPLACED: &str = "replaced";

/// A trusted member or joiner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TrustedMember {
    pub name: Name,
    pub address: Address,
    /// Its DNS name, if it has one.
    pub host: Option<HostAddress>,
    /// Its Raft id, once the member table was read.
    pub id: Option<u64>,
    /// PEM.
    pub certificate: String,
    pub fingerprint: Fingerprint,
    pub trusted_as: TrustedAs,
    /// The member is renewing this certificate, and has a second entry with the new one.
    pub is_replaced: bool,
}

/// The content of a member's file.
#[derive(Serialize, Deserialize)]
struct StoredMember {
    name: Name,
    address: Address,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    host: Option<HostAddress>,
    certificate: String,
}

/// How far the owner of a certificate is trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TrustedAs {
    /// A member.
    Member,
    /// An admitted joiner that is not a member yet. It may use Raft and read the list of members.
    Joiner,
}

/// The trusted members at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TrustSet(BTreeMap<Fingerprint, TrustedMember>);

/// The current [`TrustSet`]. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Trust(Arc<watch::Sender<Arc<TrustSet>>>);

impl TrustedMember {
    pub fn new(member: MemberLocal) -> Result<Self, FingerprintError> {
        let fingerprint = Fingerprint::of_pem(&member.certificate)?;
        let MemberLocal { name, address, certificate, .. } = member;
        let trusted_as = TrustedAs::Member;
        Ok(TrustedMember {
            name,
            address,
            host: None,
            id: None,
            certificate,
            fingerprint,
            trusted_as,
            is_replaced: false,
        })
    }

    /// The same, as a joiner.
    pub fn joiner(mut self) -> Self {
        self.trusted_as = TrustedAs::Joiner;
        self
    }

    pub fn public(&self) -> MemberLocal {
        MemberLocal::new(self.name.clone(), self.address, self.certificate.clone())
    }

    fn stored(&self) -> StoredMember {
        let TrustedMember { name, address, host, certificate, .. } = self.clone();
        StoredMember { name, address, host, certificate }
    }

    fn from_stored(StoredMember { name, address, host, certificate }: StoredMember) -> Result<Self, FingerprintError> {
        Ok(TrustedMember { host, ..TrustedMember::new(MemberLocal::new(name, address, certificate))? })
    }
}

impl TrustSet {
    pub fn get(&self, fingerprint: &Fingerprint) -> Option<&TrustedMember> {
        self.0.get(fingerprint)
    }

    /// The member or joiner with this name.
    pub fn named(&self, name: &Name) -> Option<&TrustedMember> {
        self.iter().find(|member| member.name == *name)
    }

    /// The member that has this address, unless several do.
    pub fn at(&self, address: Address) -> Option<&TrustedMember> {
        let mut members = self.iter().filter(|member| member.address == address);
        members.next().filter(|_| members.next().is_none())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Each member and joiner with its present certificate.
    pub fn iter(&self) -> impl Iterator<Item = &TrustedMember> {
        self.certificates().filter(|member| !member.is_replaced)
    }

    /// An entry for each certificate, also for those that are being renewed.
    pub fn certificates(&self) -> impl Iterator<Item = &TrustedMember> {
        self.0.values()
    }

    /// The members, without the joiners.
    pub fn members(&self) -> impl Iterator<Item = &TrustedMember> {
        self.iter().filter(|member| member.trusted_as == TrustedAs::Member)
    }

    /// Replaces the cache on disk with the members of this set. Joiners are only in the member table.
    pub fn store(&self, truststore: &Path) -> Result<(), FileError> {
        let stored = || self.certificates().filter(|member| member.trusted_as == TrustedAs::Member);
        for member in stored() {
            let path = truststore.join(file_name(member));
            let text = yaml::to_string(&member.stored()).map_err(|e| failed("write", &path)(io::Error::other(e)))?;
            // A file that cannot be read is replaced, too.
            if !fs::read(&path).is_ok_and(|stored| stored == text.as_bytes()) {
                write_file(&path, text.as_bytes(), MODE_PUBLIC)?;
            }
        }
        let error = |source| FileError { action: "read", path: truststore.into(), source };
        for entry in fs::read_dir(truststore).map_err(error)? {
            let path = entry.map_err(error)?.path();
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            if !stored().any(|member| file_name(member) == name) {
                remove_file(&path)?;
            }
        }
        sync_directory(truststore)
    }

    /// Reads the cache on disk, without corrupt files: any member is enough to fetch the member table, which is the
    /// truth.
    pub fn load(truststore: &Path) -> Result<TrustSet, FileError> {
        let error = |source| FileError { action: "read", path: truststore.into(), source };
        let mut members = Vec::new();
        for entry in fs::read_dir(truststore).map_err(error)? {
            let path = entry.map_err(error)?.path();
            let is_replaced = match path.extension().and_then(|extension| extension.to_str()) {
                Some(PRESENT) => false,
                Some(REPLACED) => true,
                _ => continue,
            };
            let content = match fs::read(&path) {
                Err(e) if e.kind() == io::ErrorKind::NotFound => continue,
                read => read.map_err(failed("read", &path))?,
            };
            let parsed = text::read_to_string(content.as_slice(), usize::MAX)
                .map_err(|e| e.to_string())
                .and_then(|text| yaml::from_str::<StoredMember>(&text).map_err(|e| e.to_string()))
                .and_then(|member| TrustedMember::from_stored(member).map_err(|e| e.to_string()));
            match parsed {
                Ok(member) => members.push(TrustedMember { is_replaced, ..member }),
                Err(reason) => {
                    tracing::warn!(path = %path.display(), reason, "ignoring a corrupt file in the trust store");
                }
            }
        }
        Ok(members.into_iter().collect())
    }
}

/// The name of a member's file. Long names are cut, because the system limits names of files.
fn file_name(member: &TrustedMember) -> String {
    let (name, extension) = (member.name.as_str(), if member.is_replaced { REPLACED } else { PRESENT });
    match name.get(..STEM_NAME_MAX) {
        Some(start) => format!("{start}-{}.{extension}", member.fingerprint),
        None => format!("{name}.{extension}"),
    }
}

impl FromIterator<TrustedMember> for TrustSet {
    fn from_iter<I: IntoIterator<Item = TrustedMember>>(members: I) -> Self {
        TrustSet(members.into_iter().map(|member| (member.fingerprint, member)).collect())
    }
}

impl Trust {
    pub fn new(members: TrustSet) -> Self {
        Trust(Arc::new(watch::Sender::new(Arc::new(members))))
    }

    /// The set as it is now.
    pub fn current(&self) -> Arc<TrustSet> {
        self.0.borrow().clone()
    }

    /// Replaces the set, and returns whether that changed it.
    pub fn replace(&self, members: TrustSet) -> bool {
        self.0.send_if_modified(|current| {
            let changed = **current != members;
            if changed {
                *current = Arc::new(members);
            }
            changed
        })
    }

    /// Receives each change of the set.
    pub fn watch(&self) -> watch::Receiver<Arc<TrustSet>> {
        self.0.subscribe()
    }

    /// Whether the certificate belongs to a member or a joiner.
    pub fn is_trusted(&self, fingerprint: &Fingerprint) -> bool {
        self.trusted_as(fingerprint).is_some()
    }

    /// The name of a certificate's owner, and how far it is trusted.
    pub fn owner(&self, fingerprint: &Fingerprint) -> Option<(Name, TrustedAs)> {
        self.0.borrow().get(fingerprint).map(|member| (member.name.clone(), member.trusted_as))
    }

    /// How far the owner of a certificate is trusted.
    pub fn trusted_as(&self, fingerprint: &Fingerprint) -> Option<TrustedAs> {
        self.0.borrow().get(fingerprint).map(|member| member.trusted_as)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::certificates::tls::{Generate, KeyPair};
    use crate::fuzz::{almost, cases};

    fn member(name: &str) -> TrustedMember {
        let pair = KeyPair::generate(&Generate { name, addresses: &[] }).unwrap();
        TrustedMember::new(MemberLocal::new(
            name.parse().unwrap(),
            "127.0.0.1:9001".parse().unwrap(),
            pair.certificate.pem,
        ))
        .unwrap()
    }

    #[test]
    fn only_members_are_trusted_and_changes_are_seen() {
        let (c1, c2) = (member("c1"), member("c2"));
        let trust = Trust::new([c1.clone()].into_iter().collect());
        assert!(trust.is_trusted(&c1.fingerprint));
        assert!(!trust.is_trusted(&c2.fingerprint));
        assert!(trust.replace([c2.clone()].into_iter().collect()));
        assert!(!trust.replace([c2.clone()].into_iter().collect()), "nothing changed");
        assert!(!trust.is_trusted(&c1.fingerprint));
        assert_eq!(trust.current().get(&c2.fingerprint), Some(&c2));
    }

    #[test]
    fn the_cache_is_replaced_and_damaged_files_are_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let old: TrustSet = [member("c1"), member("123")].into_iter().collect();
        old.store(dir.path()).unwrap();
        assert_eq!(TrustSet::load(dir.path()).unwrap(), old);
        let new: TrustSet = [member("c3")].into_iter().collect();
        new.store(dir.path()).unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        fs::write(dir.path().join("c4.yaml"), "name: [").unwrap();
        assert_eq!(TrustSet::load(dir.path()).unwrap(), new);
    }

    #[test]
    fn a_member_that_renews_its_certificate_is_listed_once_and_stored_with_both() {
        let (new, old) = (member("c1"), TrustedMember { is_replaced: true, ..member("c1") });
        let both: TrustSet = [new.clone(), old.clone()].into_iter().collect();
        assert_eq!((both.iter().collect::<Vec<_>>(), both.get(&old.fingerprint)), (vec![&new], Some(&old)));
        let dir = tempfile::tempdir().unwrap();
        both.store(dir.path()).unwrap();
        assert_eq!(TrustSet::load(dir.path()).unwrap(), both);
    }

    #[test]
    fn a_joiner_is_not_trusted_as_a_member_and_not_in_the_cache() {
        let (member, joiner) = (member("c1"), member("c2").joiner());
        let trust = Trust::new([member.clone(), joiner.clone()].into_iter().collect());
        assert!(trust.is_trusted(&joiner.fingerprint));
        assert_eq!(trust.trusted_as(&joiner.fingerprint), Some(TrustedAs::Joiner));
        assert_eq!(trust.trusted_as(&member.fingerprint), Some(TrustedAs::Member));
        let dir = tempfile::tempdir().unwrap();
        trust.current().store(dir.path()).unwrap();
        let loaded = TrustSet::load(dir.path()).unwrap();
        assert_eq!(loaded, [member].into_iter().collect());
    }

    /// YAML that grows exponentially through references, and YAML that is nested too deeply.
    #[test]
    fn a_file_that_would_exhaust_the_memory_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let mut bomb = String::from("a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n");
        for level in 1..30 {
            let below = format!("*a{}", level - 1);
            bomb.push_str(&format!("a{level}: &a{level} [{}]\n", vec![below; 10].join(", ")));
        }
        bomb.push_str("name: c1\naddress: 127.0.0.1:9001\ncertificate: *a29\n");
        fs::write(dir.path().join("c1.yaml"), bomb).unwrap();
        fs::write(dir.path().join("c2.yaml"), "[".repeat(100_000)).unwrap();
        assert!(TrustSet::load(dir.path()).unwrap().is_empty());
    }

    /// Found by the test below: a file with invalid UTF-8 made every later write of the cache fail.
    #[test]
    fn a_file_with_invalid_utf_8_is_ignored_and_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let (good, other) = (member("c1"), member("c2"));
        let mut corrupt = yaml::to_string(&other.public()).unwrap().into_bytes();
        corrupt[0] = 0xff;
        let path = dir.path().join("c2.yaml");
        fs::write(&path, &corrupt).unwrap();
        [good.clone()].into_iter().collect::<TrustSet>().store(dir.path()).unwrap();
        assert!(!path.exists(), "the files of untrusted members are removed");
        fs::write(&path, &corrupt).unwrap();
        assert_eq!(TrustSet::load(dir.path()).unwrap(), [good.clone()].into_iter().collect());
        let both: TrustSet = [good, other].into_iter().collect();
        both.store(dir.path()).unwrap();
        assert_eq!(TrustSet::load(dir.path()).unwrap(), both, "the file is replaced");
    }

    proptest! {
        #![proptest_config(cases(256))]

        /// A corrupt file must not hide the others.
        #[test]
        fn any_file_is_a_member_or_is_ignored(
            corrupt in prop_oneof![
                almost(Just(yaml::to_string(&member("c2").public()).unwrap().into_bytes())),
                proptest::collection::vec(any::<u8>(), 0..200),
                "[a-z:{}\\[\\]&*!|>'\" \n-]{0,80}".prop_map(String::into_bytes),
            ],
        ) {
            let dir = tempfile::tempdir().unwrap();
            let good = member("c1");
            [good.clone()].into_iter().collect::<TrustSet>().store(dir.path()).unwrap();
            fs::write(dir.path().join("c2.yaml"), corrupt).unwrap();
            let loaded = TrustSet::load(dir.path()).unwrap();
            prop_assert_eq!(loaded.get(&good.fingerprint), Some(&good));
            prop_assert!(loaded.iter().count() <= 2);
            // The cache can still be replaced.
            loaded.store(dir.path()).unwrap();
            prop_assert_eq!(TrustSet::load(dir.path()).unwrap(), loaded);
        }
    }
}
