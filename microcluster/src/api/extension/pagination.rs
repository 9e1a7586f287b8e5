//! Filtering and pagination for a list that comes from one `SELECT`.

mod clauses;
mod cursor;
mod keyset;
mod shown_columns;

use std::any::type_name;
use std::collections::BTreeMap;

use axum::extract::FromRequestParts;
use http::request::Parts;
use microcluster_client::internal::QueryString;
use microcluster_db::internal::check_query;
use rusqlite::Connection;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use self::cursor::{AFTER, AFTER_KEY, Cursor};
use self::keyset::Keyset;
use self::shown_columns::{is_omitted, may_be_read, shows};
use super::extract::Json;
use super::query_string::{QueryTypes, TARGET};
use crate::api::{RequestContext, ServiceUri};
use crate::db::{Consistency, Parameters, Value, from_row, identifier};
use crate::error::{Error, Result};
use crate::mistakes::warn_once;
use crate::state::State;

/// Rows on a page, if the request does not say.
const LIMIT: usize = 100;
/// Most rows on a page.
const LIMIT_MAX: usize = 1000;
/// Most values of all filters together.
const VALUES_MAX: usize = 100;
const LIMIT_NAME: &str = "limit";

/// An extractor for the filter and pagination parameters of a list request: `?status=up&after=h7&limit=50`.
///
/// ```
/// use microcluster::{Json, List, Page, Result, State};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize, Deserialize)]
/// struct Host {
///     name: String,
///     status: String,
/// }
///
/// /// GET /1.0/hosts
/// async fn hosts_list(state: State, list: List) -> Result<Json<Page<Host>>> {
///     list.page(&state, "SELECT name, status FROM hosts", "name").await
/// }
/// ```
///
/// - Each column that the items show is a filter: `?status=up` returns the rows with that value, and
///   `?status=up&status=new` those with either value. An unknown name results in a 400 that lists the filters.
/// - The fields of the handler's own [`Query`](crate::Query) are accepted too, such as the start of a time range. A
///   field that has the name of a column filters, even if the items omit that column.
/// - `target` always selects a member. To filter by a column of that name, select it under another one.
/// - `limit` is the page size: 100 by default, 1000 at most.
/// - `after` continues after the row with this key. [`Page::next`] has the path and query of the next page. It
///   uses the opaque `after-key` for a key that text cannot express, such as a blob or several columns.
///
/// Any member can serve any page. A row that exists throughout the listing is returned exactly once, even if other rows
/// are inserted or deleted between pages.
#[doc(alias = "pagination")]
#[derive(Clone, Debug)]
pub struct List {
    path: String,
    /// The query as the client wrote it.
    query: String,
    filters: BTreeMap<String, Vec<String>>,
    after: Option<Cursor>,
    limit: usize,
    is_descending: bool,
    query_types: QueryTypes,
}

/// One page of a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "{T}Page")]
pub struct Page<T> {
    /// The rows, in key order.
    pub items: Vec<T>,
    /// Path and query of the next page; absent on the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

impl<S: Send + Sync> FromRequestParts<S> for List {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self> {
        let query_types = QueryTypes::of(parts).clone();
        let mounted = || RequestContext::of(&parts.extensions).ok()?.full_uri.as_deref();
        let uri = parts.extensions.get().map(|ServiceUri(uri)| uri).or_else(mounted).unwrap_or(&parts.uri);
        List::parse(uri.path(), parts.uri.query().unwrap_or_default(), query_types)
    }
}

impl List {
    /// Reverses the order, so that the row with the highest key comes first, such as the newest.
    #[must_use]
    pub fn descending(self) -> List {
        List { is_descending: true, ..self }
    }

    /// Returns the requested page of a `SELECT`, ordered by `key`. `key` is a result column of any type, or several,
    /// such as `"member, name"`. It must be unique. Columns map to the fields of `T` by name, as in
    /// [`Database::query_as`](crate::db::Database::query_as).
    ///
    /// Index the key to keep long lists fast.
    ///
    /// # Errors
    /// 400 for an unknown filter or an invalid cursor. 500 if `key` is no column, if `select` has a `LIMIT` or sorts
    /// otherwise than by the key, or if a page would end between two rows with the same key. Or any error
    /// of [`Database::read`](crate::db::Database::read).
    pub async fn page<T>(&self, state: &State, select: &str, key: &str) -> Result<Json<Page<T>>>
    where
        T: Serialize + DeserializeOwned + Send + 'static,
    {
        self.page_with(state, select, (), key).await
    }

