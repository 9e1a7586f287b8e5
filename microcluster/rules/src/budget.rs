//! The runtime cost budget of rules.

use crate::EvaluationError;

/// A limit on the cost of evaluating rules. One unit is about one operation, or reading ten characters of a string.
#[derive(Debug)]
pub struct Budget {
    limit: u64,
    spent: u64,
}

impl Budget {
    /// Creates a budget of `limit` units.
    pub fn new(limit: u64) -> Self {
        Self { limit, spent: 0 }
    }

    /// Returns the units spent so far.
    pub fn spent(&self) -> u64 {
        self.spent
    }

    /// Returns the remaining units.
    #[doc(alias = "remaining")]
    pub fn left(&self) -> u64 {
        self.limit - self.spent
    }

    /// Takes units before the work is done. The budget stays empty after the first rejection.
    pub(crate) fn spend(&mut self, units: u64) -> Result<(), EvaluationError> {
        if units > self.left() {
            self.spent = self.limit;
            return Err(EvaluationError::BudgetExceeded);
        }
        self.spent += units;
        Ok(())
    }
}
