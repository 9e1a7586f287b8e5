//! Lets the compiler prove once that a struct is `Send` and `Sync`.
//!
//! rustc does not reuse that proof for a type that contains a trait object or a `&'static`, however deeply. It walks
//! all fields again for each future that holds the type, which takes tens of milliseconds for the daemon's state, in
//! applications too. An explicit implementation ends the walk.

/// Defines a struct that implements `Send` and `Sync` explicitly. It does not compile unless all its fields do.
/// The struct can have no attributes: `cfg` could remove it, and leave the implementations to another of its name.
///
/// ```
/// microcluster_db::thread_safe!(
///     struct Shared {
///         count: std::sync::Arc<u8>,
///     }
/// );
/// ```
///
/// ```compile_fail,E0277
/// microcluster_db::thread_safe!(
///     struct Shared {
///         count: std::cell::Cell<u8>,
///     }
/// );
/// ```
#[doc(hidden)]
#[macro_export]
macro_rules! thread_safe {
    (
        $(#[doc = $summary:literal])*
        $visibility:vis struct $name:ident {
            $($(#[doc = $doc:literal])* $(#[cfg($only:meta)])? $field_visibility:vis $field:ident: $type:ty,)*
        }
    ) => {
        $(#[doc = $summary])*
        $visibility struct $name {
            $($(#[doc = $doc])* $(#[cfg($only)])? $field_visibility $field: $type,)*
        }

        const _: () = {
            const fn check<T: Send + Sync>() {}
            $($(#[cfg($only)])? check::<$type>();)*
        };
        // SAFETY: every field is `Send`, as checked above.
        #[allow(unsafe_code)]
        unsafe impl Send for $name {}
        // SAFETY: every field is `Sync`, as checked above.
        #[allow(unsafe_code)]
        unsafe impl Sync for $name {}
    };
}
