//! The members in a restored file: how they differ from the cluster's, and what a new cluster keeps of them.

use std::collections::BTreeMap;

use microcluster_client::Name;
use rusqlite::Connection;

use crate::db::Statement;
use crate::membership::tables::marks::labels_json;
use crate::membership::tables::members::{self, MemberRow, RowRole};
use crate::membership::tables::settings;

/// The members and the settings of a cluster. Empty for a file that does not come from one.
#[derive(Default)]
pub(super) struct Topology {
    members: BTreeMap<Name, MemberRow>,
    settings: BTreeMap<String, String>,
}

impl Topology {
    pub fn read(db: &Connection) -> rusqlite::Result<Topology> {
        let rows = members::all(db)?.into_iter().filter(|row| row.role != RowRole::Pending);
        let members = rows.map(|row| (row.identity.name.clone(), row)).collect();
        Ok(Topology { members, settings: settings::all(db)?.unwrap_or_default() })
    }

    /// A warning if the cluster has other members `now`. Only the same cluster can tell that a name was used again.
    pub fn difference(&self, now: &Topology, is_same_cluster: bool) -> Option<String> {
        let then = &self.members;
        let gone = then.keys().filter(|name| !now.members.contains_key(*name));
        let new = now.members.keys().filter(|name| !then.contains_key(*name));
        let is_replaced = |name: &&Name| now.members.get(*name).is_some_and(|row| row.join != then[*name].join);
        let replaced = then.keys().filter(is_replaced).filter(|_| is_same_cluster);
        let lists = [list("only in the backup", gone), list("only in the cluster", new), list("replaced", replaced)];
        let lists: Vec<String> = lists.into_iter().flatten().collect();
        let advice = "check the application's rows for them";
        let warning = format!("the members differ from the backup's ({}); {advice}", lists.join("; "));
        (!then.is_empty() && !lists.is_empty()).then_some(warning)
    }

    /// The statements that give this topology to the new cluster of the member `first`.
    pub fn keep(&self, first: &Name, warnings: &mut Vec<String>) -> Vec<Statement> {
        let put = |name: &str| Some(Statement::new(settings::PUT).bind(name).bind(self.settings.get(name)?));
        let placement = [settings::VOTERS, settings::STAND_BYS, settings::LEADER_DOMAIN];
        let mut statements: Vec<Statement> = placement.into_iter().filter_map(put).collect();
        let others = self.members.iter().filter(|(name, _)| *name != first);
        statements.extend(others.map(|(name, row)| row.marks.keep_for(name.as_str())));
        if let Some(MemberRow { marks, .. }) = self.members.get(first) {
            let sql = "UPDATE core_cluster_members SET labels = ?1, never_leads = never_leads OR ?2";
            statements.push(Statement::new(sql).bind(labels_json(&marks.labels)).bind(marks.never_leads));
            if marks.never_votes {
                warnings.push(format!(
                    "{first} was set never to vote, but the first member must; once another has joined, run `microctl \
                     cluster role {first} --never-vote`"
                ));
            }
        }
        statements
    }

    /// The failure domains of the members that have one.
    pub fn failure_domains(&self) -> BTreeMap<Name, u64> {
        let placed = self.members.iter().filter(|(_, row)| row.failure_domain != 0);
        placed.map(|(name, row)| (name.clone(), row.failure_domain)).collect()
    }
}

fn list<'a>(what: &str, names: impl Iterator<Item = &'a Name>) -> Option<String> {
    let names: Vec<&str> = names.map(Name::as_str).collect();
    (!names.is_empty()).then(|| format!("{what}: {}", names.join(", ")))
}
