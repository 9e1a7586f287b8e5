//! Handlers that verify and repair the replicas, and list the progress of long steps.

pub(crate) mod rebuild;

use microcluster_client::{Empty, MemberVerdict, RepairProgress, StepProgress, Verdict, Verification};

use crate::api::core_action::{Chapter, Route, VIEWERS, delete, get, post};
use crate::api::envelope::{ApiResponse, EMPTY};
use crate::api::extract::PathName;
use crate::db::{self, AsInternal};
use crate::error::{Error, Result};
use crate::membership::join::JoinRecord;
use crate::node::Node;
use crate::repair::pending_rebuild::PendingRebuild;
use crate::repair::{divergence_check, divergence_repair};
use crate::state::State;
use crate::state_dir::read_file;
use crate::tasks::blocking;

pub(crate) fn routes() -> Vec<Route> {
    Chapter::Database.routes([
        post("/core/1.0/database/verify", "Verify that the members' replicas match", database_verify)
            .details(
                "Compares all replicas at the same log index. A member that differs from the majority is rebuilt from \
                 the others.",
            )
            .fails(503, "Too few members are reachable.")
            .fails(504, "The comparison timed out."),
        get("/core/1.0/database/progress", "List the progress of long steps", progress_list)
            .proxy_target()
            .without_quorum()
            .reserved()
            .groups(&[VIEWERS])
            .allowed_before_init()
            .details("Snapshots, verifications, backups, restores and vacuums, on all reachable members."),
        post("/core/1.0/database/repair/{name}", "Repair the replicas from one member", database_repair)
            .leader_only()
            .long()
            .details(
                "For replicas that the cluster does not repair by itself. Each request takes one step: it makes the \
                 named member the leader, or has the others rebuilt. Repeat it until `is_complete` is `true`.",
            )
            .fails(404, "There is no member of that name.")
            .fails(409, "The member is corrupt, may never vote, or is outvoted; or another differs again.")
            .fails(503, "A member cannot be compared."),
        delete(
            "/core/1.0/database/repair-warnings",
            "Dismiss the warnings about repaired replicas",
            repair_warnings_dismiss,
        )
        .details("For all members that were rebuilt because their rows differed. Their old databases stay."),
    ])
}

/// Compares the databases of the members. A member that differs from the majority is rebuilt.
async fn database_verify(state: State) -> Result<ApiResponse<Verification>> {
    let node = state.node()?;
    let db::Comparison { verification, warnings, replicas } = divergence_check::verify(&node, &node.upgrades).await?;
    let wrong: Vec<_> = verification.internal().wrong().map(|(id, _, _)| *id).collect();
    let members = verification.members.into_iter().map(|(id, peer, verdict)| {
        let (verdict, mut detail) = match verdict {
            db::Verdict::Same => {
                (Verdict::Same, warnings.get(&id).map(|text| format!("warning: {text}")).unwrap_or_default())
            }
            db::Verdict::Different => (Verdict::Different, difference(replicas.get(&id))),
            db::Verdict::Damaged(detail) => (Verdict::Damaged, detail),
            db::Verdict::Unknown(detail) => (Verdict::Unknown, detail),
        };
        if matches!(verdict, Verdict::Different | Verdict::Damaged) {
            detail.push_str(match wrong.contains(&id) {
                true => "; it is rebuilt from the others",
                false if verdict == Verdict::Damaged => "; no sound member was found",
                false => "; no majority of the members agrees on the content, or no voter is in it",
            });
        }
        MemberVerdict::new(peer.name, peer.address, verdict, detail)
    });
    let members = members.collect();
    Ok(ApiResponse(Verification::new(verification.index, verification.digest.unwrap_or_default(), members)))
}

fn difference(replica: Option<&db::ComparedReplica>) -> String {
    let tables: Vec<&str> = replica.iter().flat_map(|replica| &replica.tables).map(String::as_str).collect();
    match replica {
        Some(replica) if tables.is_empty() && replica.has_diverged => "it is known to have diverged".to_owned(),
        _ if tables.is_empty() => "its content differs from that of the others".to_owned(),
        _ => format!("its content differs from that of the others in {}", tables.join(", ")),
    }
}

async fn repair_warnings_dismiss(state: State) -> Result<ApiResponse<Empty>> {
    state.node()?.dismiss_replaced_replicas().await?;
    Ok(EMPTY)
}

/// Takes the next step of a repair from the named member.
async fn database_repair(state: State, PathName(name): PathName) -> Result<ApiResponse<RepairProgress>> {
    let node = state.node()?;
    Ok(ApiResponse(divergence_repair::repair(&node, &node.upgrades, &node.membership, name).await?))
}

async fn progress_list(state: State) -> Result<ApiResponse<Vec<StepProgress>>> {
    if let Some(step) = state.pending_rebuild() {
        return Ok(ApiResponse(vec![step]));
    }
    let node = state.joined_node();
    let steps = match &node {
        Ok(node) => steps(node, true).await,
        Err(_) => Vec::new(),
    };
    let has_quorum = node.as_ref().is_ok_and(|node| node.system_db.status().has_quorum);
    if state.member().is_err()
        && !has_quorum
        && steps.is_empty()
        && let Some(step) = unfinished_rebuild(&state).await?
    {
        return Ok(ApiResponse(vec![step]));
    }
    node?;
    Ok(ApiResponse(steps))
}

/// The step of a member that has given up its old database for a rebuild, and has not joined again yet.
async fn unfinished_rebuild(state: &State) -> Result<Option<StepProgress>> {
    let path = state.dir().join_record();
    let text = blocking("join record", move || read_file(&path)).await?;
    let text = text.map_err(|error| Error::internal("cannot read the record of the join").caused_by(error))?;
    // The start of the daemon reports a record that is malformed.
    let record = text.and_then(|text| serde_json::from_str::<JoinRecord>(&text).ok());
    let reason = || "its rebuild has not finished, and its old files are in database.damaged".to_owned();
    Ok(record.filter(|record| record.is_rebuild).map(|record| PendingRebuild::step(&record.name, reason())))
}

/// The long steps of this member, and optionally of all others that respond.
pub(crate) async fn steps(node: &Node, of_others: bool) -> Vec<StepProgress> {
    let mut members = if of_others { node.system_db.internal().steps_of_others().await } else { Vec::new() };
    members.insert(0, (node.name.to_string(), node.system_db.internal().steps().list()));
    let mut list = Vec::new();
    for (member, steps) in members {
        for step in steps {
            let mut public = StepProgress::default();
            (public.member, public.action, public.error) = (member.clone(), step.action, step.error);
            (public.done_bytes, public.total_bytes) = (step.done_bytes, step.total_bytes);
            list.push(public);
        }
    }
    list
}
