//! The routes of the members and the settings of the cluster.

use microcluster_client::Empty;

use super::row::{delete, get, patch, post, put};
use super::{CONTROL_BODY_MAX, FILTER_ERRORS};
use crate::api::groups::{APPROVERS, VIEWERS};
use crate::api::handlers::{cluster, events};
use crate::api::openapi::Success;
use crate::api::routes::{Access, Route};
use crate::cluster::schema;

pub(super) fn routes() -> Vec<Route> {
    vec![
        get("/core/1.0/events", "Follow the events of the cluster", events::events_show)
            .groups(&[VIEWERS])
            .details(
                "Members that join, leave, change their role, are silent or come back; leaders, certificates and \
                 upgrades.",
            )
            .query(
                "after",
                "The number of the last event that the client has. The header `Last-Event-ID` does the same. Without \
                 a number, the answer has all events after the request.",
            )
            .query("newest", "Answers a JSON list with so many of the newest events, up to 1,000, instead of a stream.")
            .answers(Success::Text(
                "text/event-stream",
                "Server-sent events. The `data` of each is JSON with `number`, `at`, `kind`, `member` and `detail`.",
            ))
            .or_answers("application/json", "array")
            .fails(400, "`after` or `newest` is not a number.")
            .fails(410, "Events after that number are not kept any more."),
        // A joiner looks up the owners of unknown certificates here.
        get("/core/1.0/cluster", "List the members", cluster::members_list)
            .groups(&[VIEWERS, APPROVERS])
            .access(Access::Joiner)
            .details(
                "Each with its current `status`. The daemon asks all members at the same time, with a short timeout.",
            )
            .query(
                "filter",
                "An expression in CEL, such as `member.labels['rack'] == 'a1'`. `member` has the fields of the \
                 answer, and `time_since_heartbeat`, which counts from the answer of the member to this request.",
            )
            .fails_with(FILTER_ERRORS),
        get("/core/1.0/cluster/{name}", "Show one member", cluster::member_show)
            .groups(&[VIEWERS])
            .fails(404, "There is no member of that name."),
        patch("/core/1.0/cluster/{name}", "Change the labels of a member", cluster::member_change)
            .groups(&[APPROVERS])
            .body_max(CONTROL_BODY_MAX)
            .since(schema::fleet_version())
            .details("`null` removes a label. Missing labels stay as they are.")
            .fails(400, "The member would have too many labels.")
            .fails(404, "There is no member of that name."),
        put("/core/1.0/cluster/{name}/role", "Decide whether a member may vote", cluster::member_role_set)
            .body_max(CONTROL_BODY_MAX)
            .since(schema::fleet_version())
            .details("The cluster chooses the voters and the stand-bys among the members that may vote.")
            .fails(404, "There is no member of that name.")
            .fails(409, "No other member may vote."),
        delete("/core/1.0/cluster/{name}", "Remove a member", cluster::member_remove)
            .leader()
            .details(
                "Any member, also the leader or the member that gets the request. The removed daemon forgets the \
                 cluster, and can join again.",
            )
            .flag(
                "force",
                "`1` or `true`: remove the member even if it cannot be reached. It forgets the cluster when it is \
                 back.",
            )
            .query("address", "The expected cluster address of the member. If it has another one, it is not removed.")
            .flag(
                "delete-data",
                "`1` or `true`: the member deletes its database. Otherwise, or if the member cannot be reached, the \
                 database stays in its folder `database.removed`.",
            )
            .answers(Success::of::<Empty>())
            .fails(400, "The address in the query is invalid, or the member has another one.")
            .fails(404, "There is no member of that name.")
            .fails(409, "It is the only member, or no majority of the remaining voters answers.")
            .fails(503, "The member cannot be reached, and `force` is not given."),
        get("/core/1.0/settings", "Show the settings of the cluster", cluster::settings_show)
            .groups(&[VIEWERS])
            .details(
                "The number of voters and of stand-by members, if the cluster has enough members. The same for all \
                 members.",
            ),
        patch("/core/1.0/settings", "Change the settings of the cluster", cluster::settings_change)
            .details(
                "Missing fields stay as they are. The answer has the new settings. The leader changes the roles at \
                 once.",
            )
            .fails(400, "The number of voters is even.")
            .fails(503, "Some members do not have this version yet."),
        get("/core/1.0/upgrade", "Show where an upgrade stands", cluster::upgrade_show).groups(&[VIEWERS]).details(
            "Which members are upgraded, which one is next, what blocks, and the pauses that clients will notice.",
        ),
        post(
            "/core/1.0/upgrade",
            "Let the upgrade go on without members that do not answer",
            cluster::upgrade_continue,
        )
        .body_max(CONTROL_BODY_MAX)
        .details("They stay members, and serve again once they have the new version.")
        .fails(404, "There is no member of that name.")
        .fails(409, "The member answers, or no member has a newer version."),
    ]
}
