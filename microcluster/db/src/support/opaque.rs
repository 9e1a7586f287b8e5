//! Hides the fields of a large struct from the compiler's proofs of `Send` and `Sync`.
//!
//! rustc walks all nested fields again for each future that holds the struct. For the daemon's state, that takes tens
//! of milliseconds per future, in applications too. A trait object ends the walk, for one indirect call per access.

use std::borrow::Borrow;
use std::ops::Deref;

pub struct Opaque<T>(Box<dyn Borrow<T> + Send + Sync>);

impl<T: Send + Sync + 'static> Opaque<T> {
    pub fn new(value: T) -> Opaque<T> {
        Opaque(Box::new(value))
    }
}

impl<T> Deref for Opaque<T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        (*self.0).borrow()
    }
}
