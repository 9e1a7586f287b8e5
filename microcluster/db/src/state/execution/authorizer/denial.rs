//! Checks a client's access to a table, and explains a denial.

use super::catalog::{Catalog, is_reserved};
use crate::entry::{Permissions, TableAccess};

/// The reason for a denial, for the client.
pub(super) type Denial = String;

/// Fails unless `permissions` give this `access` to `table`, a name in lower case.
pub(super) fn require(
    catalog: &Catalog,
    permissions: &Permissions,
    table: &str,
    access: TableAccess,
) -> Result<(), Denial> {
    if catalog.access(permissions, table) >= access {
        return Ok(());
    }
    let needed = match access {
        TableAccess::None | TableAccess::Read => "read",
        TableAccess::Write => "write",
        TableAccess::Schema => "schema",
    };
    Err(if is_reserved(permissions, table) {
        format!("permission denied for {table}: it is not a table of the application")
    } else if permissions.granted(table) >= access {
        format!("permission denied for {table}: it is read-only, or exposes a table that you may not read")
    } else {
        format!("permission denied for {table}: this needs the {needed} permission")
    })
}
