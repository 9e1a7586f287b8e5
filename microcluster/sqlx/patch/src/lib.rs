//! Replaces sqlx in a whole dependency tree, so that crates such as SeaORM accept the cluster's pool.
//!
//! `microcluster-sqlx` depends on sqlx, and so cannot replace it. This crate compiles the same driver, and takes the
//! rest from `sqlx-core`. It has no query macros and no other drivers.

// The driver's examples name `microcluster-sqlx`, which tests them. `cargo test --doc` ignores `doctest = false`.
#![cfg(not(doctest))]

#[path = "../../src"]
mod driver {
    pub mod cluster;
    pub mod sqlite;
}

pub use driver::{cluster, sqlite};
pub use sqlite::{Sqlite, SqliteConnection, SqliteExecutor, SqlitePool, SqliteTransaction};
pub use sqlx_core::{
    Either, Error, Result,
    acquire::Acquire,
    arguments::{Arguments, IntoArguments},
    column::{Column, ColumnIndex, ColumnOrigin},
    connection::{ConnectOptions, Connection},
    database::{self, Database},
    decode::{self, Decode},
    describe::Describe,
    encode::{self, Encode},
    error,
    executor::{Execute, Executor},
    from_row::FromRow,
    pool::{self, Pool},
    query::{query, query_with},
    query_as::{query_as, query_as_with},
    query_builder::{self, QueryBuilder},
    query_scalar::{query_scalar, query_scalar_with},
    raw_sql::{RawSql, raw_sql},
    row::Row,
    rt::test_block_on,
    sql_str::{AssertSqlSafe, SqlSafeStr, SqlStr},
    statement::Statement,
    transaction::Transaction,
    type_info::TypeInfo,
    types::{self, Type},
    value::{Value, ValueRef},
};
pub use sqlx_macros::{Decode, Encode, FromRow, Type};
#[cfg(feature = "migrate")]
pub use {
    sqlx_core::{migrate, testing},
    sqlx_macros::{migrate, test},
};

/// The types of queries.
pub mod query {
    pub use sqlx_core::{query::Map, query::Query, query_as::QueryAs, query_scalar::QueryScalar};
}

/// The common traits.
pub mod prelude {
    pub use crate::{
        Acquire, ConnectOptions, Connection, Decode, Encode, Executor, FromRow, IntoArguments, Row, Statement, Type,
    };
}

/// Boxes the error of `#[sqlx(try_from)]`, for the code that `FromRow` generates.
#[doc(hidden)]
#[macro_export]
macro_rules! __spec_error {
    ($error:expr) => {
        $crate::error::BoxDynError::from($error)
    };
}
