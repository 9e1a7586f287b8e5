//! The credentials that modules declare, and that a restore keeps with their cluster.

/// What the modules of a daemon have declared about their credentials.
#[derive(Clone, Debug, Default)]
pub(crate) struct Credentials {
    /// See [`Module::credential_table`](crate::Module::credential_table).
    pub tables: Vec<CredentialTable>,
    /// See [`Module::access_query`](crate::Module::access_query).
    pub access_queries: Vec<AccessQuery>,
}

#[derive(Clone, Debug)]
pub(crate) struct AccessQuery {
    pub sql: String,
    /// As in [`CredentialTable`].
    pub kind: String,
    /// Whether the migration that adds one of its tables leaves it empty.
    pub starts_empty: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct CredentialTable {
    pub name: String,
    /// The row of `core_schema` that counts its migrations: its module's, or the application's if the module has none.
    pub kind: String,
}