    /// Like [`List::page`], for a `SELECT` with parameters, such as a value from the path.
    ///
    /// # Errors
    /// Same as [`List::page`].
    pub async fn page_with<T>(
        &self,
        state: &State,
        select: &str,
        parameters: impl Parameters,
        key: &str,
    ) -> Result<Json<Page<T>>>
    where
        T: Serialize + DeserializeOwned + Send + 'static,
    {
        let (list, select, key) = (self.clone(), select.trim_end_matches([';', ' ', '\n']).to_owned(), key.to_owned());
        let parameters = parameters.into_values(&select)?;
        let database = state.database()?;
        let read = move |connection: &Connection| list.read(connection, &select, parameters, &key);
        Ok(Json(database.read(Consistency::Linearizable, read).await??))
    }

    fn parse(path: &str, query: &str, query_types: QueryTypes) -> Result<List> {
        let mut list = List {
            path: path.to_owned(),
            query: query.to_owned(),
            filters: BTreeMap::new(),
            after: None,
            limit: LIMIT,
            is_descending: false,
            query_types,
        };
        let pairs = list.pairs();
        let count = pairs.len();
        if count > VALUES_MAX {
            return Err(Error::bad_request(format!("the query has {count} values; at most {VALUES_MAX} are allowed")));
        }
        for (name, value) in pairs {
            match name.as_str() {
                AFTER => list.after = Some(Cursor::Text(value)),
                AFTER_KEY => list.after = Some(Cursor::decode(&value)?),
                LIMIT_NAME => {
                    let limit = value.parse().ok().filter(|limit| (1..=LIMIT_MAX).contains(limit));
                    let wrong = || Error::bad_request(format!("invalid limit {value:?}; use 1 to {LIMIT_MAX} rows"));
                    list.limit = limit.ok_or_else(wrong)?;
                }
                TARGET => {}
                _ => list.filters.entry(name).or_default().push(value),
            }
        }
        Ok(list)
    }

    fn pairs(&self) -> Vec<(String, String)> {
        QueryString(&self.query).pairs().map(|(name, value)| (name.into(), value.into())).collect()
    }

    /// Reads a page. The outer error is one of the database, the inner one a mistake in the request or the key.
    fn read<T: Serialize + DeserializeOwned>(
        &self,
        connection: &Connection,
        select: &str,
        mut parameters: Vec<Value>,
        key: &str,
    ) -> rusqlite::Result<Result<Page<T>>> {
        let columns = columns(connection, select)?;
        check_query(connection, select)?;
        let pairs = self.pairs();
        let is_of_query = |name: &str| self.query_types.read(&pairs, name);
        let is_column = |name: &str| columns.contains_key(name) && may_be_read::<T>(name);
        if is_column(TARGET) && QueryString(&self.query).value(TARGET).is_some() && !is_of_query(TARGET) {
            return Ok(Err(Error::bad_request(format!(
                "?{TARGET}= selects a member, and does not filter this list; omit it, or select the column {TARGET:?} \
                 under another name"
            ))));
        }
        let filters = || self.filters.keys().filter(|name| !is_of_query(name));
        if let Some(unknown) = filters().find(|name| !is_column(name)) {
            return Ok(Err(unknown_filter::<T>(unknown, &columns)));
        }
        let own_count = parameters.len();
        let mut conditions = Vec::new();
        let mut bind = |value: Value| {
            parameters.push(value);
            format!("?{}", parameters.len())
        };
        for (name, values) in self.filters.iter().filter(|(name, _)| columns.contains_key(*name)) {
            let texts: Vec<String> = values.iter().map(|value| bind(Value::Text(value.clone()))).collect();
            let mut condition = format!("{} IN ({})", columns[name], texts.join(", "));
            let column = identifier(name);
            let numbers = values.iter().filter_map(|value| number(value, columns[name] != column));
            let numbers: Vec<String> = numbers.map(&mut bind).collect();
            if !numbers.is_empty() {
                let numbers = numbers.join(", ");
                condition += &format!(" OR typeof({column}) IN ('integer', 'real') AND {column} IN ({numbers})");
            }
            conditions.push(format!("({condition})"));
        }
        let Some(key_columns) = keyset::key_columns(connection, select, key)? else {
            return Ok(Err(Error::internal(format!(
                "the key {key:?} of this list is not among its columns; pass the names of selected columns to \
                 List::page, separated by commas, and use List::descending for the reverse order"
            ))));
        };
        let is_descending = self.is_descending;
        if clauses::conflict_with_paging(select, &key_columns, is_descending) {
            return Ok(Err(Error::internal(format!(
                "this list is sorted by its key {key:?} and limited per page, so its SELECT cannot have a LIMIT or \
                 another ORDER BY; put the columns into the key, use List::descending, or limit a subquery"
            ))));
        }
        let keyset = Keyset { connection, select, conditions, parameters, key_columns, is_descending };
        let page = self.read_rows::<T>(&keyset, key)?;
        let first = page.as_ref().ok().and_then(|page| page.items.first());
        // A single column is the whole item, whatever fields that has.
        for name in filters().filter(|name| columns.len() > 1 && !first.is_some_and(|item| shows(item, name))) {
            if is_omitted::<T>(connection, select, &keyset.parameters[..own_count], name)? {
                return Ok(Err(unknown_filter::<T>(name, &columns)));
            }
        }
        Ok(page)
    }

