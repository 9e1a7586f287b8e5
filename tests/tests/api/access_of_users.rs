//! The user columns of the access control matrix: every route for each group.

use cluster_tests::{Fixtures, Payload, Target, TestCluster, untrusted};
use microcluster_client::{Client, Invitation, Name, SqlPermissions, TablePattern, UserRequest};

use super::access::ROUTES;

/// The status for an admin with a certificate, for a viewer, an approver and a user without a group, each with a token,
/// and for a token that was revoked. A user with SQL permissions is one without a group, except for SQL.
/// The requests are those of [`ROUTES`].
const USERS: &[(&str, [u16; 5])] = &[
    ("GET /", [200, 200, 200, 200, 200]),
    ("GET /core/1.0", [200, 200, 200, 200, 200]),
    ("GET /core/1.0/openapi.json", [200, 200, 200, 200, 200]),
    ("GET /core/1.0/ready", [200, 200, 403, 403, 401]),
    ("GET /core/1.0/daemon/config", [200, 200, 403, 403, 401]),
    ("PUT /core/1.0/daemon/config", [200, 403, 403, 403, 401]),
    ("PATCH /core/1.0/daemon/config", [200, 403, 403, 403, 401]),
    ("GET /core/1.0/daemon/servers", [200, 200, 403, 403, 401]),
    ("GET /core/1.0/daemon/servers/status", [200, 200, 403, 403, 401]),
    ("GET /core/1.0/daemon/servers/names", [200, 200, 403, 403, 401]),
    ("PATCH /core/1.0/daemon/servers", [200, 403, 403, 403, 401]),
    ("PUT /core/1.0/daemon/servers", [200, 403, 403, 403, 401]),
    ("GET /core/1.0/daemon/status", [200, 200, 403, 403, 401]),
    ("GET /core/1.0/daemon/probe", [200, 200, 403, 403, 401]),
    ("GET /core/1.0/daemon/debug", [200, 403, 403, 403, 401]),
    ("GET /core/1.0/daemon/profile?seconds=0", [400, 403, 403, 403, 401]),
    ("GET /core/1.0/daemon/log", [200, 403, 403, 403, 401]),
    ("PUT /core/1.0/daemon/log", [400, 403, 403, 403, 401]),
    ("GET /core/1.0/metrics", [200, 200, 403, 403, 401]),
    ("GET /core/1.0/events?newest=1", [200, 200, 403, 403, 401]),
    ("GET /core/1.0/cluster", [200, 200, 200, 403, 401]),
    ("GET /core/1.0/cluster/c1", [200, 200, 403, 403, 401]),
    ("PATCH /core/1.0/cluster/nobody", [404, 403, 404, 403, 401]),
    ("PUT /core/1.0/cluster/nobody/role", [404, 403, 403, 403, 401]),
    ("DELETE /core/1.0/cluster/nobody", [404, 403, 403, 403, 401]),
    ("PUT /core/1.0/leader/nobody", [404, 403, 403, 403, 401]),
    ("GET /core/1.0/upgrade", [200, 200, 403, 403, 401]),
    ("POST /core/1.0/upgrade", [404, 403, 403, 403, 401]),
    ("GET /core/1.0/settings", [200, 200, 403, 403, 401]),
    ("PATCH /core/1.0/settings", [400, 403, 403, 403, 401]),
    ("GET /core/1.0/trust", [200, 200, 200, 200, 401]),
    ("PATCH /core/1.0/trust", [200, 403, 403, 403, 401]),
    ("GET /core/1.0/cluster/certificates/cluster", [200, 200, 200, 200, 401]),
    ("PUT /core/1.0/cluster/certificates/cluster", [400, 403, 403, 403, 401]),
    ("DELETE /core/1.0/cluster/certificates/nobody", [400, 403, 403, 403, 401]),
    ("POST /core/1.0/cluster/certificates/nobody", [400, 403, 403, 403, 401]),
    ("GET /core/1.0/backup", [200, 403, 403, 403, 401]),
    ("POST /core/1.0/backup/flush", [409, 403, 403, 403, 401]),
    ("POST /core/1.0/backup/take-over", [409, 403, 403, 403, 401]),
    ("POST /core/1.0/restore", [400, 403, 403, 403, 401]),
    ("POST /core/1.0/database/verify", [200, 403, 403, 403, 401]),
    ("POST /core/1.0/database/repair/nobody", [404, 403, 403, 403, 401]),
    ("DELETE /core/1.0/database/repair-warnings", [200, 403, 403, 403, 401]),
    ("GET /core/1.0/database/progress", [200, 200, 403, 403, 401]),
    ("GET /core/1.0/operations", [200, 200, 200, 200, 401]),
    ("DELETE /core/1.0/operations", [400, 403, 403, 403, 401]),
    ("GET /core/1.0/operations/support", [400, 400, 400, 400, 401]),
    ("POST /core/1.0/operations/nobody/cancel", [404, 404, 404, 404, 401]),
    ("POST /core/1.0/operations/nobody/abandon", [404, 403, 403, 403, 401]),
    ("GET /core/1.0/database/activity", [200, 403, 403, 403, 401]),
    ("DELETE /core/1.0/database/activity/nothing", [400, 403, 403, 403, 401]),
    ("POST /core/control/bench", [404, 404, 404, 404, 404]),
    ("DELETE /core/1.0/tokens/nobody", [404, 403, 403, 403, 401]),
    ("GET /core/1.0/tokens", [200, 403, 403, 403, 401]),
    ("POST /core/1.0/tokens", [400, 403, 403, 403, 401]),
    ("GET /core/1.0/tickets", [200, 403, 403, 403, 401]),
    ("POST /core/1.0/tickets", [400, 403, 403, 403, 401]),
    ("DELETE /core/1.0/tickets/nobody", [404, 403, 403, 403, 401]),
    ("GET /core/1.0/registrations", [200, 200, 200, 403, 401]),
    ("POST /core/1.0/registrations/nobody", [400, 403, 400, 403, 401]),
    ("DELETE /core/1.0/registrations/nobody", [400, 403, 400, 403, 401]),
    ("GET /core/1.0/issuers", [200, 200, 200, 200, 200]),
    ("GET /core/1.0/whoami/routes", [200, 200, 200, 200, 401]),
    ("POST /core/1.0/whoami/renewal", [409, 409, 409, 409, 401]),
    ("GET /core/1.0/whoami", [200, 200, 200, 200, 401]),
    ("GET /core/1.0/sql-grants", [200, 403, 403, 403, 401]),
    ("PUT /core/1.0/sql-grants/nobody", [400, 403, 403, 403, 401]),
    ("DELETE /core/1.0/sql-grants/nobody", [404, 403, 403, 403, 401]),
    ("GET /core/1.0/users", [200, 403, 403, 403, 401]),
    ("POST /core/1.0/users", [400, 403, 403, 403, 401]),
    ("POST /core/1.0/users/accept", [400, 400, 400, 400, 400]),
    ("POST /core/1.0/users/session", [400, 200, 200, 200, 401]),
    ("DELETE /core/1.0/users/session", [400, 400, 400, 400, 401]),
    ("DELETE /core/1.0/users/nobody", [404, 403, 403, 403, 401]),
    ("PUT /core/1.0/users/nobody/groups", [404, 403, 403, 403, 401]),
    ("DELETE /core/1.0/users/nobody/credentials/nothing", [400, 403, 403, 403, 401]),
    ("POST /core/control", [404, 404, 404, 404, 404]),
    ("POST /core/control/restore", [404, 404, 404, 404, 404]),
    ("PUT /core/control/shutdown", [404, 404, 404, 404, 404]),
    ("POST /core/control/stop", [404, 404, 404, 404, 404]),
    ("POST /core/control/reset", [404, 404, 404, 404, 404]),
    ("POST /core/control/address", [404, 404, 404, 404, 404]),
    ("GET /core/control/tokens", [404, 404, 404, 404, 404]),
    ("POST /core/control/tokens", [404, 404, 404, 404, 404]),
    ("DELETE /core/control/tokens/nobody", [404, 404, 404, 404, 404]),
    ("GET /core/control/sql?schema=1", [404, 404, 404, 404, 404]),
    ("POST /core/control/sql", [404, 404, 404, 404, 404]),
    ("POST /core/internal/cluster", [400, 400, 400, 400, 400]),
    ("POST /core/internal/cluster/nobody/confirm", [400, 400, 400, 400, 400]),
    ("POST /core/internal/cluster/nobody/drop", [400, 400, 400, 400, 400]),
    ("POST /core/internal/cluster/nobody/rebuild", [403, 403, 403, 403, 403]),
    ("PUT /core/internal/cluster/nobody/address", [403, 403, 403, 403, 403]),
    ("PUT /core/internal/cluster/nobody", [403, 403, 403, 403, 403]),
    ("POST /core/internal/registrations", [400, 400, 400, 400, 400]),
    ("GET /core/internal/unattended", [403, 403, 403, 403, 403]),
    ("GET /core/internal/membership", [200, 403, 403, 403, 403]),
    ("GET /core/internal/sql?schema=1", [200, 403, 403, 403, 401]),
    ("POST /core/internal/sql", [200, 403, 403, 403, 401]),
    ("POST /core/internal/sql/session", [200, 403, 403, 403, 401]),
    ("POST /core/internal/database", [403, 403, 403, 403, 403]),
    ("PATCH /core/internal/database", [403, 403, 403, 403, 403]),
    ("POST /core/internal/certificates", [403, 403, 403, 403, 403]),
    ("POST /core/internal/heartbeat", [403, 403, 403, 403, 403]),
    ("POST /core/internal/hooks/nobody", [403, 403, 403, 403, 403]),
    ("GET /core/internal/votes", [403, 403, 403, 403, 403]),
    ("POST /core/internal/votes", [403, 403, 403, 403, 403]),
    ("GET /core/internal/jobs", [403, 403, 403, 403, 403]),
    ("POST /core/internal/member-jobs", [403, 403, 403, 403, 403]),
    ("GET /core/internal/requests", [403, 403, 403, 403, 403]),
    ("POST /core/internal/disconnects/nobody", [403, 403, 403, 403, 403]),
    ("GET /core/internal/backup", [403, 403, 403, 403, 403]),
    ("POST /core/internal/presence", [403, 403, 403, 403, 403]),
    ("POST /core/internal/truststore", [403, 403, 403, 403, 403]),
    ("DELETE /core/internal/truststore/nobody", [403, 403, 403, 403, 403]),
    ("POST /core/internal/users", [403, 403, 403, 403, 403]),
    ("POST /core/internal/revocation", [403, 403, 403, 403, 403]),
    ("GET /livez", [200, 200, 200, 200, 200]),
    ("GET /core/internal", [404, 404, 404, 404, 404]),
    ("GET /nowhere", [404, 404, 404, 404, 404]),
];

