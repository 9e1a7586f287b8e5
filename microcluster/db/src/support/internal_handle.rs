//! The handle that has the internal methods of the public types.

use std::ops::Deref;

use ref_cast::RefCast;

/// A public type with its internal methods, as in `database.internal().set_voters(…)`.
///
/// The other crates of this project need these methods, so they cannot be `pub(crate)`. Applications cannot reach them,
/// because `microcluster` exports neither this type nor [`AsInternal`].
#[derive(RefCast)]
#[repr(transparent)]
pub struct Internal<T>(pub(crate) T);

impl<T> Deref for Internal<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

/// The only way to an [`Internal`] handle.
pub trait AsInternal: Sized {
    fn internal(&self) -> &Internal<Self> {
        Internal::ref_cast(self)
    }

    fn internal_mut(&mut self) -> &mut Internal<Self> {
        Internal::ref_cast_mut(self)
    }

    fn into_internal(self) -> Internal<Self> {
        Internal(self)
    }
}
