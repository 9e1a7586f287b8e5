//! The requirement for a request from another member: the member table must contain its certificate.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use microcluster_client::Fingerprint;
use parking_lot::Mutex;

use crate::db::{self, Consistency, Denial, Premise, Requirement, Review, Statement};
use crate::membership::local::{LINEARIZE_TIMEOUT, LocalMember};
use crate::membership::tables::members;

/// The requirements by certificate, so that the requests of a member share one premise.
pub(crate) struct MemberRequirements {
    local: Arc<LocalMember>,
    known: Mutex<HashMap<Fingerprint, Arc<MemberCertificate>>>,
}

struct MemberCertificate {
    local: Arc<LocalMember>,
    fingerprint: Fingerprint,
    /// False until the first review has found the row, because the table has no fingerprints.
    premise: Mutex<Arc<Premise>>,
}

impl MemberRequirements {
    pub(super) fn new(local: Arc<LocalMember>) -> MemberRequirements {
        MemberRequirements { local, known: Mutex::default() }
    }

    pub fn of(&self, fingerprint: Fingerprint) -> Requirement {
        let mut known = self.known.lock();
        let certificate = known.get(&fingerprint).cloned().unwrap_or_else(|| {
            known.retain(|other, _| self.local.trust.is_trusted(other));
            let premise = Mutex::new(Premise::new(Statement::new("SELECT false"), 0));
            let certificate = Arc::new(MemberCertificate { local: Arc::clone(&self.local), fingerprint, premise });
            known.insert(fingerprint, Arc::clone(&certificate));
            certificate
        });
        let premise = certificate.premise.lock().clone();
        Requirement { premise, review: Some(certificate), denial: Denial::Member, is_initial: false }
    }
}

impl Review for MemberCertificate {
    fn review(&self) -> BoxFuture<'_, Result<Option<Arc<Premise>>, db::Error>> {
        Box::pin(async move {
            // The request has outlived this replica, and the next one lacks the row.
            if !self.local.system_db.is_open() {
                return Ok(None);
            }
            if let Ok(Some(premise)) = self.find().await {
                return Ok(Some(premise));
            }
            // The member, or its certificate, may be newer than this replica.
            let late = |_| Err(db::Error::NoQuorum { detail: "cannot read the member table now".to_owned() });
            self.local.linearize_within(LINEARIZE_TIMEOUT).await.unwrap_or_else(late)?;
            self.find().await
        })
    }
}

impl MemberCertificate {
    async fn find(&self) -> Result<Option<Arc<Premise>>, db::Error> {
        for row in self.local.system_db.read(Consistency::Local, members::all).await? {
            let columns =
                [("certificate", Some(row.identity.certificate)), ("replaced_certificate", row.replaced_certificate)];
            for (column, pem) in columns {
                if let Some(pem) = pem.filter(|pem| Fingerprint::of_pem(pem).is_ok_and(|it| it == self.fingerprint)) {
                    let sql = format!("SELECT count(*) FROM core_cluster_members WHERE {column} = ?1");
                    let premise = Premise::of_cluster(Statement::new(sql).bind(pem));
                    *self.premise.lock() = Arc::clone(&premise);
                    return Ok(Some(premise));
                }
            }
        }
        Ok(None)
    }
}
