//! `/websocket/namespace`: streams changes to the namespaces that a user may see.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{WatchEvent, WatchParams};
use kube::{Api, ResourceExt};
use microcluster::axum::extract::ws::Message;
use microcluster::{Response, State, WebSocket, WebSocketUpgrade};
use microcluster_apiserver::{Kube as _, Permissions};
use serde_json::json;

use super::{all, viewer};
use crate::parameters::Parameters;
use crate::person::{Named, Person};
use crate::response::Result;

/// The pause between two looks at the roles, however often objects change.
const ROLES_INTERVAL: Duration = Duration::from_millis(250);
/// The console only sends pings.
const MESSAGE_BYTES_MAX: usize = 4 << 10;

/// GET `/websocket/namespace?userId=ann&watch=true&resourceVersion=42`
///
/// The connection ends without a close frame when the client has to list the namespaces again: because the version is
/// too old, or because other roles show the person other namespaces.
pub(crate) async fn namespaces_watch(
    state: State,
    person: Named,
    parameters: Parameters,
    upgrade: WebSocketUpgrade,
) -> Result<Response> {
    // Rejects a wrong selector or version before the upgrade.
    let list = all(&state, &parameters).await?;
    let newest = list.metadata.resource_version.clone().unwrap_or_default();
    let version = parameters.number("resourceVersion")?.map_or(newest, |version| version.to_string());
    let shown = list.items.iter().filter(|namespace| viewer(&person)(namespace)).map(ResourceExt::name_any).collect();
    let live = Live { state, person: (*person).clone(), parameters, shown, version };
    Ok(upgrade.message_limit(MESSAGE_BYTES_MAX).break_off().on_upgrade(|socket| async move {
        if let Err(error) = live.run(socket).await {
            tracing::warn!(?error, "closing a namespace watch; the client will relist");
        }
    }))
}

/// The live list of one client.
struct Live {
    state: State,
    person: Person,
    parameters: Parameters,
    /// The namespaces that the client knows.
    shown: BTreeSet<String>,
    /// The version up to which the client knows everything.
    version: String,
}

impl Live {
    async fn run(mut self, mut socket: WebSocket) -> Result<()> {
        let database = self.state.database()?;
        let objects = database.watch_rows(["apiserver_objects"]);
        let mut changes = pin!(stream::unfold(objects, |mut objects| async {
            objects.changed().await.ok()?;
            tokio::time::sleep(ROLES_INTERVAL).await;
            Some(((), objects))
        }));
        if Permissions::changed_after(&self.state, self.version.parse().unwrap_or_default()).await? {
            return Ok(());
        }
        let namespaces: Api<Namespace> = Api::all(self.state.kube());
        let selector = WatchParams::default().labels(self.parameters.text("labelSelector").unwrap_or_default());
        loop {
            // A watch ends by itself after a while. The next one continues where it was.
            let mut events = pin!(namespaces.watch(&selector, &self.version).await?);
            loop {
                tokio::select! {
                    event = events.next() => match event {
                        None => break,
                        Some(event) => match self.frame(event?) {
                            Frame::Skip => {}
                            Frame::Send(text) => {
                                if socket.send(Message::text(text)).await.is_err() {
                                    return Ok(());
                                }
                            }
                            Frame::End => return Ok(()),
                        }
                    },
                    message = socket.recv() => match message {
                        Some(Ok(Message::Close(_)) | Err(_)) | None => return Ok(()),
                        Some(Ok(_)) => {}
                    },
                    change = changes.next() => {
                        if change.is_none() || self.sees_others().await? {
                            return Ok(());
                        }
                    }
                }
            }
        }
    }

    /// What the client has to know of an event.
    fn frame(&mut self, event: WatchEvent<Namespace>) -> Frame {
        let (change, mut object) = match event {
            WatchEvent::Added(object) => ("ADDED", object),
            WatchEvent::Modified(object) => ("MODIFIED", object),
            WatchEvent::Deleted(object) => ("DELETED", object),
            WatchEvent::Bookmark(bookmark) => {
                self.version = bookmark.metadata.resource_version;
                return Frame::Skip;
            }
            WatchEvent::Error(_) => return Frame::End,
        };
        self.version = object.resource_version().unwrap_or_default();
        let (name, is_visible) = (object.name_any(), viewer(&self.person)(&object));
        let is_sent = match change {
            // The binding that made a namespace visible can be deleted before it.
            "DELETED" => self.shown.remove(&name) || is_visible,
            _ => {
                if is_visible {
                    self.shown.insert(name);
                }
                is_visible
            }
        };
        object.managed_fields_mut().clear();
        match is_sent {
            true => Frame::Send(json!({"type": change, "object": object}).to_string()),
            false => Frame::Skip,
        }
    }

    /// Whether the roles have changed so that the person sees other namespaces.
    async fn sees_others(&mut self) -> Result<bool> {
        let permissions = Permissions::read(&self.state).await?;
        if permissions.is_same(&self.person.permissions) {
            return Ok(false);
        }
        let before = self.person.clone();
        self.person.permissions = permissions;
        let (saw, sees) = (viewer(&before), viewer(&self.person));
        let namespaces = all(&self.state, &self.parameters).await?.items;
        Ok(namespaces.iter().any(|namespace| saw(namespace) != sees(namespace)))
    }
}

enum Frame {
    Skip,
    Send(String),
    /// The version is too old.
    End,
}
