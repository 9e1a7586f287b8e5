//! Storage version migration: rewrites objects from earlier releases in the current storage version.

use microcluster::State;

use crate::server::dispatch::Service;
use crate::store::objects::{Key, Store};
use crate::verb::served_version::Served;
use crate::wire::api_error::Result;

/// Rewrites the objects of a kind that the application converts. One that cannot be converted stays as it is.
pub(super) async fn rewrite(service: &Service, state: &State, resource: &str) -> Result<()> {
    let store = Store::new(state.database()?);
    let (plural, group) = resource.split_once('.').unwrap_or((resource, ""));
    let kind = service.registry.find(&store, group, plural).await?;
    let Some(served) = kind.and_then(Served::stored) else { return Ok(()) };
    let (mut after, mut count) = (Key::default(), 0);
    loop {
        let old = store.in_other_version(resource, &served.api_version(), &after).await?;
        let Some(last) = old.last() else { break };
        after = last.stored.key();
        let new = old.into_iter().filter_map(|stored| {
            // The failure is in the log.
            let body = served.show(&stored.stored).and_then(|object| served.to_body(&object, None)).ok()?;
            Some((stored, body))
        });
        let new: Vec<_> = new.collect();
        count += new.len();
        // An object that has changed meanwhile has the new version already.
        store.replace_all(new).await?;
    }
    if count > 0 {
        tracing::info!(resource, count, version = served.api_version(), "migrated objects to the storage version");
    }
    Ok(())
}