    fn read_rows<T: DeserializeOwned>(&self, keyset: &Keyset<'_>, key: &str) -> rusqlite::Result<Result<Page<T>>> {
        let after = self.after.as_ref().map(|cursor| keyset.resolve(cursor)).transpose()?;
        if after.as_ref().is_some_and(|after| after.len() != keyset.key_columns.len()) {
            return Ok(Err(cursor::invalid()));
        }
        let mut items = Vec::new();
        // One row more tells whether there is another page.
        let keys = keyset.scan(after.as_deref(), self.limit + 1, &mut |row| {
            if items.len() < self.limit {
                items.push(from_row(row)?);
            }
            Ok(())
        })?;
        if keys.windows(2).any(|pair| pair[0] == pair[1]) {
            warn_once(format!("{}: {}", type_name::<Page<T>>(), not_unique(key)));
        }
        let Some([last, following]) = keys.get(self.limit - 1..) else { return Ok(Ok(Page { items, next: None })) };
        let cursor = keyset.cursor_between(last, following)?.ok_or_else(|| Error::internal(not_unique(key)));
        Ok(cursor.map(|cursor| Page { items, next: Some(self.next(&cursor)) }))
    }

    /// The address of the page after the cursor.
    fn next(&self, cursor: &Cursor) -> String {
        let cursor = cursor.parameter();
        let mut query = QueryString(&self.query).select(|name| !matches!(name, AFTER | AFTER_KEY));
        query.push(&cursor);
        format!("{}?{}", self.path, query.join("&"))
    }
}

/// The columns of a `SELECT`, each with the expression that a filter compares with a text.
fn columns(connection: &Connection, select: &str) -> rusqlite::Result<BTreeMap<String, String>> {
    let statement = connection.prepare_cached(select)?;
    let columns = statement.columns().map(|column| {
        let name = column.name().to_owned();
        // SQLite converts the text to the type of a table's column, but not to that of an expression.
        let compared = match column.decl_type() {
            Some(_) => identifier(&name),
            None => format!("CAST({} AS TEXT)", identifier(&name)),
        };
        (name, compared)
    });
    Ok(columns.collect())
}

/// The number that a filter's text also means, if SQLite does not convert it. A `bool` is stored as 0 or 1, and Python
/// writes `True`.
fn number(text: &str, is_computed: bool) -> Option<Value> {
    match text.to_ascii_lowercase().parse::<bool>() {
        Ok(flag) => Some(Value::Integer(flag.into())),
        Err(_) if is_computed => text.parse().map(Value::Integer).or_else(|_| text.parse().map(Value::Real)).ok(),
        Err(_) => None,
    }
}

fn unknown_filter<T: DeserializeOwned>(name: &str, columns: &BTreeMap<String, String>) -> Error {
    let is_known = |column: &&str| ![TARGET, name].contains(column) && may_be_read::<T>(column);
    let known: Vec<&str> = columns.keys().map(String::as_str).filter(is_known).collect();
    Error::bad_request(format!(
        "this list has no filter {name:?}; it has {}, and {AFTER} and {LIMIT_NAME} for pagination",
        known.join(", ")
    ))
}

fn not_unique(key: &str) -> String {
    format!(
        "the key {key:?} of this list is not unique and stable, so pages would lose rows; add a unique column to the \
         key of List::page, as in \"{key}, id\""
    )
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    async fn list(uri: &str) -> Result<List> {
        let mut parts = Request::builder().uri(uri).body(()).unwrap().into_parts().0;
        List::from_request_parts(&mut parts, &()).await
    }

    fn hosts() -> Connection {
        let db = Connection::open_in_memory().unwrap();
        db.execute_batch(
            "CREATE TABLE hosts (id INTEGER PRIMARY KEY, name TEXT NOT NULL UNIQUE, zone TEXT) STRICT;
             INSERT INTO hosts VALUES (2, 'a', 'east'), (9, 'b&c', 'west'), (10, 'ü d', 'east'), (11, 'z', NULL);",
        )
        .unwrap();
        db
    }

    type Host = (i64, String, i64);

    async fn page(db: &Connection, uri: &str, key: &str) -> Result<Page<Host>> {
        let select = "SELECT id, name, length(zone) AS letters FROM hosts WHERE zone <> ?1";
        list(uri).await?.read(db, select, vec![Value::Text("".into())], key).unwrap()
    }

    #[tokio::test]
    async fn pages_follow_each_other_while_rows_change() {
        let db = hosts();
        for (key, expected) in
            [("name", "/1.0/hosts?letters=4&limit=1&after="), ("id", "/1.0/hosts?letters=4&limit=1&after=")]
        {
            let (mut next, mut found) = (Some("/1.0/hosts?letters=4&limit=1".to_owned()), Vec::new());
            while let Some(uri) = next {
                let page = page(&db, &uri, key).await.unwrap();
                found.extend(page.items.iter().map(|host| host.0));
                // A new row before the present page moves no other row.
                db.execute("INSERT OR REPLACE INTO hosts VALUES (1, 'A', 'east')", ()).unwrap();
                next = page.next;
                assert!(next.as_ref().is_none_or(|next| next.starts_with(expected)), "{next:?}");
            }
            assert_eq!(found.iter().filter(|id| **id != 1).copied().collect::<Vec<_>>(), [2, 9, 10]);
        }
    }

    #[tokio::test]
    async fn filters_compare_numbers_and_texts() {
        let db = hosts();
        let ids = async |uri: &str| -> Vec<i64> {
            page(&db, uri, "id").await.unwrap().items.iter().map(|host| host.0).collect()
        };
        assert_eq!(ids("/?name=b%26c").await, [9]);
        assert_eq!(ids("/?id=9&id=2&target=n1").await, [2, 9]);
        assert_eq!(ids("/?letters=4&after=9").await, [10]);
        assert_eq!(ids("/?letters=4.0&after=9").await, [10]);
        assert_eq!(ids("/?letters=5").await, [0; 0]);
        db.execute("INSERT INTO hosts VALUES (1, '1', 'n'), (3, 'true', 'west')", ()).unwrap();
        assert_eq!(ids("/?letters=true").await, [1]);
        assert_eq!(ids("/?letters=True").await, [1]);
        assert_eq!(ids("/?letters=false&id=1").await, [0; 0]);
        assert_eq!(ids("/?name=true").await, [3]);
    }

    #[tokio::test]
    async fn the_fields_of_the_handlers_query_are_no_unknown_filters() {
        #[derive(Deserialize)]
        #[allow(dead_code)]
        struct Own {
            since: Option<i64>,
            name: Option<String>,
            #[serde(default)]
            tags: Vec<String>,
            #[serde(flatten)]
            search: Search,
        }
        #[derive(Deserialize)]
        #[allow(dead_code)]
        struct Search {
            text: Option<String>,
        }
        let ids = async |uri: &str| {
            let mut parts = Request::builder().uri(uri).body(()).unwrap().into_parts().0;
            let list = List::from_request_parts(&mut parts, &()).await.unwrap();
            crate::Query::<Own>::from_request_parts(&mut parts, &()).await.unwrap();
            crate::Query::<BTreeMap<String, String>>::from_request_parts(&mut parts, &()).await.unwrap();
            let page = list.read::<(i64, String)>(&hosts(), "SELECT id, name FROM hosts", Vec::new(), "id").unwrap();
            page.map(|page| page.items.iter().map(|host| host.0).collect::<Vec<_>>()).map_err(|e| e.to_string())
        };
        assert_eq!(ids("/?since=1&tags=a&tags=b&text=x&limit=2").await.unwrap(), [2, 9]);
        assert_eq!(ids("/?since=1&name=z").await.unwrap(), [11]);
        assert!(ids("/?since=1&snce=2").await.unwrap_err().contains("no filter \"snce\""));
    }

    #[tokio::test]
    async fn a_wrong_query_is_rejected_with_the_known_filters() {
        let db = hosts();
        let rejected = async |uri: &str| {
            let error = page(&db, uri, "id").await.unwrap_err();
            assert_eq!(error.status(), 400);
            error.to_string()
        };
        let unknown = rejected("/?zone=east").await;
        assert!(unknown.contains("no filter \"zone\"; it has id, letters, name, and after and limit"), "{unknown}");
        for limit in ["0", "1001", "many", "-1", ""] {
            let said = rejected(&format!("/?limit={limit}")).await;
            assert!(said.contains("1 to 1000"), "{said}");
        }
        let many = vec!["id=1"; VALUES_MAX + 1].join("&");
        assert!(rejected(&format!("/?{many}")).await.contains("at most 100"));
    }
}
