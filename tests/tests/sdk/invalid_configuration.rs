//! Invalid daemon definitions, which are rejected at startup before any listener is opened.

use std::assert_matches;
use std::time::Duration;

use microcluster::testing::address_free;
use microcluster::{
    AdditionalServer, App, AppError, Builder, CoreApiServer, Daemon, Endpoint, Resources, Response, Server, StartError,
};

async fn nothing() -> Response {
    Response::empty()
}

fn at(prefix: &str, path: &str) -> Resources {
    Resources::at(prefix).endpoint(Endpoint::new(path).get(nothing))
}

async fn refused(describe: impl FnOnce(Builder) -> Builder) -> StartError {
    let dir = tempfile::tempdir().unwrap();
    let refused = describe(Daemon::builder(dir.path())).start().await.map(|_| ()).unwrap_err();
    assert!(!dir.path().join("control.socket").exists(), "the daemon began to listen");
    refused
}

#[tokio::test]
async fn conflicting_routes_are_rejected_with_both_names() {
    let core = refused(|builder| builder.server("a", Server::core_api().resources(at("core/1.0", "x")))).await;
    assert_matches!(&core, StartError::Description { reason } if reason.contains("/core/1.0/x"), "{core}");
    let twice = refused(|builder| {
        let (one, other) = (at("1.0", "x/{y}"), at("1.0", "x/{z}"));
        builder.server("a", Server::core_api().resources(one)).server("b", Server::core_api().resources(other))
    })
    .await;
    let text = twice.to_string();
    assert!(["server a", "server b", "/1.0/x/{y}", "/1.0/x/{z}"].iter().all(|part| text.contains(part)), "{text}");
}

/// Calls of methods that a kind of server lacks. They compile here only because the test adds
/// methods with these names, which would be hidden by methods of the server.
#[test]
fn servers_lack_the_methods_of_the_other_kind() {
    #[derive(Debug, PartialEq)]
    struct Missing;
    trait Absent: Sized {
        fn dedicated_certificate(self) -> Missing {
            Missing
        }
        fn drain_timeout(self, _timeout: Duration) -> Missing {
            Missing
        }
    }
    impl Absent for CoreApiServer {}
    trait AbsentToo: Sized {
        fn serve_unix(self) -> Missing {
            Missing
        }
    }
    impl AbsentToo for AdditionalServer {}
    assert_eq!(Server::core_api().dedicated_certificate(), Missing);
    assert_eq!(Server::core_api().drain_timeout(Duration::ZERO), Missing);
    assert_eq!(Server::listen("127.0.0.1:1").serve_unix(), Missing);
}

/// An address conflict names both servers before anything changes: at the start if it is known
/// then, else at the bootstrap.
#[tokio::test]
async fn conflicting_addresses_are_rejected_with_both_names() {
    let (early, metrics) = (address_free(), address_free());
    let product = |builder: Builder| {
        let server = Server::listen(format!("0.0.0.0:{}", metrics.port())).resources(at("", "x"));
        builder.server("metrics", server).pre_init_listen(early.to_string())
    };
    let own = metrics.to_string();
    let second = Server::listen(own.as_str()).resources(at("", "x"));
    let text = refused(|builder| product(builder).server("second", second)).await.to_string();
    assert!(["metrics", "second", own.as_str(), "0.0.0.0"].iter().all(|part| text.contains(part)), "{text}");
    let text = refused(|builder| product(builder).pre_init_listen("nowhere")).await.to_string();
    assert!(text.contains("pre-init") && text.contains("nowhere"), "{text}");

    let dir = tempfile::tempdir().unwrap();
    let daemon = product(Daemon::builder(dir.path())).start().await.unwrap();
    let certificate = std::fs::read(dir.path().join("server.crt")).unwrap();
    let app = App::new(dir.path());
    let refused = app.bootstrap("n1".parse().unwrap(), metrics, Default::default()).await.unwrap_err();
    let AppError::Client(refused) = refused else { panic!("{refused}") };
    let text = refused.to_string();
    assert_eq!(refused.code(), Some(409), "{text}");
    assert!(text.contains("metrics") && text.contains(&metrics.to_string()), "{text}");
    assert_eq!(std::fs::read(dir.path().join("server.crt")).unwrap(), certificate);
    daemon.shutdown().await;
    daemon.wait().await.unwrap();
}
