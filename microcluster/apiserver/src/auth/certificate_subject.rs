//! Extracts the user from the subject of a client certificate.

use x509_parser::x509::X509Name;

use crate::auth::requester::Requester;

impl Requester {
    /// The common name is the user, and the organisations are the groups. `None` without a common name.
    pub(crate) fn of_subject(subject: &X509Name<'_>) -> Option<Requester> {
        let name = subject.iter_common_name().next()?.as_str().ok().filter(|name| !name.is_empty())?;
        Some(Requester::new(name, subject.iter_organization().filter_map(|group| group.as_str().ok())))
    }
}
