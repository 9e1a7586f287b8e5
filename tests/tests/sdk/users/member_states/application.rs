//! An application with a route for each access rule and transport. Its handlers report the caller that they see.

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use microcluster::axum::body::Bytes;
use microcluster::axum::extract::ws::Message;
use microcluster::client::Address;
use microcluster::{
    Access, Action, Builder, Caller, Endpoint, Error, Hooks, InitConfig, Issuers, Resources, Response, Result, Server,
    State, User, WebSocketUpgrade, action,
};
use tokio::sync::RwLock;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// Open, and its handler does not ask for the caller.
    Blind,
    Open,
    /// Open, also before the daemon is a member.
    EarlyOpen,
    /// A check that admits members and users.
    Check,
    EarlyCheck,
    /// A check that admits everyone, and leaves the same decision to the handler, as the API server does.
    Deferred,
    Group,
    Members,
}

impl Rule {
    pub const ALL: [Rule; 8] = {
        use Rule::*;
        [Blind, Open, EarlyOpen, Check, EarlyCheck, Deferred, Group, Members]
    };

    pub fn is_open(self) -> bool {
        matches!(self, Rule::Blind | Rule::Open | Rule::EarlyOpen)
    }

    fn apply(self, action: Action) -> Action {
        let action = action.access(match self {
            Rule::Blind | Rule::Open | Rule::EarlyOpen => Access::Open,
            Rule::Check | Rule::EarlyCheck => Access::check(|_, caller| async move { require_known(&caller) }),
            Rule::Deferred => Access::check(|_, _| async { Ok(()) }),
            Rule::Group => Access::group("staff"),
            Rule::Members => Access::Member,
        });
        if matches!(self, Rule::EarlyOpen | Rule::EarlyCheck) { action.allowed_before_init() } else { action }
    }

    fn name(self, caller: &Caller) -> Result<String> {
        if self == Rule::Deferred {
            require_known(caller)?;
        }
        Ok(match caller {
            Caller::Member(name) => format!("member {name}"),
            Caller::User(user) => format!("user {}", user.full_name()),
            Caller::Certificate(fingerprint) => format!("certificate {fingerprint}"),
            other => format!("{other:?}"),
        })
    }
}

fn require_known(caller: &Caller) -> Result<()> {
    match caller {
        Caller::Member(_) | Caller::User(_) => Ok(()),
        _ => Err(Error::forbidden("this is for members and users")),
    }
}

/// The hooks of a join and a removal, and the route `late`, wait while the test holds this for writing.
#[derive(Clone, Default)]
pub struct Gate(pub Arc<RwLock<()>>);

impl Hooks for Gate {
    async fn on_joining(&self, _: &State, _: &InitConfig) -> Result<()> {
        drop(self.0.read().await);
        Ok(())
    }

    async fn post_remove(&self, _: &State, _: bool) -> Result<()> {
        drop(self.0.read().await);
        Ok(())
    }
}

/// What differs between the daemons.
pub struct Settings {
    /// The address of the additional server, and the files of its certificate and key.
    pub extra: (Address, PathBuf, PathBuf),
    pub issuers: PathBuf,
    pub hooks: Gate,
    pub late: Gate,
}

pub fn application(builder: Builder, Settings { extra, issuers, hooks, late }: Settings) -> Builder {
    let (address, certificate, key) = extra;
    let late =
        Endpoint::new("late").post(Rule::Check.apply(action(move |state, caller| write_late(state, caller, late))));
    let extra = Server::listen(address.to_string()).sni_certificate(certificate, key).pre_init(true);
    builder
        .schema(["CREATE TABLE writes (request TEXT, caller TEXT)"])
        .server("api", Server::core_api().resources(resources().proxy_target()))
        .server("extra", extra.resources(resources().endpoint(late)))
        .issuers(Issuers::read(issuers).unwrap())
        .authenticate(|_, _, request| async move {
            let name = request.headers.get("x-api-key").and_then(|key| key.to_str().ok());
            Ok(name.map(|name| User::external(name, ["staff".parse().unwrap()])))
        })
        .hooks(hooks)
        .keep_clients_while_unready()
        .drain_timeout(Duration::from_millis(200))
}

fn resources() -> Resources {
    let blind = Endpoint::new("Blind/Read").get(Rule::Blind.apply(action(async || Response::raw("nobody"))));
    let rules = Rule::ALL.into_iter().filter(|rule| *rule != Rule::Blind);
    rules.fold(Resources::at("1.0").endpoint(blind), |resources, rule| {
        let at = |transport: &str| Endpoint::new(format!("{rule:?}/{transport}"));
        let read = async move |caller: Caller| rule.name(&caller).map(Response::raw);
        let write = async move |state: State, caller: Caller, request: String| {
            insert(&state, &request, &rule.name(&caller)?).await.map(Response::raw)
        };
        let endless = async move |caller: Caller| {
            let first = Ok::<_, Infallible>(Bytes::from(rule.name(&caller)?));
            Ok::<_, Error>(Response::endless("text/plain", stream::iter([first]).chain(stream::pending())))
        };
        let socket = async move |state: State, caller: Caller, upgrade: WebSocketUpgrade| {
            rule.name(&caller).map(|name| console(state, name, upgrade))
        };
        resources
            .endpoint(at("Read").get(rule.apply(action(read))))
            .endpoint(at("Write").post(rule.apply(action(write))))
            .endpoint(at("Stream").get(rule.apply(action(endless))))
            .endpoint(at("WebSocket").get(rule.apply(action(socket))))
    })
}

async fn insert(state: &State, request: &str, caller: &str) -> Result<String> {
    state.database()?.execute("INSERT INTO writes VALUES (?1, ?2)", (request, caller)).await?;
    Ok(caller.to_owned())
}

/// Sends the caller's name, and again after it has stored each message.
fn console(state: State, name: String, upgrade: WebSocketUpgrade) -> Response {
    upgrade.on_upgrade(move |mut socket| async move {
        let mut reply = name.clone();
        while socket.send(Message::text(reply)).await.is_ok()
            && let Some(Ok(Message::Text(text))) = socket.recv().await
        {
            reply = insert(&state, &text, &name).await.unwrap_or_else(|error| error.to_string());
        }
    })
}

/// Writes before and after the gate. A mutating handler continues after a revocation, so only the database stops it.
/// It holds the gate until it has tried.
async fn write_late(state: State, caller: Caller, gate: Gate) -> Result<String> {
    let name = Rule::Check.name(&caller)?;
    insert(&state, "late", &name).await?;
    let _passing = gate.0.read().await;
    insert(&state, "late", &name).await
}
