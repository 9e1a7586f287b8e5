//! The warnings about migrations that a release has edited or replaced.

use std::collections::BTreeMap;

use microcluster_client::{MemberProbe, Name};

/// Each warning once. It names its members if others run a release without the change.
pub(super) fn warnings(probes: &BTreeMap<Name, MemberProbe>) -> Vec<String> {
    let mut warnings = Vec::new();
    for change in probes.values().flat_map(|probe| &probe.changed_migrations) {
        let members = probes.iter().filter(|(_, probe)| probe.changed_migrations.contains(change));
        let members: Vec<&str> = members.map(|(name, _)| name.as_str()).collect();
        let place = if members.len() < probes.len() { format!("on {}, ", members.join(", ")) } else { String::new() };
        let warning = format!("Warning: {place}{change}.");
        if !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }
    warnings
}
