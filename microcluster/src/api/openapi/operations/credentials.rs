//! Describes the operations on certificates, join tokens and users.

use microcluster_client::{
    CertificateRenewal, InvitationRequest, KeyPair, RenewedCertificate, Secret, SignedIn, TokenRecord, TokenRequest,
    UserRecord, UserRequest,
};

use super::{Operation, UPGRADING, body, of};

pub(super) const OPERATIONS: &[Operation] = &[
    Operation {
        answer: of::<String>(),
        errors: &[(404, "The name is neither `cluster` nor `server`.")],
        ..Operation::new(
            "certificate_show",
            "certificates",
            "Show a certificate",
            "As PEM: `cluster` is the cluster's, `server` the member's own. A client that pins the member's own \
             certificate learns here of a new one of the cluster.",
        )
    },
    Operation {
        body: body::<KeyPair>(),
        errors: &[
            (400, "The daemon has no certificate of that name."),
            (400, "The pair is invalid: not PEM, a key that does not fit, expired, or not signed by the authority."),
            (
                409,
                "The name is `server`, and the certificate lacks the name of this member, or belongs to another one.",
            ),
        ],
        ..Operation::new(
            "certificate_set",
            "certificates",
            "Replace a certificate",
            "The name is `cluster`, an additional server, or `server` for this daemon's own certificate. All members \
             use the new certificate without a restart. A member that is down gets it when it is back.",
        )
    },
    Operation {
        body: body::<CertificateRenewal>(),
        answer: of::<RenewedCertificate>(),
        errors: &[
            (400, "The name is neither `cluster` nor `server`."),
            (409, "The certificate was given to the cluster, not made by it."),
        ],
        ..Operation::new(
            "certificate_renew",
            "certificates",
            "Make a new certificate for the cluster, or for this member",
            "`server` is this member's own certificate. That of the `cluster` has the present addresses of the \
             members. Clients that pin the old one refuse the cluster from then on, and so do joiners with an old \
             token. The list of tokens shows the valid tokens with the new certificate.",
        )
    },
    Operation {
        answer: of::<Vec<TokenRecord>>(),
        ..Operation::new("tokens_list", "tokens", "List the join tokens", "The unused tokens, by name.")
    },
    Operation {
        body: body::<TokenRequest>(),
        answer: of::<Secret>(),
        errors: &[(409, "There is a token or a member of that name.")],
        ..Operation::new(
            "token_add",
            "tokens",
            "Make a join token",
            "One machine can join with it once, under this name. `expire_after` is in nanoseconds; 0 means never.",
        )
    },
    Operation {
        answer: of::<Vec<TokenRecord>>(),
        ..Operation::new("join_tokens_list", "tokens", "List the join tokens over TLS", "The same, for admins.")
    },
    Operation {
        body: body::<TokenRequest>(),
        answer: of::<Secret>(),
        errors: &[(409, "There is a token or a member of that name.")],
        ..Operation::new("join_token_add", "tokens", "Make a join token over TLS", "The same, for admins.")
    },
    Operation {
        errors: &[(404, "There is no token of that name.")],
        ..Operation::new("token_revoke", "tokens", "Revoke a join token", "")
    },
    Operation {
        errors: &[(404, "There is no token of that name.")],
        ..Operation::new(
            "control_token_revoke",
            "tokens",
            "Revoke a join token over the control socket",
            "The same, for clients of the Go daemon.",
        )
    },
    Operation {
        answer: of::<Vec<UserRecord>>(),
        errors: UPGRADING,
        ..Operation::new(
            "users_list",
            "users",
            "List the users",
            "Each with the credentials that are valid now, by name.",
        )
    },
    Operation {
        body: body::<UserRequest>(),
        answer: of::<Secret>(),
        errors: &[
            (400, "The API uses the name itself, or the time is longer than ten years."),
            (409, "The user has other groups, or there are too many users or credentials."),
            (503, "Some members do not have this version yet."),
        ],
        ..Operation::new(
            "user_add",
            "users",
            "Make a user, or another credential of a user",
            "The answer is an invitation, which can be accepted once within a day, or a bearer token. The cluster does \
             not show it again.",
        )
    },
    Operation {
        body: body::<InvitationRequest>(),
        answer: of::<SignedIn>(),
        errors: &[
            (400, "The client has no certificate."),
            (403, "The invitation is unknown, was accepted or revoked, or has expired."),
            (409, "The certificate belongs to a member."),
            (503, "Some members do not have this version yet."),
        ],
        ..Operation::new(
            "invitation_accept",
            "users",
            "Accept an invitation",
            "The certificate of the connection becomes a credential of the user. The same client can repeat the call.",
        )
    },
    Operation {
        answer: of::<SignedIn>(),
        errors: &[(400, "The request has no bearer token."), (503, "Some members do not have this version yet.")],
        ..Operation::new(
            "session_begin",
            "users",
            "Turn a bearer token into a cookie",
            "For browsers. The cookie is valid for an hour, and ends with its token.",
        )
    },
    Operation {
        errors: &[(400, "The request has no cookie of a session.")],
        ..Operation::new("session_end", "users", "End a session", "Revokes the cookie of the request, and deletes it.")
    },
    Operation {
        errors: &[(404, "There is no such user."), (503, "Some members do not have this version yet.")],
        ..Operation::new(
            "user_remove",
            "users",
            "Remove a user",
            "With all credentials. The open connections of the user end on all members.",
        )
    },
    Operation {
        errors: &[(404, "The user has no such credential."), (503, "Some members do not have this version yet.")],
        ..Operation::new(
            "credential_revoke",
            "users",
            "Revoke a credential",
            "With the sessions that were made from it. Its open connections end on all members.",
        )
    },
];