#[tokio::test]
async fn every_route_for_every_user() {
    let cluster = TestCluster::start(2).await;
    cluster.settled(&["c1", "c2"]).await;
    let (leader, follower) = (&cluster.members[0], &cluster.members[1]);
    let client = leader.client();
    let admin = untrusted("admin");
    let invitation = client.add_user(&request(UserRequest::invitation, "admin", Some("admins"))).await.unwrap();
    let invitation: Invitation = invitation.expose().parse().unwrap();
    let accepting = Client::tls(leader.address(), Some(&admin), &leader.trust()).unwrap();
    assert_eq!(accepting.accept_invitation(&invitation.secret).await.unwrap().name, "admin");
    let mut tokens = Vec::new();
    for (name, group) in [
        ("viewer", Some("viewers")),
        ("approver", Some("approvers")),
        ("other", None),
        ("gone", None),
        ("shop", Some("shop")),
    ] {
        let token = client.add_user(&request(UserRequest::token, name, group)).await.unwrap();
        tokens.push((name, format!("Bearer {}", token.expose())));
    }
    client.grant_sql("shop", &SqlPermissions::default().schema([TablePattern::all()])).await.unwrap();
    client.remove_user(&"gone".parse().unwrap()).await.unwrap();
    // On the member that has made none of them.
    let by_certificate = Target::tls(follower.address(), Some(&admin), &follower.trust());
    let by_token = Target::tls(follower.address(), None, &follower.trust());
    let mut wrong = Vec::new();
    for (request, body, _) in ROUTES {
        let Some((_, expected)) = USERS.iter().find(|(own, _)| own == request) else {
            wrong.push(format!("{request} has no row for users"));
            continue;
        };
        let mut check = |caller: &str, status: u16, expected: u16| {
            if status != expected {
                wrong.push(format!("{request} for {caller}: {status} instead of {expected}"));
            }
        };
        check("admin", by_certificate.send(request, Payload::bytes(*body)).await.status, expected[0]);
        let with_sql = if request.contains("/core/internal/sql") { 200 } else { expected[3] };
        for ((name, token), expected) in tokens.iter().zip(expected[1..].iter().chain([&with_sql])) {
            let headers = [("authorization", token.as_str())];
            check(name, by_token.send_with(request, Payload::bytes(*body), &headers).await.status, *expected);
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert_eq!(leader.member_names().await.unwrap(), ["c1", "c2"]);
}

fn request(kind: fn(Name) -> UserRequest, name: &str, group: Option<&str>) -> UserRequest {
    kind(name.parse().unwrap()).groups(group.map(|group| group.parse().unwrap()))
}
