//! Runs an application's access check or authenticator, and repeats it for as long as the request is open.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;

use super::doubt::is_rejection;
use super::revocation::{RECHECK_INTERVAL, Revocation};
use crate::api::caller::Caller;
use crate::api::context::RequestContext;
use crate::api::route::{AccessCheck, Head};
use crate::db::{self, RepeatedCheck, TablesRead};
use crate::error::Error;
use crate::state::State;
use crate::tasks::panic_message;

/// How long a check may take when it is repeated on a timer.
const RECHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// What the first run of a check has used of the database.
pub(crate) struct Reads {
    tables: Arc<TablesRead>,
    /// The applied index before that run.
    since: u64,
}

/// A check that has admitted a request.
pub(crate) struct PassedCheck {
    pub check: AccessCheck,
    pub reads: Reads,
}

impl Reads {
    /// Runs `work`, and records its reads.
    pub async fn of<T>(state: &State, work: impl Future<Output = T>) -> (T, Reads) {
        let since = state.joined_node().map_or(0, |node| *node.app_db.applied_index_watch().borrow());
        let tables = Arc::<TablesRead>::default();
        (TablesRead::scope(Some(Arc::clone(&tables)), work).await, Reads { tables, since })
    }
}

impl PassedCheck {
    /// Runs a route's check for the first time.
    pub async fn run(check: &AccessCheck, context: &RequestContext, head: Head<'_>) -> Result<PassedCheck, Error> {
        let (checked, reads) = Reads::of(&context.state, run_check(check, &context.state, caller(context), head)).await;
        checked.map(|()| PassedCheck { check: check.clone(), reads })
    }

    /// Revokes the request once the check rejects its caller. The check runs again before the request uses a state in
    /// which its tables have changed, and on a timer for whatever else it depends on.
    pub fn repeat(self, context: &RequestContext, head: Head<'_>, revocation: &Revocation) {
        let PassedCheck { check, reads: Reads { tables, since } } = self;
        if !check.is_repeated {
            return;
        }
        let request = (head.method.clone(), head.uri.clone(), head.headers.clone(), head.certificates.clone());
        let inputs = Arc::new((check, context.state.clone(), caller(context), request));
        let passes = move || {
            let inputs = Arc::clone(&inputs);
            async move {
                let (check, state, caller, (method, uri, headers, certificates)) = &*inputs;
                let head = Head { method, uri, headers, certificates, accepted: None };
                match run_check(check, state, caller.clone(), head).await {
                    Ok(()) => Ok(true),
                    Err(error) if is_rejection(error.status()) => Ok(false),
                    // Other errors, such as a lost quorum, say nothing about the caller.
                    Err(_) => Err(db::Error::Busy { detail: "the application cannot confirm the caller's access" }),
                }
            }
            .boxed()
        };
        let (has_tables, request) = (!tables.used_names().is_empty(), Arc::clone(revocation.authorization()));
        let check = RepeatedCheck::new(tables, since, passes);
        if has_tables {
            request.repeat(Arc::clone(&check));
        }
        revocation.revoke_when(async move {
            loop {
                tokio::time::sleep(RECHECK_INTERVAL).await;
                if matches!(tokio::time::timeout(RECHECK_TIMEOUT, check.run(&request)).await, Ok(Ok(Some(false)))) {
                    return;
                }
            }
        });
    }
}

fn caller(context: &RequestContext) -> Caller {
    context.caller.clone().unwrap_or(Caller::Anonymous)
}

async fn run_check(check: &AccessCheck, state: &State, caller: Caller, head: Head<'_>) -> Result<(), Error> {
    let checked = AssertUnwindSafe((check.run)(state.clone(), caller, head)).catch_unwind();
    checked.await.unwrap_or_else(|panic| {
        tracing::error!(path = head.uri.path(), panic = panic_message(&*panic), "an access check panicked");
        Err(Error::hidden(format!("the access check panicked: {}", panic_message(&*panic))))
    })
}
