//! Describes the operations on the members and the settings of the cluster.

use microcluster_client::{ClusterSettings, ClusterSettingsUpdate, MemberReport, UpgradeReport, UpgradeRequest};

use super::fleet;
use super::{Answer, Operation, Query, body, of};

pub(super) const OPERATIONS: &[Operation] = &[
    Operation {
        query: &[
            Query {
                name: "after",
                description: "The number of the last event that the client has. The header `Last-Event-ID` does the same. \
                    Without a number, the answer has all events after the request.",
                is_flag: false,
            },
            Query {
                name: "newest",
                description: "Answers a JSON list with so many of the newest events, up to 1,000, instead of a stream.",
                is_flag: false,
            },
        ],
        answer: Answer::Text(
            "text/event-stream",
            "Server-sent events. The `data` of each is JSON with `number`, `at`, `kind`, `member` and `detail`.",
        ),
        other_answer: Some(("application/json", "array")),
        errors: &[
            (400, "`after` or `newest` is not a number."),
            (410, "Events after that number are not kept any more."),
        ],
        ..Operation::new(
            "events_show",
            "cluster",
            "Follow the events of the cluster",
            "Members that join, leave, change their role, are silent or come back; leaders, certificates and upgrades.",
        )
    },
    Operation {
        query: fleet::FILTER,
        answer: of::<Vec<MemberReport>>(),
        errors: fleet::FILTER_ERRORS,
        ..Operation::new(
            "members_list",
            "cluster",
            "List the members",
            "Each with its current `status`. The daemon asks all members at the same time, with a short timeout.",
        )
    },
    Operation {
        answer: of::<MemberReport>(),
        errors: &[(404, "There is no member of that name.")],
        ..Operation::new("member_show", "cluster", "Show one member", "")
    },
    Operation {
        query: &[
            Query {
                name: "force",
                description: "`1` or `true`: remove the member even if it cannot be reached. It forgets the cluster \
                    when it is back.",
                is_flag: true,
            },
            Query {
                name: "address",
                description: "The expected cluster address of the member. If it has another one, it is not removed.",
                is_flag: false,
            },
            Query {
                name: "delete-data",
                description: "`1` or `true`: the member deletes its database. Otherwise, or if the member cannot be \
                    reached, the database stays in its folder `database.removed`.",
                is_flag: true,
            },
        ],
        errors: &[
            (400, "The address in the query is invalid, or the member has another one."),
            (404, "There is no member of that name."),
            (409, "It is the only member, or no majority of the remaining voters answers."),
            (503, "The member cannot be reached, and `force` is not given."),
        ],
        ..Operation::new(
            "member_remove",
            "cluster",
            "Remove a member",
            "Any member, also the leader or the member that gets the request. The removed daemon forgets the cluster, \
             and can join again.",
        )
    },
    Operation {
        answer: of::<ClusterSettings>(),
        ..Operation::new(
            "settings_show",
            "cluster",
            "Show the settings of the cluster",
            "The number of voters and of stand-by members, if the cluster has enough members. The same for all \
             members.",
        )
    },
    Operation {
        body: body::<ClusterSettingsUpdate>(),
        answer: of::<ClusterSettings>(),
        errors: &[(400, "The number of voters is even."), (503, "Some members do not have this version yet.")],
        ..Operation::new(
            "settings_change",
            "cluster",
            "Change the settings of the cluster",
            "Missing fields stay as they are. The answer has the new settings. The leader changes the roles at once.",
        )
    },
    Operation {
        answer: of::<UpgradeReport>(),
        ..Operation::new(
            "upgrade_show",
            "cluster",
            "Show where an upgrade stands",
            "Which members are upgraded, which one is next, what blocks, and the pauses that clients will notice.",
        )
    },
    Operation {
        body: body::<UpgradeRequest>(),
        answer: of::<UpgradeReport>(),
        errors: &[
            (404, "There is no member of that name."),
            (409, "The member answers, or no member has a newer version."),
        ],
        ..Operation::new(
            "upgrade_continue",
            "cluster",
            "Let the upgrade go on without members that do not answer",
            "They stay members, and serve again once they have the new version.",
        )
    },
];
