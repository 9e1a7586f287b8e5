//! Users, tokens and SQL for a member, whether it is a process or runs inside the test.

use std::path::PathBuf;

use microcluster::testing::Member;
use microcluster_client::{Address, Client, Secret, ServerTrust, SqlRequest, UserRequest};
use serde_json::Value;

use crate::Daemon;

/// What tests do with both a [`Daemon`] and a [`Member`]. Each method sends its request once, and panics on an error.
#[expect(async_fn_in_trait, reason = "tests call it on concrete types, whose futures are known to be `Send`")]
pub trait Fixtures {
    /// Its state directory and its cluster address.
    fn location(&self) -> (PathBuf, Address);

    /// Trust in the cluster's certificate alone.
    fn trust(&self) -> ServerTrust {
        let certificate = std::fs::read_to_string(self.location().0.join("cluster.crt")).expect("cluster.crt");
        ServerTrust::pinned_pem(&certificate).expect("a certificate")
    }

    /// A client of the cluster address without credentials.
    fn anonymous(&self) -> Client {
        Client::tls(self.location().1, None, &self.trust()).expect("a TLS configuration")
    }

    /// Adds a user in these groups, and returns its bearer token.
    async fn user_token(&self, name: &str, groups: &[&str]) -> Secret {
        let groups = groups.iter().map(|group| group.parse().expect("a group"));
        let request = UserRequest::token(name.parse().expect("a name")).groups(groups);
        control(self).add_user(&request).await.expect("a new user")
    }

    /// Adds a user in these groups, and returns its client.
    async fn user(&self, name: &str, groups: &[&str]) -> Client {
        self.anonymous().bearer(self.user_token(name, groups).await)
    }

    /// Runs SQL on the control socket, and returns the rows of the last statement.
    async fn rows(&self, sql: &str) -> Vec<Vec<Value>> {
        rows(&control(self), sql).await
    }

    /// The number of rows in a table, which a `WHERE` clause may follow.
    async fn count(&self, table: &str) -> usize {
        let count = self.rows(&format!("SELECT count(*) FROM {table}")).await.remove(0).remove(0);
        serde_json::from_value(count).expect("a number")
    }
}

/// Runs SQL as the user of a client, and returns the rows of the last statement.
pub async fn rows(client: &Client, sql: &str) -> Vec<Vec<Value>> {
    let results = client.sql(&SqlRequest::new(sql)).await.unwrap_or_else(|e| panic!("{e} in {sql:.200}"));
    results.into_iter().last().and_then(|result| result.rows).unwrap_or_default()
}

fn control(member: &(impl Fixtures + ?Sized)) -> Client {
    Client::unix(member.location().0.join("control.socket")).timeout(crate::DEADLINE)
}

impl Fixtures for Daemon {
    fn location(&self) -> (PathBuf, Address) {
        (self.dir(), self.address())
    }
}

impl Fixtures for Member {
    fn location(&self) -> (PathBuf, Address) {
        (self.dir().to_owned(), self.address())
    }
}
