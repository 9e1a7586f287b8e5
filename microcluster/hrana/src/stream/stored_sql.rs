//! The SQL texts that a client has stored on its stream.

use std::collections::HashMap;

use microcluster::MemoryReservation;

use crate::error::{Code, Error};
use crate::request::Sql;

/// `@libsql/client` stores up to 30 texts of 5,000 characters.
const TEXTS_MAX: usize = 256;
const BYTES_MAX: usize = 512 << 10;

#[derive(Default)]
pub(super) struct StoredSql {
    texts: HashMap<i32, (String, MemoryReservation)>,
    bytes: usize,
}

impl StoredSql {
    pub fn is_empty(&self) -> bool {
        self.texts.is_empty()
    }

    pub fn insert(&mut self, id: i32, text: String) -> Result<(), Error> {
        if self.texts.contains_key(&id) {
            return Err(Error::new(Code::SqlIdInUse, format!("sql_id {id} is in use; free it with close_sql")));
        }
        if self.texts.len() >= TEXTS_MAX || self.bytes + text.len() > BYTES_MAX {
            let message = format!(
                "a stream can store {TEXTS_MAX} SQL texts with {BYTES_MAX} bytes in total; free some with close_sql, \
                 or send the text with its statement"
            );
            return Err(Error::new(Code::SqlStoreFull, message));
        }
        let mut memory = MemoryReservation::new();
        memory.grow(text.len()).map_err(|error| Error::over_budget(Code::SqlStoreFull, &error))?;
        self.bytes += text.len();
        self.texts.insert(id, (text, memory));
        Ok(())
    }

    pub fn remove(&mut self, id: i32) {
        self.bytes -= self.texts.remove(&id).map_or(0, |(text, _)| text.len());
    }

    pub fn text<'a>(&'a self, sql: &'a Sql) -> Result<&'a str, Error> {
        match sql {
            Sql::Text(text) => Ok(text),
            Sql::Stored(id) => self.texts.get(id).map(|(text, _)| text.as_str()).ok_or_else(|| {
                Error::new(Code::SqlNotFound, format!("this stream has no sql_id {id}; send store_sql first"))
            }),
        }
    }
}
