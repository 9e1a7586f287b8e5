//! Follows the porting guide with real processes: imports the old file, adds two members, and loses the first.
#![allow(clippy::unwrap_used)]

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use microcluster::db::rusqlite::Connection;
use microcluster::testing::{address_free, eventually};
use microcluster::{App, Role};

struct Linksd {
    process: Child,
    state_dir: PathBuf,
    listen: String,
}

impl Linksd {
    async fn start(dir: &Path, name: &str, join_token: Option<&str>) -> Linksd {
        let (state_dir, listen) = (dir.join(name), address_free().to_string());
        let mut command = Command::new(env!("CARGO_BIN_EXE_linksd"));
        command.env("STATE_DIR", &state_dir).env("DATABASE_FILE", dir.join("links.db")).env("LISTEN", &listen);
        command.env("CLUSTER_ADDRESS", address_free().to_string()).env("MEMBER_NAME", name);
        command.env_remove("JOIN_TOKEN").envs(join_token.map(|token| ("JOIN_TOKEN", token)));
        let linksd = Linksd { process: command.spawn().unwrap(), state_dir, listen };
        linksd.wait_until_it_serves().await;
        linksd
    }

    async fn wait_until_it_serves(&self) {
        eventually("the service responds", async || match self.call("GET /", "")? {
            (200, _) => Ok(()),
            response => Err(io::Error::other(format!("{response:?}"))),
        })
        .await;
    }

    /// Returns the whole response.
    fn send(&self, request: &str, body: &str) -> io::Result<String> {
        let (mut stream, mut response) = (TcpStream::connect(&self.listen)?, String::new());
        let headers = format!("host: {}\r\nconnection: close\r\ncontent-length: {}", self.listen, body.len());
        stream.write_all(format!("{request} HTTP/1.1\r\n{headers}\r\n\r\n{body}").as_bytes())?;
        stream.read_to_string(&mut response)?;
        Ok(response)
    }

    /// Returns the status and the body of the response.
    fn call(&self, request: &str, body: &str) -> io::Result<(u16, String)> {
        let response = self.send(request, body)?;
        let (head, body) = response.split_once("\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok((head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned()))
    }
}

impl Drop for Linksd {
    fn drop(&mut self) {
        drop((self.process.kill(), self.process.wait()));
    }
}

/// Writes the file of a release that had only the first migration.
fn write_old_file(path: &Path) {
    let (file, migrations) = (Connection::open(path).unwrap(), sqlx::migrate!());
    let first = migrations.iter().next().unwrap();
    file.execute_batch(first.sql.as_str()).unwrap();
    file.execute_batch(
        "INSERT INTO links VALUES ('old', 'https://example.com/old');
        CREATE TABLE _sqlx_migrations (
            version PRIMARY KEY, description, installed_on, success, checksum, execution_time)",
    )
    .unwrap();
    file.execute("INSERT INTO _sqlx_migrations VALUES (1, 'links', date(), 1, ?1, 0)", [&*first.checksum]).unwrap();
}

#[tokio::test]
async fn the_service_keeps_its_data_and_survives_the_loss_of_a_member() {
    let dir = tempfile::tempdir().unwrap();
    write_old_file(&dir.path().join("links.db"));
    let first = Linksd::start(dir.path(), "l1", None).await;
    assert_eq!(first.call("GET /old", "").unwrap().0, 307);

    let app = App::new(&first.state_dir);
    let join = async |name: &str| {
        let token = app.new_join_token(name.parse().unwrap(), None).await.unwrap();
        Linksd::start(dir.path(), name, Some(token.expose())).await
    };
    let (second, third) = (join("l2").await, join("l3").await);
    eventually("all members vote", async || {
        let roles: Vec<Role> = app.members().await.unwrap().into_iter().map(|member| member.role).collect();
        if roles == [Role::Voter; 3] { Ok(()) } else { Err(format!("{roles:?}")) }
    })
    .await;

    drop(first);
    second.wait_until_it_serves().await;
    assert_eq!(second.call("PUT /new", "https://example.com/new").unwrap().0, 201);
    assert_eq!(third.call("PUT /new", "https://example.com/other").unwrap().0, 409);
    assert_eq!(third.call("GET /missing", "").unwrap().0, 404);
    assert_eq!(third.call("GET /old", "").unwrap().0, 307);
    let links = r#"[{"name":"new","url":"https://example.com/new","visits":0},"#.to_owned()
        + r#"{"name":"old","url":"https://example.com/old","visits":2}]"#;
    assert_eq!(second.call("GET /", "").unwrap(), (200, links));

    assert_eq!(second.call("PUT /city", "https://example.com/Köln").unwrap().0, 201);
    let redirect = third.send("GET /city", "").unwrap();
    assert!(redirect.contains("location: https://example.com/K%C3%B6ln\r\n"), "{redirect}");
}
