//! The size limits of SQL: requests, results, values, rows and patterns.

/// The largest request.
pub const REQUEST_BYTES_MAX: usize = 16 << 20;
/// The size limit of all results of a request.
pub(crate) const RESULT_BYTES_MAX: usize = 16 << 20;
/// The size limit of a value and of a row: twice the limit of a request and of its results. A few bytes of SQL can
/// create a value of any size, and all members must apply it. All builds need the same limit, because it decides
/// whether a statement fails.
pub(crate) const VALUE_BYTES_MAX: i32 = 32 << 20;
/// The size limit of a pattern for `LIKE` and `GLOB`. SQLite recurses for each `%` in it, and more than 20,000 overflow
/// the stack of a thread.
pub(crate) const PATTERN_BYTES_MAX: i32 = 5_000;
