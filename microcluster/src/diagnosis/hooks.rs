//! Problems with the application's hooks, on any member.

use super::problem::Problem;
use super::survey::Survey;

/// The hooks that block, and the late hooks that fail.
pub(super) fn of(Survey { report, probes, .. }: &Survey) -> Vec<Problem> {
    let own = (&report.status.name, &report.blocked_hook, &report.failed_hooks);
    let others = probes.iter().filter(|(name, _)| **name != report.status.name);
    let mut problems = Vec::new();
    for (name, blocked, failed) in others.map(|(name, it)| (name, &it.blocked_hook, &it.failed_hooks)).chain([own]) {
        problems.extend(blocked.clone().map(|what| Problem::BlockedHook { member: name.to_string(), what }));
        for (member, reason) in failed {
            problems.push(Problem::Hook { member: member.to_string(), reason: format!("on {name}: {reason}") });
        }
    }
    problems
}
