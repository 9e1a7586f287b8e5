//! Certificate files that are links, that cannot be used or replaced, or that split a chain.

use std::fs;

use cluster_tests::{Authority, self_signed};
use microcluster::testing::Cluster;

use super::{curl_accepts, distinct_addresses, file, microctl, openssl_accepts, server, set};

#[tokio::test]
async fn commands_replace_the_links_of_a_server_and_never_their_targets() {
    let [api, web] = distinct_addresses();
    let cluster = Cluster::start(1, move |builder| {
        builder.server("api", server(api).dedicated_certificate()).server("web", server(web))
    })
    .await;
    let (member, outside) = (cluster.member(0), tempfile::tempdir().unwrap());
    let link = |name: &str| {
        let (path, target) = (member.dir().join(name), outside.path().join(name.replace('/', "-")));
        fs::write(&target, file(member, name)).unwrap();
        fs::remove_file(&path).unwrap();
        std::os::unix::fs::symlink(&target, &path).unwrap();
        (path, target, file(member, name))
    };
    let set_web = format!("set web --cert {0}/server.crt --key {0}/server.key", member.dir().display());
    for (name, command) in [("api", "renew api"), ("api", "unset api"), ("web", "unset web"), ("web", &set_web)] {
        if command != "renew api" {
            let pair = self_signed("outside.example");
            fs::write(member.dir().join(format!("certificates/{name}.crt")), &pair.cert).unwrap();
            fs::write(member.dir().join(format!("certificates/{name}.key")), pair.key.expose()).unwrap();
        }
        let links = ["crt", "key"].map(|extension| link(&format!("certificates/{name}.{extension}")));
        let changed = microctl(member, &format!("certificates {command}")).await;
        for (path, target, before) in links {
            assert!(changed.stderr.contains(&format!("no longer a link to {}", target.display())), "{changed:?}");
            assert!(!path.is_symlink() && fs::read_to_string(target).unwrap() == before, "{command}");
        }
    }
    let (path, target, before) = link("cluster.key");
    microctl(member, "certificates renew cluster").await.done();
    assert!(path.is_symlink() && fs::read_to_string(target).unwrap() != before);
}

#[tokio::test]
async fn unusable_files_affect_only_their_server_and_a_failed_command_changes_nothing() {
    let [api, web] = distinct_addresses();
    let mut cluster =
        Cluster::start(0, move |builder| builder.server("api", server(api)).server("web", server(web))).await;
    let member = cluster.add_uninitialised().await;
    let dir = member.dir().join("certificates");
    fs::write(dir.join("api.crt"), "no certificate").unwrap();
    microctl(member, &format!("init n1 {} --bootstrap", member.address())).await.done();
    assert!(microctl(member, "servers list").await.stderr.contains("api.crt"));
    let pair = self_signed("api.example");
    set(member, "api", &pair).await;

    member.stop().await;
    fs::remove_file(dir.join("api.crt")).unwrap();
    fs::create_dir(dir.join("api.crt")).unwrap();
    fs::write(dir.join("api.pair"), "{").unwrap();
    member.start().await;
    set(member, "web", &self_signed("web.example")).await;
    microctl(member, "certificates unset web").await.done();
    microctl(member, "certificates renew cluster").await.done();
    assert!(curl_accepts(web, &file(member, "cluster.crt")).await);
    let set_api = format!("set api --cert {0}/server.crt --key {0}/server.key", member.dir().display());
    for command in [&set_api, "unset api"] {
        let error = microctl(member, &format!("certificates {command}")).await.failed();
        assert!(error.contains("api.crt: it is a directory"), "{error}");
        assert_eq!(file(member, "certificates/api.key"), pair.key.expose());
    }
    let stored =
        member.client().sql_piece("SELECT certificate FROM core_certificates WHERE name = 'api'").await.unwrap();
    assert!(format!("{stored:?}").contains(pair.cert.lines().nth(3).unwrap()));
    microctl(member, "reset --force").await.done();
    assert!(!dir.join("api.key").exists());
}

#[tokio::test]
async fn intermediates_in_the_ca_file_are_sent_to_clients() {
    let [web] = distinct_addresses();
    let cluster = Cluster::start(1, move |builder| builder.server("web", server(web))).await;
    let (member, root) = (cluster.member(0), Authority::new());
    for (name, address, rest) in [("web", web, ""), ("cluster", member.address(), root.pem())] {
        let mut pair = root.intermediate().sign("db.example", -1, 9);
        pair.ca = rest.to_owned() + &pair.cert.split_off(pair.cert.rfind("-----BEGIN").unwrap());
        set(member, name, &pair).await;
        assert!(openssl_accepts(address, "-verify_hostname db.example", root.pem()).await, "{name}");
    }
    assert_eq!(file(member, "cluster.crt").matches("BEGIN").count(), 2, "the root is not sent");
}
