//! Limits the requests for admission that wait on the leader. A joiner sends its request through several members and
//! repeats it after a timeout, so without a limit a few joiners would use up the request slots of all.

use microcluster_client::Fingerprint;
use parking_lot::Mutex;

/// The maximum number of joiners that wait for their row in an open request.
const APPLICANTS_MAX: usize = 12;

/// The certificates of the joiners that have a request in progress.
#[derive(Default)]
pub(super) struct Applicants(Mutex<Vec<Fingerprint>>);

/// Frees a joiner's place when it is dropped.
pub(super) struct ApplicantSlot<'a>(&'a Applicants, Fingerprint);

impl Applicants {
    /// `None` if the joiner has a place already, or none is free.
    pub fn enter(&self, joiner: Fingerprint) -> Option<ApplicantSlot<'_>> {
        let mut applicants = self.0.lock();
        if applicants.len() >= APPLICANTS_MAX || applicants.contains(&joiner) {
            return None;
        }
        applicants.push(joiner);
        Some(ApplicantSlot(self, joiner))
    }

    pub fn count(&self) -> usize {
        self.0.lock().len()
    }
}

impl Drop for ApplicantSlot<'_> {
    fn drop(&mut self) {
        self.0.0.lock().retain(|joiner| *joiner != self.1);
    }
}
