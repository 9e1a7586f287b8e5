//! Routes for members, cluster settings, events and upgrades.

use microcluster_client::Empty;

use super::FILTER_ERRORS;
use super::row::{delete, get, patch, post, put};
use crate::api::handlers::{cluster, events};
use crate::api::limits::body_limits::CONTROL_BODY_MAX;
use crate::api::openapi::Success;
use crate::api::rbac::{APPROVERS, VIEWERS};
use crate::api::route::{Access, Phase, Route};

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/core/1.0/events", "Stream cluster events", events::events_show)
            .groups(&[VIEWERS])
            .details(
                "Reports members that join, leave, change role, become unresponsive or recover, as well as leader \
                 changes, certificate changes and upgrades.",
            )
            .query(
                "after",
                "The number of the last event that the client has seen. Equivalent to the `Last-Event-ID` header. \
                 Without either, the stream starts with the first event after the request.",
            )
            .query("newest", "Returns this many of the newest events, up to 1,000, as a JSON list instead of a stream.")
            .returns(Success::Text(
                "text/event-stream",
                "Server-sent events. The `data` of each event is JSON with `number`, `at`, `kind`, `member` and \
                 `detail`.",
            ))
            .or_returns("application/json", "array")
            .fails(400, "`after` or `newest` is not a number.")
            .fails(410, "Events after that number are no longer retained."),
        // A joiner looks up the owners of unknown certificates here.
        get("/core/1.0/cluster", "List the members", cluster::members_list)
            .phase(Phase::Converting)
            .without_quorum()
            .reserved()
            .groups(&[VIEWERS, APPROVERS])
            .access(Access::Joiner)
            .details(
                "Includes each member's current `status`. The daemon probes all members concurrently, with a short \
                 timeout.",
            )
            .query(
                "filter",
                "A CEL expression, such as `member.labels['rack'] == 'a1'`. `member` has the fields of the response, \
                 plus `time_since_heartbeat`, measured from the member's reply to this request's probe.",
            )
            .fails_with(FILTER_ERRORS),
        get("/core/1.0/cluster/{name}", "Show one member", cluster::member_show)
            .phase(Phase::Converting)
            .groups(&[VIEWERS])
            .fails(404, "There is no member of that name."),
        patch("/core/1.0/cluster/{name}", "Change a member's labels", cluster::member_change)
            .groups(&[APPROVERS])
            .body_max(CONTROL_BODY_MAX)
            .details("`null` removes a label. Omitted labels are unchanged.")
            .fails(400, "The member would have too many labels.")
            .fails(404, "There is no member of that name."),
        put("/core/1.0/cluster/{name}/role", "Set whether a member may vote and lead", cluster::member_role_set)
            .body_max(CONTROL_BODY_MAX)
            .details("For the name of an unused join token, the setting applies to the member that joins with it.")
            .fails(404, "There is no member or join token of that name.")
            .fails(409, "No other member may vote."),
        delete("/core/1.0/cluster/{name}", "Remove a member", cluster::member_remove)
            .without_quorum()
            .leader_through(cluster::removal_forwarding::to_leader)
            .details(
                "Any member can be removed, including the leader and the member that receives the request. The \
                 removed daemon resets its cluster state and can join again. Without `force`, the removal waits for \
                 the member's requests up to its drain timeout, and the envelope's `warnings` name those that remain.",
            )
            .flag(
                "force",
                "`1` or `true`: remove the member even if it is unreachable. It resets its cluster state when it \
                 returns.",
            )
            .query(
                "address",
                "The member's expected cluster address. If its address differs, the member is not removed.",
            )
            .flag(
                "delete-data",
                "`1` or `true`: the member deletes its database. Otherwise, or if the member is unreachable, it keeps \
                 the database in the directory `database.removed`.",
            )
            .returns(Success::of::<Empty>())
            .fails(400, "The `address` parameter is invalid or does not match the member's address.")
            .fails(404, "There is no member of that name.")
            .fails(409, "It is the only member, or a majority of the remaining voters is unreachable.")
            .fails(503, "The member is unreachable and `force` is not set.")
            .fails(504, "The removal was interrupted, and may still complete. Repeat the request."),
        put("/core/1.0/leader/{name}", "Transfer leadership to a voter", cluster::leader_set)
            .leader()
            .details("Returns when the member leads. Writes and linearizable reads wait during the transfer.")
            .fails(404, "There is no member of that name.")
            .fails(409, "The member is not a voter, never leads, or is outside the preferred failure domain.")
            .fails(503, "The member is unreachable, is behind, or cannot serve as the leader now."),
        get("/core/1.0/settings", "Show the cluster settings", cluster::settings_show).groups(&[VIEWERS]).details(
            "The target numbers of voters and stand-bys, which apply once the cluster has enough members, and the \
             preferred failure domain of the leader. All members share these settings.",
        ),
        patch("/core/1.0/settings", "Change the cluster settings", cluster::settings_change)
            .details("Omitted fields are unchanged. Returns the new settings. The leader reassigns roles immediately.")
            .fails(400, "The number of voters is even, or no member is in the failure domain `leader_domain`."),
        get("/core/1.0/upgrade", "Show the status of a rolling upgrade", cluster::upgrade_show)
            .phase(Phase::Converting)
            .target()
            .without_quorum()
            .reserved()
            .groups(&[VIEWERS])
            .details(
                "Shows which members are upgraded, which one is next, what blocks the upgrade, and the downtime that \
             clients will notice.",
            ),
        post("/core/1.0/upgrade", "Continue an upgrade without unresponsive members", cluster::upgrade_continue)
            .body_max(CONTROL_BODY_MAX)
            .details("They remain members, and serve requests again once they run the new version.")
            .fails(404, "There is no member of that name.")
            .fails(409, "The member is responding, or no member runs a newer version."),
    ]
}
