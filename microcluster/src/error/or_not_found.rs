//! Converts a missing row into a 404 error.

use std::fmt::Display;

use super::{Error, Result};

/// Converts `None` into a 404 error, for a requested row that does not exist.
///
/// ```
/// use microcluster::db::Consistency;
/// use microcluster::{Json, OrNotFound, Path, Result, State};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize, Deserialize)]
/// struct Host {
///     name: String,
///     zone: String,
/// }
///
/// /// GET /1.0/hosts/{name}
/// async fn host_show(state: State, Path(name): Path<String>) -> Result<Json<Host>> {
///     let sql = "SELECT name, zone FROM hosts WHERE name = ?1";
///     let host = state.database()?.query_row_as(Consistency::Linearizable, sql, (&name,)).await?;
///     // There is no host "h7".
///     Ok(Json(host.or_not_found("host", &name)?))
/// }
/// ```
pub trait OrNotFound<T> {
    /// Returns the value, or a 404 error that names the missing object.
    ///
    /// # Errors
    /// [`Error::not_found`] for `None`.
    fn or_not_found(self, kind: &str, name: impl Display) -> Result<T>;
}

impl<T> OrNotFound<T> for Option<T> {
    fn or_not_found(self, kind: &str, name: impl Display) -> Result<T> {
        self.ok_or_else(|| Error::not_found(format!("there is no {kind} {:?}", name.to_string())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_names_what_is_missing() {
        assert_eq!(Some(1).or_not_found("host", "h1").ok(), Some(1));
        let error = None::<()>.or_not_found("host", "h7").map_err(|e| (e.status().as_u16(), e.to_string()));
        assert_eq!(error, Err((404, "there is no host \"h7\"".to_owned())));
    }
}
