//! Counts the part of an HTTP/2 request body that has arrived, but that its handler has not read yet.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::support::fair_share::ClientKey;
use crate::support::memory_budget::{Charge, MemoryBudget, OverBudget};

/// In the extensions of a request. The listener reports the size, and the API names the client. Clones share one state.
#[derive(Clone)]
pub(crate) struct Backlog(Arc<Mutex<Account>>);

struct Account {
    charge: Charge,
    is_limited: bool,
    rejection: Option<OverBudget>,
}

impl Backlog {
    /// Without a `client`, the backlog counts, but is never rejected.
    pub fn new(budget: &MemoryBudget, client: Option<ClientKey>) -> Backlog {
        let account = Account { charge: budget.charge(client), is_limited: client.is_some(), rejection: None };
        Backlog(Arc::new(Mutex::new(account)))
    }

    pub fn grow_to(&self, bytes: usize) -> Result<(), OverBudget> {
        let mut account = self.0.lock();
        match bytes.saturating_sub(account.charge.bytes()) {
            0 => {}
            more if account.is_limited => account.charge.grow(more).map_err(|over| *account.rejection.insert(over))?,
            more => account.charge.force(more),
        }
        Ok(())
    }

    pub fn shrink_to(&self, bytes: usize) {
        self.0.lock().charge.shrink_to(bytes);
    }

    /// Moves the backlog to an empty `charge` of the request's client.
    pub(super) fn transfer(&self, mut charge: Charge) {
        let mut account = self.0.lock();
        if account.charge.bytes() > 0 {
            charge.force(account.charge.bytes());
        }
        account.charge = charge;
        account.is_limited = true;
    }

    /// Why the body was cut off, if the budget was the cause.
    pub(super) fn rejection(&self) -> Option<OverBudget> {
        self.0.lock().rejection
    }
}
