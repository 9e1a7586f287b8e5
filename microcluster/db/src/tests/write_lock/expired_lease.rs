//! A commit that arrives after the write lock has passed to another holder.

use super::*;

#[test]
fn an_expired_lease_cannot_commit_while_another_is_current() {
    virtual_time::run(async || {
        let cluster = Cluster::with_schema(1, COUNTER).await;
        let db = cluster.db(1);
        let sequencer = &db.inner.service.sequencer;
        let acquire = async || match sequencer.lock(claim(), None).await {
            Ok(LockReply::Claimed(grant, _)) => grant.lease,
            other => panic!("{other:?}"),
        };
        let commit = async |lease, sequence| {
            let (id, scope) = (RequestId { origin: 7, sequence }, Scope::User);
            let body = Body::Statements([Statement::new("UPDATE c SET n = n + 1")].into());
            let request =
                Request { id, completed_below: 1, time_ms: 0, seed: 0, only_in_term: None, scope, write: body.into() };
            let group = TransactionGroup { lease, requests: vec![request], is_isolated: false, resent: false };
            sequencer.lock(LockCall::Commit(group), None).await.map(drop)
        };
        let (expired, current) = (acquire().await, acquire().await);
        assert_eq!(commit(expired, 1).await, Err(SubmitError::Conflict));
        assert_eq!(commit(current, 2).await, Ok(()));
        assert_eq!(number(&db, "SELECT n FROM c").await, 1);
    });
}
