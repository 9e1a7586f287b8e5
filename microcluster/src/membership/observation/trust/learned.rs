//! The members that are trusted although this replica may not have their rows yet.
//!
//! A member asks a peer for its member list only if it cannot catch up with a leader, which may have joined while it
//! was down. The list names the log index that its sender has applied, and counts only while the receiver's own index
//! is lower. It therefore never brings back a member whose removal the receiver has applied.

use crate::membership::trust_store::TrustSet;

/// What is known about the members from other sources than the replica. Each part is dropped once the replica has
/// caught up with it, so that it cannot undo a later removal.
#[derive(Debug, Default)]
pub(super) struct Learned {
    /// The members of the last run, or those in the response to a joiner.
    initial: TrustSet,
    listed: Option<MemberList>,
}

/// The members according to another member.
#[derive(Debug)]
pub(super) struct MemberList {
    pub members: TrustSet,
    /// The list has all changes up to this log index.
    pub index: u64,
}

impl Learned {
    pub fn new(initial: TrustSet) -> Learned {
        Learned { initial, listed: None }
    }

    pub fn is_empty(&self) -> bool {
        self.initial.is_empty() && self.listed.is_none()
    }

    pub fn note(&mut self, list: MemberList) {
        self.listed = Some(list);
    }

    /// The members to trust, given those in the replica's table, which has all changes up to the index `applied`.
    pub fn with_table(&mut self, table: &TrustSet, applied: u64) -> TrustSet {
        self.initial = self.initial.certificates().filter(|it| table.get(&it.fingerprint).is_none()).cloned().collect();
        self.listed.take_if(|list| list.index <= applied);
        self.with_list(&self.initial.certificates().chain(table.certificates()).cloned().collect())
    }

    /// These members, with the additions and updates of the other member's list.
    pub fn with_list(&self, members: &TrustSet) -> TrustSet {
        let listed = self.listed.iter().flat_map(|list| list.members.certificates());
        members.certificates().chain(listed).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use microcluster_client::{Fingerprint, MemberLocal};

    use super::*;
    use crate::certificates::tls::{Generate, KeyPair};
    use crate::membership::trust_store::TrustedMember;

    /// One member for each letter.
    fn members(names: &str) -> TrustSet {
        let certificate = KeyPair::generate(&Generate { name: "c", addresses: &[] }).unwrap().certificate.pem;
        let member = |name: char| {
            let name = name.to_string();
            let address = "127.0.0.1:9001".parse().unwrap();
            let identity = MemberLocal::new(name.parse().unwrap(), address, certificate.clone());
            TrustedMember { fingerprint: Fingerprint::of_der(name.as_bytes()), ..TrustedMember::new(identity).unwrap() }
        };
        names.chars().map(member).collect()
    }

    fn trusted(learned: &mut Learned, table: &str, applied: u64) -> String {
        let all = learned.with_table(&members(table), applied);
        let mut names: Vec<_> = all.iter().map(|member| member.name.as_str()).collect();
        names.sort_unstable();
        names.concat()
    }

    #[test]
    fn a_list_counts_until_the_replica_has_caught_up_with_it() {
        let mut learned = Learned::default();
        learned.note(MemberList { members: members("abc"), index: 10 });
        assert_eq!(trusted(&mut learned, "a", 9), "abc");
        assert_eq!(trusted(&mut learned, "ab", 11), "ab");
        assert!(learned.is_empty());
    }

    #[test]
    fn a_member_of_the_last_run_is_removed_with_its_row() {
        let mut learned = Learned::new(members("abc"));
        assert_eq!(trusted(&mut learned, "ab", 1), "abc");
        assert_eq!(trusted(&mut learned, "a", 2), "ac");
    }
}
