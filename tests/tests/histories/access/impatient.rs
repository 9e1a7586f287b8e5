//! Clients that append increasing numbers to their own lists, and move on to the next number after a short timeout.
//!
//! A write without a response may take effect once, and after later ones, unless the client has prevented that as
//! `doc/guarantees.md` says.

use std::collections::BTreeSet;
use std::time::Duration;

use http::{HeaderName, Method, Request};
use microcluster_client::SqlRequest;
use rand::RngExt;
use serde_json::json;
use tokio::task::JoinSet;

use super::holders::{Clients, Site};
use super::operations::MAPS;
use crate::histories::clients::Session;
use crate::histories::kubernetes::send;

const PAUSE_MAX: Duration = Duration::from_millis(800);
const FINALIZER: &str = "example.org/";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    Insert,
    /// With `Idempotency-Key: CLIENT:NUMBER`.
    NumberedInsert,
    Patch,
    /// With the resource version.
    ConditionalPatch,
}

/// For each number from 0 on, whether it was acknowledged.
pub type Sent = (Form, Vec<bool>);

pub async fn start(site: &mut Site) -> JoinSet<Sent> {
    site.bed.cluster.any().sql("CREATE TABLE appends (list, number)").await;
    let (mut clients, sockets) = (JoinSet::new(), site.bed.members());
    for form in [Form::Insert, Form::NumberedInsert, Form::Patch, Form::ConditionalPatch] {
        site.create(0, MAPS, json!({"metadata": {"name": form.list(), "finalizers": [format!("{FINALIZER}start")]}}))
            .await;
        clients.spawn(append_until_stopped(
            form,
            site.operators.clone(),
            site.bed.run.session(0, &sockets, &mut site.bed.random),
        ));
    }
    clients
}

pub async fn check(site: &Site, clients: JoinSet<Sent>) {
    for (form, sent) in clients.join_all().await {
        let stored: Vec<usize> = if matches!(form, Form::Insert | Form::NumberedInsert) {
            let sql = format!("SELECT number FROM appends WHERE list = '{}' ORDER BY rowid", form.list());
            site.bed.cluster.any().sql(&sql).await.iter().map(|row| row[0].as_u64().unwrap() as usize).collect()
        } else {
            let object = site.call(0, Method::GET, &format!("{MAPS}/{}", form.list()), None).await;
            let finalizers = object["metadata"]["finalizers"].as_array().unwrap();
            finalizers.iter().filter_map(|it| it.as_str()?.strip_prefix(FINALIZER)?.parse().ok()).collect()
        };
        let abandoned = sent.iter().filter(|is_acknowledged| !**is_acknowledged).count();
        let overtaken = stored.windows(2).filter(|pair| pair[0] > pair[1]).count();
        println!(
            "{form:?}: {} sent, {abandoned} abandoned, {} stored, {overtaken} out of order",
            sent.len(),
            stored.len()
        );
        assert!(form.allows(&sent, &stored), "{form:?}: {stored:?} after {sent:?}");
    }
}

async fn append_until_stopped(form: Form, members: Vec<Clients>, mut session: Session) -> Sent {
    let mut sent = Vec::new();
    while session.continues(PAUSE_MAX).await {
        let member = &members[session.random.random_range(0..members.len())];
        let timeout = Duration::from_millis(1 << session.random.random_range(3..11));
        sent.push(tokio::time::timeout(timeout, form.append(member, sent.len())).await == Ok(true));
    }
    (form, sent)
}

impl Form {
    fn list(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    async fn append(self, member: &Clients, number: usize) -> bool {
        let (list, path) = (self.list(), format!("{MAPS}/{}", self.list()));
        let insert = SqlRequest::new(format!("INSERT INTO appends VALUES ('{list}', {number})"));
        let mut patch =
            vec![json!({"op": "add", "path": "/metadata/finalizers/-", "value": format!("{FINALIZER}{number}")})];
        match self {
            Form::Insert => return member.core.sql(&insert).await.is_ok(),
            Form::NumberedInsert => {
                let key = format!("{list}:{}", number + 1).parse().unwrap();
                return member.core.header(HeaderName::from_static("idempotency-key"), key).sql(&insert).await.is_ok();
            }
            Form::Patch => {}
            Form::ConditionalPatch => {
                let Ok(object) = send(&member.api, Method::GET, &path, None).await else { return false };
                let version = &object["metadata"]["resourceVersion"];
                patch.push(json!({"op": "replace", "path": "/metadata/resourceVersion", "value": version}));
            }
        }
        let request = Request::patch(path).header("content-type", "application/json-patch+json");
        let response = member.api.forward(request.body(json!(patch).to_string().into()).unwrap()).await;
        response.is_ok_and(|response| response.status().is_success())
    }

    fn allows(self, sent: &[bool], stored: &[usize]) -> bool {
        let is_ordered = matches!(self, Form::NumberedInsert | Form::ConditionalPatch);
        let mut earlier = BTreeSet::new();
        stored.iter().all(|number| {
            let is_overtaken = earlier.last() > Some(&number);
            earlier.insert(number) && !(is_overtaken && (is_ordered || sent[*number]))
        }) && (0..sent.len()).all(|number| !sent[number] || stored.contains(&number))
    }
}

#[test]
fn only_an_abandoned_write_without_a_precondition_may_be_late() {
    let sent = [true, false, true];
    assert!(Form::Patch.allows(&sent, &[0, 2, 1]) && Form::ConditionalPatch.allows(&sent, &[0, 2]));
    assert!(!Form::ConditionalPatch.allows(&sent, &[0, 2, 1]));
    for wrong in [&[1, 0, 2][..], &[0, 1, 1, 2], &[0, 1]] {
        assert!(!Form::Patch.allows(&sent, wrong), "{wrong:?}");
    }
}
