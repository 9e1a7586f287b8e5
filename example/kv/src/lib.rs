//! The application behind `kvd`: a replicated key-value store.

mod hooks;
mod resources;
mod store;

use std::path::PathBuf;

use microcluster::changes::{Kept, feed_table};
use microcluster::{Access, Builder, Daemon, Endpoint, Feed, Resources, Server, action, feed, metrics};

pub use hooks::CREATED;
pub use resources::{Item, Put};

/// The schema migrations, oldest first. New releases append to the list.
fn schema() -> [String; 3] {
    [
        "CREATE TABLE kv (key TEXT PRIMARY KEY, value TEXT NOT NULL, revision INTEGER NOT NULL) STRICT".into(),
        "CREATE TABLE kv_changes (revision INTEGER PRIMARY KEY AUTOINCREMENT, key TEXT NOT NULL, value TEXT) STRICT".into(),
        // The first version kept the changes itself. The feed continues with its revisions.
        format!(
            "{};
             INSERT INTO feed_kv SELECT revision, unixepoch() * 1000, iif(value IS NULL, 'delete', 'put'), 'kv', json_quote(key),
                 iif(value IS NULL, NULL, json_object('key', key, 'value', value, 'revision', revision)) FROM kv_changes;
             DROP TABLE kv_changes",
            feed_table("kv")
        ),
    ]
}

/// The number of changes retained for watches.
const CHANGES_KEPT: u64 = 10_000;

/// Returns the daemon builder. `metrics` is the optional address of the metrics server.
pub fn daemon(state_dir: impl Into<PathBuf>, metrics: Option<String>) -> Builder {
    product(Daemon::builder(state_dir), metrics)
}

/// Adds the application to a daemon builder.
pub fn product(builder: Builder, metrics_address: Option<String>) -> Builder {
    let resources = Resources::at("1.0")
        .endpoint(Endpoint::new("kv").get(resources::items_list))
        .endpoint(
            Endpoint::new("kv/{*key}")
                .get(resources::item_show)
                .put(action(resources::item_put).body_limit(6 * store::VALUE_BYTES_MAX + 1024))
                .delete(resources::item_delete),
        )
        .endpoint(Endpoint::new("watch").get(feed("kv").proxy_target()));
    let builder = builder
        .version(env!("CARGO_PKG_VERSION"))
        .serves_sqlite_since_version(3, 54, 1)
        .schema(schema())
        .feed("kv", Feed::of(["kv"]).kept(Kept { changes: CHANGES_KEPT, ..Kept::default() }))
        .api_extensions(["kv"])
        .hooks(hooks::KvHooks)
        .measure(store::measure)
        .server("kv", Server::core_api().serve_unix().resources(resources));
    let Some(address) = metrics_address else { return builder };
    let metrics = Endpoint::new("metrics").get(metrics().access(Access::Open));
    builder.server(
        "metrics.internal",
        Server::listen(address).dedicated_certificate().resources(Resources::at("").endpoint(metrics)),
    )
}
