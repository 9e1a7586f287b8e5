//! The messages about SQL functions and collations that only some members declare.

use microcluster::diagnosis::{Survey, unsafe_to_start};
use microcluster_client::{Client, DeclarationDifference, MemberStatus, Name};

use crate::cli::terminal::output::note;
use crate::escape;

const REMEDY: &str = "Install the same release on all members.";

/// The warnings of `status`.
pub(crate) fn warnings(survey: &Survey) -> Vec<String> {
    let differences = &survey.report.declaration_differences;
    let mut warnings: Vec<String> = differences.iter().map(warning).collect();
    let members = || survey.members.iter();
    let is_down = |name: &Name| members().any(|it| it.name == *name && it.status == MemberStatus::Unreachable);
    for name in members().map(|member| &member.name) {
        // Leaving members out ends a difference only if all members that lack the name, or all that have it, are down.
        let is_in_the_way = |side: &[Name]| side.contains(name) && side.iter().all(is_down);
        // Its own problem says what to do about a member that must not be started.
        if !unsafe_to_start(&survey.report, name)
            && differences.iter().any(|it| is_in_the_way(&it.missing_on) || is_in_the_way(&it.declared_on))
        {
            warnings.push(format!(
                "Warning: {name} is unreachable and has other SQL functions. Start it with the release of the other \
                 members, or run `microctl cluster upgrade --without {name}`."
            ));
        }
    }
    warnings
}

/// Warns about the declarations that writes have lost with the join of `joiner`.
pub(crate) async fn warn_after_join(client: &Client, joiner: &Name) {
    match client.daemon_status().await {
        Ok(report) => {
            let lost = report.declaration_differences.iter().filter(|it| it.missing_on.first() == Some(joiner));
            lost.for_each(|difference| note(&warning(difference)));
        }
        // The join itself has succeeded.
        Err(error) => note(&format!("Warning: the new member reports no status yet: {error}; run `microctl status`.")),
    }
}

pub(crate) fn warning(difference: &DeclarationDifference) -> String {
    format!("Warning: {}. {REMEDY}", escape::line(&difference.to_string()))
}
