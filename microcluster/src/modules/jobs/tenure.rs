//! A member's right to run a job, and the fences that reject its writes once it has lost that right.

use std::collections::BTreeMap;

use crate::db::{Consistency, Database, Error, Fence, NodeId, Value};

/// Why a member may run a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Tenure {
    /// The generation of the job runner. A takeover therefore ends the tenures of all deputies too.
    pub generation: u64,
    /// The number of the member's [`Claim`], if it is a deputy and not the runner itself.
    pub claim: Option<u64>,
}

/// The row that says which member runs a job that the job runner lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Claim {
    pub member: NodeId,
    /// The generation of the runner that lacks the job.
    pub generation: u64,
    /// Grows with each claim of the job; 0 before the first one.
    pub number: u64,
}

impl Tenure {
    /// Whether the member may still run the job, according to a majority.
    pub async fn is_current(self, db: &Database, job: &str) -> Result<bool, Error> {
        let (condition, parameters) = self.condition(job);
        Ok(db.query_row_as(Consistency::Linearizable, &format!("SELECT {condition}"), parameters).await? == Some(true))
    }

    /// Open until another member takes over the job.
    pub fn fence(self, job: &str) -> Fence {
        let (condition, parameters) = self.condition(job);
        Fence::new(condition, parameters, "the write was refused, because another member runs the jobs by now")
    }

    /// The same for the job's own writes. It also closes after a run that was dropped, because a write of that may
    /// still be on its way.
    pub fn fence_of_run(self, job: &str, cut_off: u64) -> Fence {
        let (condition, mut parameters) = self.condition(job);
        parameters.extend([job.into(), cut_off.cast_signed().into()]);
        let (name, count) = (parameters.len() - 1, parameters.len());
        Fence::new(
            &format!(
                "{condition} AND coalesce((SELECT cut_off FROM core_cluster_jobs WHERE name = ?{name}), 0) = ?{count}"
            ),
            parameters,
            &format!(
                "the write of the job {job} was refused, because another run of it has begun, perhaps on another member"
            ),
        )
    }

    /// The runner's condition does not name the table of claims, which a cluster lacks during its upgrade.
    fn condition(self, job: &str) -> (&'static str, Vec<Value>) {
        let generation = self.generation.cast_signed().into();
        match self.claim {
            None => ("(SELECT generation FROM core_cluster_runner) = ?1", vec![generation]),
            Some(number) => (
                "(SELECT generation FROM core_cluster_runner) = ?1
                 AND (SELECT number FROM core_cluster_job_claims WHERE job = ?2) IS ?3",
                vec![generation, job.into(), number.cast_signed().into()],
            ),
        }
    }
}

impl Claim {
    /// The latest claim of each job.
    pub async fn all(db: &Database, consistency: Consistency) -> Result<BTreeMap<String, Claim>, Error> {
        let sql = "SELECT job, member, generation, number FROM core_cluster_job_claims";
        let rows = db.query(consistency, sql, (), |row| {
            let number = |column| row.get::<_, i64>(column).map(i64::cast_unsigned);
            Ok((row.get::<_, String>(0)?, Claim { member: number(1)?, generation: number(2)?, number: number(3)? }))
        });
        Ok(rows.await?.into_iter().collect())
    }

    /// Replaces this claim with one of `member`. Returns `None` if another member was faster, or the runner has changed.
    pub async fn take(
        self,
        db: &Database,
        job: &str,
        member: NodeId,
        generation: u64,
    ) -> Result<Option<Tenure>, Error> {
        let sql = "REPLACE INTO core_cluster_job_claims (job, member, generation, number) SELECT ?1, ?2, ?3, ?4 + 1
            WHERE (SELECT generation FROM core_cluster_runner) = ?3
            AND coalesce((SELECT number FROM core_cluster_job_claims WHERE job = ?1), 0) = ?4";
        let values = (job, member.cast_signed(), generation.cast_signed(), self.number.cast_signed());
        let is_taken = db.execute(sql, values).await? == 1;
        Ok(is_taken.then_some(Tenure { generation, claim: Some(self.number + 1) }))
    }
}
