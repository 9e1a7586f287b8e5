//! A caller gains nothing from its connection, from the name of a role, or from a browser's certificate.

use cluster_tests::Fixtures;
use http::Method;
use microcluster::testing::Cluster;
use microcluster::{Access, Builder, Caller, Endpoint, Json, Resources, Result, Server, State, User, action};
use microcluster_client::{Client, Secret};

use super::client;

/// The bearer token `key-ROLE` is an application's key with that role.
fn application(builder: Builder) -> Builder {
    let run_sql = async |state: State, caller: Caller| -> Result<Json<u64>> {
        Ok(Json(caller.database(&state).await?.execute("DELETE FROM t", ()).await?))
    };
    let resources = Resources::at("1.0")
        .endpoint(Endpoint::new("members").post(async || ()))
        .endpoint(Endpoint::new("admins").post(action(async || ()).access(Access::group("admins"))))
        .endpoint(Endpoint::new("sql").post(action(run_sql).access(Access::User)))
        .proxy_target();
    let builder =
        builder.schema(["CREATE TABLE t (a)"]).server("app", Server::core_api().serve_unix().resources(resources));
    builder.authenticate(|_, _, request| async move {
        let header = request.headers.get("authorization").and_then(|value| value.to_str().ok());
        let Some(role) = header.and_then(|value| value.strip_prefix("Bearer key-")) else { return Ok(None) };
        Ok(Some(User::external("ann", [role.parse()?])))
    })
}

async fn status(client: &Client, request: &str) -> u16 {
    let (method, path) = request.split_once(' ').unwrap();
    client.query_raw(method.parse::<Method>().unwrap(), path, "").await.unwrap().status().as_u16()
}

#[tokio::test]
async fn a_token_decides_on_the_control_socket_and_with_a_members_certificate() {
    let cluster = Cluster::start(2, application).await;
    let member = cluster.member(1);
    let (guest, admin) = (member.user_token("guest", &["guests"]).await, member.user_token("root", &["admins"]).await);
    let peer = cluster.member(0).state().connect().unwrap().member("n2").unwrap().client.clone();
    for privileged in [member.client(), peer] {
        for (token, for_admins) in [
            (guest.expose(), 403),
            (admin.expose(), 200),
            ("mcu_0", 401),
            ("key-guests", 403),
            ("key-admins", 200),
            ("unknown", 403),
        ] {
            let client = privileged.bearer(token);
            for request in ["POST /1.0/admins", "POST /1.0/admins?target=n1"] {
                assert_eq!(status(&client, request).await, for_admins, "{request} with {token}");
            }
            assert_eq!(status(&client, "POST /1.0/members").await, 403, "{token}");
        }
        assert_eq!(status(&privileged, "POST /1.0/members").await, 200);
    }
    assert_eq!(status(&member.client().bearer(guest), "GET /core/control/tokens").await, 403);
}

#[tokio::test]
async fn an_applications_role_is_no_built_in_group_unless_it_says_so() {
    for (is_granted, expected) in [(false, 403), (true, 200)] {
        let cluster = Cluster::start(2, move |builder| {
            application(if is_granted { builder.grants_built_in_groups() } else { builder })
        })
        .await;
        let with = |key: &str| client(cluster.member(0), &Secret::from(key));
        assert_eq!(status(&with("key-admins"), "POST /1.0/admins?target=n2").await, 200);
        for request in ["GET /core/1.0/tokens", "GET /core/internal/sql", "POST /1.0/sql", "POST /1.0/sql?target=n2"] {
            assert_eq!(status(&with("key-admins"), request).await, expected, "{request}");
        }
        assert_eq!(status(&with("key-viewers"), "GET /core/1.0/settings").await, expected);
    }
}

#[tokio::test]
async fn another_sites_page_cannot_write_with_a_client_certificate() {
    let cluster = Cluster::start(2, application).await;
    let from_page = |client: &Client| client.header(http::header::ORIGIN, "https://other.example".parse().unwrap());
    let certified = cluster.member(1).state().connect().unwrap().member("n1").unwrap().client.clone();
    assert_eq!(status(&from_page(&certified), "POST /1.0/admins").await, 403);
    assert_eq!(status(&from_page(&certified), "GET /core/1.0/settings").await, 200);
    // A browser does not add a token by itself.
    let with_token = client(cluster.member(0), &Secret::from("key-admins"));
    assert_eq!(status(&from_page(&with_token), "POST /1.0/admins?target=n2").await, 200);
}
