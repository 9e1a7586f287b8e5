//! Keeps the log targets of released versions working in filters, although their modules have new names.

/// The old and the new name of each module that logs. A module precedes its parent.
const RENAMED: [(&str, &str); 8] = [
    ("microcluster::api::handlers::repair", "microcluster::api::handlers::reset_and_address"),
    (
        "microcluster::cluster::operations::divergence_check",
        "microcluster::cluster::procedures::rebuild::divergence_check",
    ),
    (
        "microcluster::cluster::operations::join::rebuild_admission",
        "microcluster::cluster::procedures::rebuild::readmission",
    ),
    ("microcluster::cluster::operations", "microcluster::cluster::procedures"),
    ("microcluster::daemon::rebuild_turn", "microcluster::daemon::rebuild::permit"),
    // The database is a crate of its own, but keeps the name under which applications know it.
    ("microcluster::db", "microcluster_db"),
    ("microcluster_db::state::disk::damage", "microcluster_db::state::disk::corruption"),
    ("microcluster_db::state::operation", "microcluster_db::state::work_unit"),
];

/// A filter such as `warn,microcluster::db=debug`, with today's name of each target.
#[must_use]
pub fn with_current_targets(filter: &str) -> String {
    RENAMED.iter().fold(filter.to_owned(), |filter, (old, new)| filter.replace(old, new))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn each_old_target_leads_to_a_module_that_exists() {
        for (old, _) in RENAMED {
            let current = with_current_targets(old);
            let (package, module) = current.split_once("::").unwrap_or((&current, "lib"));
            let sources = if package == "microcluster" { "src" } else { "db/src" };
            let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(sources).join(module.replace("::", "/") + ".rs");
            assert!(file.exists(), "{current} was renamed again; add that to RENAMED");
        }
    }
}
