//! `microctl console`: serves the web console on a loopback address.

mod access_control;
mod backups;
mod caller_permissions;
mod cluster;
mod credential;
mod failover;
mod files;
mod live;
mod objects;
mod operations;
mod response;
mod sql;
mod tables;
mod users;

use std::io::{self, IsTerminal};
use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context as _;
use clap::Args;
use microcluster::axum::extract::DefaultBodyLimit;
use microcluster::axum::http::HeaderValue;
use microcluster::axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use microcluster::axum::response::Response;
use microcluster::axum::routing::{delete, get, post};
use microcluster::axum::{Router, middleware, serve};
use microcluster_client::Client;
use tokio::net::TcpListener;

use self::access_control::AccessControl;
use self::credential::Credential;
use self::failover::Contact;
use self::live::Live;
use super::connection::remote::has_desktop;
use super::connection::target_selection::Context;
use super::terminal::output::{note, print, tell};
use super::terminal::signals::Interruption;

/// Maximum size of a request body. `data.js` limits a query to 1 MiB, and JSON escapes a byte in up to six.
const BODY_MAX: usize = 7 << 20;

/// Open the web console: members, graphs, events, tables, jobs and users.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Loopback address to listen on, as IP:PORT; port 0 picks a free port
    ///
    /// To connect from another machine, forward the port: `ssh -L 8000:127.0.0.1:PORT HOST`
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:0", value_parser = loopback)]
    listen: SocketAddr,
    /// Print the link without opening a browser
    #[arg(long)]
    no_open: bool,
}

/// What the handlers share.
struct Console {
    contact: Contact,
    live: Live,
}

/// A console that listens.
pub(super) struct Server {
    console: Arc<Console>,
    access: Arc<AccessControl>,
    listener: TcpListener,
}

impl Arguments {
    pub(super) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let server = Server::listen(context, self.listen).await?;
        let mut interruption = Interruption::listen()?;
        print(&format!("{}\n", server.link()))?;
        tell("The link works once, in a browser on this machine. Press Ctrl-C to stop the console.");
        if !self.no_open && io::stdout().is_terminal() && has_desktop() {
            open(&server.access);
        }
        let console = Arc::clone(&server.console);
        let served = interruption.unless(server.serve()).await.unwrap_or(Ok(()));
        served.and(console.contact.close().await)
    }
}

impl Server {
    pub async fn listen(context: &Context, address: SocketAddr) -> anyhow::Result<Server> {
        let client = context.client()?;
        // Without a cluster there is nothing to show, and the error says what to do.
        let member = client.daemon_status().await?.name;
        let contact = Contact::new(client, member, Credential::of(context)?);
        let listener = TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address}"))?;
        let access = Arc::new(AccessControl::new(listener.local_addr().context("the console has no address")?));
        Ok(Server { console: Arc::new(Console { contact, live: Live::default() }), access, listener })
    }

    /// The link for a browser, which works once.
    pub fn link(&self) -> String {
        self.access.link()
    }

    /// Serves the page; returns only after an error.
    pub async fn serve(self) -> anyhow::Result<()> {
        let Server { console, access, listener } = self;
        let app = app(Arc::clone(&console), access).into_make_service_with_connect_info::<SocketAddr>();
        tokio::select! {
            served = async { serve(listener, app).await } => served.context("cannot serve the console"),
            () = console.live.look(&console.contact) => Ok(()),
            () = console.live.follow_events(&console.contact) => Ok(()),
            () = console.contact.renew_before_expiry() => Ok(()),
        }
    }
}

impl Console {
    fn client(&self) -> Client {
        self.contact.client()
    }
}

fn loopback(text: &str) -> Result<SocketAddr, String> {
    match text.parse::<SocketAddr>() {
        Ok(address) if address.ip().is_loopback() => Ok(address),
        Ok(_) => Err(
            "the console has no TLS, so it listens on loopback only, such as 127.0.0.1:8000; to connect from another \
             machine, forward that port with ssh"
                .into(),
        ),
        Err(_) => Err("expected an IP address and a port, such as 127.0.0.1:8000".into()),
    }
}

/// Opens the browser with a link of its own, because other users of the machine can read the arguments of a process.
fn open(access: &AccessControl) {
    if let Some(link) = access.link_for_this_user()
        && let Err(error) = open::that_detached(link)
    {
        note(&format!("cannot open a browser; open the link yourself: {error}"));
    }
}

/// The page and its data, behind the access control.
fn app(console: Arc<Console>, access: Arc<AccessControl>) -> Router {
    let data = Router::new()
        .route("/live", get(live::live_show))
        .route("/session", get(caller_permissions::session_show))
        .route("/machines/{fingerprint}", post(cluster::machine_approve).delete(cluster::machine_reject))
        .route("/members/{name}", delete(cluster::member_remove))
        .route("/tokens", post(cluster::token_add))
        .route("/tables", get(tables::tables_list))
        .route("/rows", post(tables::rows_list))
        .route("/export", post(tables::table_export))
        .route("/operations", get(operations::operations_list))
        .route("/operations/{id}/cancel", post(operations::operation_cancel))
        .route("/operations/{id}/abandon", post(operations::operation_abandon))
        .route("/activity", get(sql::activity_list))
        .route("/activity/{id}", delete(sql::statement_cancel))
        .route("/grants", get(users::grants_list))
        .route("/query", post(sql::query_run))
        .route("/users", get(users::users_list).post(users::user_add))
        .route("/users/{name}", delete(users::user_remove))
        .route("/users/{name}/{fingerprint}", delete(users::credential_revoke))
        .route("/objects", get(objects::kinds_list))
        .route("/objects/{resource}", get(objects::objects_list))
        .route("/objects/{resource}/{name}", get(objects::object_show))
        .layer(DefaultBodyLimit::max(BODY_MAX))
        .with_state(console);
    let inside = files::routes(access.folder()).nest(&format!("{}/data", access.folder()), data);
    let inside = inside.layer(middleware::from_fn_with_state(Arc::clone(&access), access_control::check));
    Router::new()
        .route("/open/{key}", get(access_control::open))
        .fallback(access_control::closed)
        .with_state(access)
        .merge(inside)
        .layer(middleware::from_fn(access_control::check_host))
        .layer(middleware::map_response(add_security_headers))
}

/// Everything comes from this program, and nothing may frame the page or send it elsewhere.
const CONTENT_POLICY: HeaderValue = HeaderValue::from_static(
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
     form-action 'none'; frame-ancestors 'none'",
);

async fn add_security_headers(mut response: Response) -> Response {
    let guards = [
        (CONTENT_SECURITY_POLICY, CONTENT_POLICY),
        (X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
        (REFERRER_POLICY, HeaderValue::from_static("no-referrer")),
        (CACHE_CONTROL, HeaderValue::from_static("no-store")),
    ];
    response.headers_mut().extend(guards);
    response
}
