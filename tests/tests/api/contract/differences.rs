//! Intended differences from the Go daemon's responses, and their reasons.

use super::exchange::Found;

/// Exchanges that differ in the same way for the same reason.
pub(super) struct Difference {
    /// Patterns of the exchanges: `case`, `case: request` or `case: request#recorded status`.
    pub exchanges: &'static [&'static str],
    /// How the responses differ.
    pub ours: Ours,
    /// Why they differ.
    pub reason: &'static str,
}

/// How a response differs from the recorded one.
#[derive(Clone, Copy, Debug)]
pub(super) enum Ours {
    /// This status instead of the recorded one.
    Status(u16),
    /// The recorded status, but other content. The description of the difference starts with this text.
    Content(&'static str),
}

impl Ours {
    pub fn is(self, found: &Found) -> bool {
        match (self, found) {
            (Ours::Status(listed), Found::Status { ours, .. }) => listed == *ours,
            (Ours::Content(listed), Found::Content(what)) => what.starts_with(listed),
            _ => false,
        }
    }
}

/// The differences for `recorded-exchanges.jsonl`.
pub(super) const DIFFERENCES: &[Difference] = &[
    // Status codes: the Go daemon rejects most mistakes with 500; ours tells mistakes of the client from its own.
    Difference {
        exchanges: &[
            "preinit-wrong-method",
            "preinit-wrong-method-control",
            "preinit-delete-control",
            "init-token-get",
            "init-sql-put",
            "init-shutdown-get",
        ],
        ours: Ours::Status(405),
        reason: "an unsupported method gets 405 with `Allow`, not 501",
    },
    Difference {
        exchanges: &["init-target-c2"],
        ours: Ours::Content("metadata.address"),
        reason: "a member forwards the request to its target instead of describing itself",
    },
    Difference {
        exchanges: &["init-target-missing"],
        ours: Ours::Status(404),
        reason: "a member forwards the request instead of describing itself, and this target is not a member",
    },
    Difference {
        exchanges: &["preinit-control-no-addr", "init-control-badjson", "init-heartbeat-badjson"],
        ours: Ours::Status(400),
        reason: "an incomplete or unreadable request is a mistake of the client",
    },
    Difference {
        exchanges: &["init-sql-error"],
        ours: Ours::Status(400),
        reason: "invalid SQL is a mistake of the client",
    },
    Difference {
        exchanges: &["init-tokens-post-dup", "init-control-again"],
        ours: Ours::Status(409),
        reason: "a name in use and a repeated bootstrap are conflicts",
    },
    Difference {
        exchanges: &["init-cluster-member-delete-missing"],
        ours: Ours::Status(404),
        reason: "there is no such member",
    },
    Difference {
        exchanges: &[
            "c2-join-bad-secret",
            "cluster-join-bad-secret",
            "self-join-bad-secret",
            "None-join-bad-secret",
            "join-missing-ext",
        ],
        ours: Ours::Status(404),
        reason: "the token is checked before the versions, and an unknown token gets 404",
    },
    Difference {
        exchanges: &["member-to-member: POST /core/internal/cluster#500"],
        ours: Ours::Status(403),
        reason: "a token for another name does not authorise the join",
    },
    Difference {
        exchanges: &["preinit-database"],
        ours: Ours::Status(503),
        reason: "an uninitialised daemon gives this answer on every route",
    },
    Difference {
        exchanges: &["cluster-heartbeat", "self-heartbeat", "None-heartbeat"],
        ours: Ours::Status(403),
        reason: "only members may send heartbeats, and access is checked first",
    },
    // Requests that fail on the Go daemon and succeed on ours.
    Difference {
        exchanges: &["init-heartbeat-empty", "c2-heartbeat"],
        ours: Ours::Status(200),
        reason: "a heartbeat without content asks the receiver to look for changes",
    },
    Difference {
        exchanges: &["init-sql-dump", "init-sql-dump-schema0"],
        ours: Ours::Status(200),
        reason: "the Go daemon fails to dump this database",
    },
    Difference {
        exchanges: &["init-sql-newline"],
        ours: Ours::Status(200),
        reason: "a query may begin with a line break",
    },
    Difference { exchanges: &["init-head-1.0"], ours: Ours::Status(200), reason: "HEAD works on each route with GET" },
    Difference {
        exchanges: &["init-options-1.0"],
        ours: Ours::Status(204),
        reason: "OPTIONS lists the methods of a path in `Allow`",
    },
    // Content.
    Difference {
        exchanges: &["preinit-get-root"],
        ours: Ours::Content("metadata[0] is \"/core/1.0\""),
        reason: "the roots are those of the Core API, and `/1.0` belongs to products",
    },
    Difference {
        exchanges: &["init-sql-select", "init-sql-blob"],
        ours: Ours::Content("metadata.Results[0].rows[0]"),
        reason: "a blob is returned as x'<hex>', because the Go daemon damages it as text",
    },
    Difference {
        exchanges: &["init-sql-trailing"],
        ours: Ours::Status(400),
        reason: "text after the JSON object is an error",
    },
    Difference {
        exchanges: &["init-tokens-post-existing-member"],
        ours: Ours::Status(409),
        reason: "a token for the name of a member would be useless, so it is not issued",
    },
    Difference {
        exchanges: &["init-token-delete-c2"],
        ours: Ours::Status(404),
        reason: "the token for the name of a member was not issued",
    },
    Difference {
        exchanges: &["init-tokens-get2"],
        ours: Ours::Content("metadata has 3 elements"),
        reason: "the token for the name of a member was not issued",
    },
    Difference {
        exchanges: &["member-to-member: POST /core/internal/cluster#200"],
        ours: Ours::Content("metadata.member_id is added"),
        reason: "the answer gives the joiner its Raft node id",
    },
    Difference { exchanges: &["init-hooks-bad", "c2-hooks"], ours: Ours::Status(404), reason: "there is no such hook" },
    // Resources of another program.
    Difference {
        exchanges: &["*-extended", "member-to-member: POST /1.0/extended"],
        ours: Ours::Status(404),
        reason: "the example product has this resource, the reference daemon has not",
    },
];

/// The differences for `recorded-clients.jsonl`.
pub(super) const CLIENT_DIFFERENCES: &[Difference] = &[
    Difference {
        exchanges: &["token-add-past"],
        ours: Ours::Status(400),
        reason: "an expiry in the past is a mistake of the client",
    },
    Difference {
        exchanges: &["sql-create"],
        ours: Ours::Content("metadata.Results[0].rows_affected"),
        reason: "CREATE TABLE changes no row",
    },
    Difference {
        exchanges: &["sql-with", "sql-comment", "sql-pragma", "sql-semicolon"],
        ours: Ours::Status(200),
        reason: "SQLite itself decides where a statement ends and whether it writes",
    },
    Difference {
        exchanges: &["sql-syntax", "sql-no-table", "sql-no-column"],
        ours: Ours::Status(400),
        reason: "invalid SQL is a mistake of the client",
    },
    Difference { exchanges: &["sql-unique"], ours: Ours::Status(409), reason: "a duplicate value is a conflict" },
    Difference {
        exchanges: &["sql-master"],
        ours: Ours::Content("metadata.Results[0].rows"),
        reason: "the daemon has other internal tables",
    },
    Difference {
        exchanges: &["tokens-put"],
        ours: Ours::Status(405),
        reason: "an unsupported method gets 405 with `Allow`, not 501",
    },
];
