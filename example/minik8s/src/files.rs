//! Files of jobs and functions. They have their own table because they can exceed the object size limit. The object
//! refers to a file by the digest of its content.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use kube::Api;
use kube::api::{DynamicObject, PostParams};
use microcluster::State;
use microcluster::db::Consistency;
use microcluster_apiserver::Kube as _;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::kinds::{Function, JobFile, Kind};
use crate::response::{Failure, Result};

/// The largest body of a request. A file in base64 must fit.
pub(crate) const BODY_MAX: usize = 12 << 20;
const PREFIX: &str = "sha256:";
/// How long a file stays that no object names: the request that brings it may still be busy with the object.
const UNUSED_SECONDS: i64 = 3600;

/// The files of a request, by name, before they are stored.
pub(crate) struct Files(Vec<(String, Vec<u8>)>);

impl Files {
    /// Takes the files out of an object, and leaves their names in it.
    pub fn take<K: Kind>(object: &mut Value) -> Result<Files> {
        let mut files = Vec::new();
        for pointer in K::FILES {
            let Some(Value::String(text)) = object.pointer_mut(pointer) else { continue };
            if text.is_empty() || text.starts_with(PREFIX) {
                continue;
            }
            let content = BASE64_STANDARD.decode(&text);
            let content =
                content.map_err(|error| Failure::bad_request(format!("{pointer} is not valid base64: {error}")))?;
            let digest = Sha256::digest(&content);
            *text = digest.iter().fold(PREFIX.to_owned(), |name, byte| format!("{name}{byte:02x}"));
            files.push((text.clone(), content));
        }
        Ok(Files(files))
    }

    /// Stores the files and then writes their object, so that no reader finds the object without them. A dry run comes
    /// first, so that a request which the API server rejects stores nothing.
    pub async fn store_with<R>(self, state: &State, write: impl Fn(PostParams) -> R) -> Result<()>
    where
        R: Future<Output = Result<()>>,
    {
        if !self.0.is_empty() {
            write(PostParams { dry_run: true, ..PostParams::default() }).await?;
        }
        for file in self.0 {
            let sql = "INSERT INTO minik8s_files VALUES (?1, ?2, unixepoch())
                       ON CONFLICT DO UPDATE SET used = excluded.used";
            state.database()?.execute(sql, file).await?;
        }
        write(PostParams::default()).await
    }
}

/// Puts the content of the files into an object, in place of their names.
pub(crate) async fn load<K: Kind>(state: &State, object: &mut Value) -> Result<()> {
    for pointer in K::FILES {
        let Some(Value::String(text)) = object.pointer_mut(pointer) else { continue };
        if !text.starts_with(PREFIX) {
            continue;
        }
        let sql = "SELECT content FROM minik8s_files WHERE name = ?1";
        let content = state.database()?.query_as(Consistency::Local, sql, (text.as_str(),)).await?.pop();
        *text = content.map(|(content,): (Vec<u8>,)| BASE64_STANDARD.encode(content)).unwrap_or_default();
    }
    Ok(())
}

/// Deletes the files that no object names any more. A job on the leader.
pub(crate) async fn expire(state: State) -> microcluster::Result<()> {
    let names = [names::<JobFile>(&state).await?, names::<Function>(&state).await?];
    let sql = "DELETE FROM minik8s_files
               WHERE used < unixepoch() - ?1 AND name NOT IN (SELECT value FROM json_each(?2))";
    let names: BTreeSet<String> = names.into_iter().flatten().collect();
    state.database()?.execute(sql, (UNUSED_SECONDS, json!(names).to_string())).await?;
    Ok(())
}

async fn names<K: Kind>(state: &State) -> microcluster::Result<Vec<String>> {
    let objects = Api::<DynamicObject>::all_with(state.kube(), &kube::api::ApiResource::erase::<K>(&()));
    let objects = objects.list(&Default::default()).await;
    let objects = objects.map_err(|error| microcluster::Error::unavailable(error.to_string()))?;
    let names = objects.iter().flat_map(|object| K::FILES.iter().filter_map(|field| object.data.pointer(field)));
    Ok(names.filter_map(Value::as_str).map(Into::into).collect())
}
