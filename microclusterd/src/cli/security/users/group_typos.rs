//! Warns of group names that look like typos. They are not errors, because an application can define any group.

use microcluster_client::{Client, Name};

const BUILT_IN: [&str; 3] = ["admins", "viewers", "approvers"];

/// A warning for each of the `groups` of `user` that is unknown and resembles a known group.
pub(crate) async fn typo_warnings(client: &Client, user: &Name, groups: &[Name]) -> Vec<String> {
    if groups.iter().all(|group| BUILT_IN.contains(&group.as_str())) {
        return Vec::new();
    }
    // Ignores errors, because this is only a hint.
    let grants = client.sql_grants().await.unwrap_or_default();
    let known: Vec<&str> = BUILT_IN.into_iter().chain(grants.iter().map(|grant| grant.group.as_str())).collect();
    let warning = |group: &Name| {
        let meant = meant(group.as_str(), &known)?;
        Some(format!(
            "the group {group} is not built in and has no SQL permissions; did you mean {meant}? If so, run \
             `microctl users set-groups {user}` with the right groups"
        ))
    };
    groups.iter().filter_map(warning).collect()
}

/// The known group that an unknown one resembles most.
fn meant<'a>(group: &str, known: &[&'a str]) -> Option<&'a str> {
    let lower = group.to_ascii_lowercase();
    let distances = known.iter().map(|known| (edit_distance(lower.as_bytes(), known.as_bytes()), *known));
    let nearest = distances.filter(|(distance, known)| *distance <= (known.len() / 3).min(2)).min();
    nearest.map(|(_, known)| known).filter(|_| !known.contains(&group))
}

/// The Levenshtein distance.
fn edit_distance(from: &[u8], to: &[u8]) -> usize {
    let mut row: Vec<usize> = (0..=to.len()).collect();
    for letter in from {
        let mut diagonal = row[0];
        row[0] += 1;
        for (at, other) in to.iter().enumerate() {
            let distance = (diagonal + usize::from(letter != other)).min(row[at] + 1).min(row[at + 1] + 1);
            diagonal = std::mem::replace(&mut row[at + 1], distance);
        }
    }
    row[to.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_near_misses_of_known_groups_are_reported() {
        let known = ["admins", "viewers", "shop", "shops"];
        for (group, expected) in [
            ("admin", Some("admins")),
            ("Admins", Some("admins")),
            ("veiwers", Some("viewers")),
            ("shp", Some("shop")),
            ("shop", None),
            ("operators", None),
        ] {
            assert_eq!(meant(group, &known), expected, "{group}");
        }
    }
}
