//! What a recovery does with the evidence that replicas differ. It gives every member the rows of one, so only the
//! evidence against that one still holds, and then for all.

use rusqlite::Connection;

use crate::config::MemberConfig;
use crate::db::Divergence;
use crate::membership::tables::comparison::{Rows, StoredComparison};

/// Warns against a recovery on the member whose state is `db`, if its rows are wrong or in doubt.
pub(crate) fn warning(db: &Connection, member: &MemberConfig) -> rusqlite::Result<Option<String>> {
    let name = &member.name;
    let comparison = StoredComparison::read(db)?;
    let is_in_doubt =
        comparison.differing(|_| true).into_iter().any(|it| Some(it) == comparison.members.get(&member.id));
    let finding = match evidence(db, member, &comparison)? {
        Some(reason) => format!(
            "the data of {name} has diverged ({reason}), so it may lack acknowledged rows or have wrong ones. Its \
             log may still have the writes that it has skipped, but a recovery does not repeat them, even with the \
             right release: they then remain only in the log in its db_backup.TIME.tar.gz. Prefer a survivor without \
             this warning"
        ),
        None if is_in_doubt => {
            format!("the data of {name} differed from that of other members in the last comparison, with no majority")
        }
        None => return Ok(None),
    };
    Ok(Some(format!(
        "{finding}. A recovery here replaces the data of all members with that of {name}. Each member that loads the \
         archive keeps its own in db_backup.TIME.tar.gz in its state directory: to get it back, unpack that file, and \
         run `microctl restore database/state/state-N.db`"
    )))
}

/// Prepares the state of `member` for its recovery at the log entry `index`, in the open transaction.
pub(crate) fn carry_over(db: &Connection, member: &MemberConfig, index: u64) -> rusqlite::Result<()> {
    let comparison = StoredComparison::read(db)?;
    if let Some(reason) = evidence(db, member, &comparison)? {
        let reason = format!("the cluster was recovered from {}, which had diverged because {reason}", member.name);
        Divergence::store(db, Some(&Divergence { index, reason, failed_on: None }))?;
    }
    // Its verdicts would clear that mark on some members, or mark members whose wrong rows are gone.
    if comparison != StoredComparison::default() {
        StoredComparison::forget(db)?;
    }
    Ok(())
}

/// Why the member's rows are wrong. It may have stopped before it has turned a comparison into its mark.
fn evidence(db: &Connection, member: &MemberConfig, comparison: &StoredComparison) -> rusqlite::Result<Option<String>> {
    let verdict = comparison.members.get(&member.id).filter(|own| own.rows == Rows::Wrong);
    Ok(Divergence::load(db)?.map(|mark| mark.reason).or_else(|| verdict.map(|own| own.evidence())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::tables::comparison::ComparedMember;

    /// The warning before a recovery on c1 after a comparison of c1 and c2, and the mark afterwards.
    fn recovered(verdicts: [Rows; 2]) -> (String, Option<Divergence>) {
        let member = MemberConfig::new(1, "c1".parse().unwrap(), "10.0.0.1:9000".parse().unwrap());
        let compared = |(id, rows): (u64, Rows)| {
            (id, ComparedMember { name: format!("c{id}"), index: 5, digest: id.to_string(), rows, tables: [].into() })
        };
        let comparison =
            StoredComparison { index: 5, members: (1..).zip(verdicts).map(compared).collect(), repair: None };
        let db = Connection::open_in_memory().unwrap();
        db.execute("CREATE TABLE core_cluster_settings (name TEXT PRIMARY KEY, value TEXT)", ()).unwrap();
        let statement = comparison.store();
        db.execute(&statement.sql, rusqlite::params_from_iter(statement.parameters)).unwrap();
        let warned = warning(&db, &member).unwrap().unwrap_or_default();
        carry_over(&db, &member, 9).unwrap();
        assert_eq!(StoredComparison::read(&db).unwrap(), StoredComparison::default());
        (warned, Divergence::load(&db).unwrap())
    }

    #[test]
    fn only_the_verdict_on_the_chosen_member_outlives_a_recovery() {
        assert_eq!(recovered([Rows::Correct, Rows::Wrong]), (String::new(), None));
        let (warned, mark) = recovered([Rows::Wrong, Rows::Correct]);
        assert!(warned.starts_with("the data of c1 has diverged") && mark.unwrap().index == 9, "{warned}");
        let (warned, mark) = recovered([Rows::Undecided; 2]);
        assert!(warned.contains("with no majority") && mark.is_none(), "{warned}");
    }
}
