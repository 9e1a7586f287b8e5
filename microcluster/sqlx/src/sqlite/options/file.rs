//! The options of sqlx's own driver. Those that change results take effect or fail; the others are ignored.

use std::borrow::Cow;
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use sqlx_core::Error;
use sqlx_core::percent_encoding::percent_decode_str;
use sqlx_core::url::form_urlencoded;

use super::{DatabaseSource, SqliteConnectOptions};

/// Pragmas about the file, which the cluster would reject with any but its own value.
const FILE_PRAGMAS: [&str; 2] = ["journal_mode", "locking_mode"];

macro_rules! ignored_options {
    ($($name:ident($($argument:ty),*);)*) => {$(
        /// Has no effect, because the daemon manages its files, locks and threads.
        #[must_use]
        pub fn $name(self, $(_: $argument),*) -> Self {
            self
        }
    )*};
}

macro_rules! ignored_modes {
    ($($name:ident { $default:ident, $($other:ident),* })*) => {$(
        /// The value of an option that has no effect on the replicated database.
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
        #[allow(missing_docs)]
        pub enum $name {
            #[default]
            $default,
            $($other),*
        }

        impl FromStr for $name {
            type Err = Error;

            fn from_str(text: &str) -> Result<Self, Error> {
                let all = [Self::$default, $(Self::$other),*];
                let found = all.into_iter().find(|mode| format!("{mode:?}").eq_ignore_ascii_case(text));
                found.ok_or_else(|| Error::Configuration(format!("{text:?} is not one of {all:?}").into()))
            }
        }
    )*};
}

ignored_modes! {
    SqliteAutoVacuum { None, Full, Incremental }
    SqliteJournalMode { Wal, Delete, Truncate, Persist, Memory, Off }
    SqliteLockingMode { Normal, Exclusive }
    SqliteSynchronous { Full, Off, Normal, Extra }
}

impl SqliteConnectOptions {
    /// Creates options without a database. Add one with [`cluster`](Self::cluster).
    pub fn new() -> Self {
        SqliteConnectOptions::of(DatabaseSource::File)
    }

    /// Stores a name for [`get_filename`](Self::get_filename). The driver never opens the file.
    #[must_use]
    pub fn filename(mut self, filename: impl AsRef<Path>) -> Self {
        self.filename = filename.as_ref().to_owned();
        if filename.as_ref() == Path::new(":memory:") { self.in_memory(true) } else { self }
    }

    /// The file that the options name, for [`Builder::import`](microcluster::Builder::import).
    pub fn get_filename(&self) -> &Path {
        &self.filename
    }

    /// Uses a temporary cluster, unless the options already have one. It needs the feature `test-util`, and lasts as
    /// long as these options, their clones and their connections.
    #[must_use]
    pub fn in_memory(mut self, is_in_memory: bool) -> Self {
        match (&self.source, is_in_memory) {
            (DatabaseSource::File, true) => self.source = DatabaseSource::Temporary(Default::default()),
            (DatabaseSource::Temporary(_), false) => self.source = DatabaseSource::File,
            _ => {}
        }
        self
    }

    /// Sets whether the connection enforces foreign keys. Default: `true`.
    #[must_use]
    pub fn foreign_keys(self, is_on: bool) -> Self {
        self.pragma("foreign_keys", is_on.to_string())
    }

    /// Makes writes fail with `SQLITE_READONLY`.
    #[must_use]
    pub fn read_only(self, is_read_only: bool) -> Self {
        self.pragma("query_only", is_read_only.to_string())
    }

    /// Implies [`read_only`](Self::read_only). The connection still sees the writes of others.
    #[must_use]
    pub fn immutable(self, is_immutable: bool) -> Self {
        if is_immutable { self.read_only(true) } else { self }
    }

    /// Sets a pragma on each new connection. Connecting fails if the cluster does not support it.
    #[must_use]
    pub fn pragma(mut self, name: impl Into<Cow<'static, str>>, value: impl Into<Cow<'static, str>>) -> Self {
        let name = name.into().to_ascii_lowercase();
        self.pragmas.retain(|(earlier, _)| *earlier != name);
        if !FILE_PRAGMAS.contains(&name.as_str()) {
            self.pragmas.push((name, value.into()));
        }
        self
    }

    ignored_options! {
        analysis_limit(impl Into<Option<u32>>);
        auto_vacuum(SqliteAutoVacuum);
        busy_timeout(Duration);
        command_buffer_size(usize);
        create_if_missing(bool);
        journal_mode(SqliteJournalMode);
        locking_mode(SqliteLockingMode);
        optimize_on_close(bool, impl Into<Option<u32>>);
        page_size(u32);
        row_buffer_size(usize);
        serialized(bool);
        shared_cache(bool);
        statement_cache_capacity(usize);
        synchronous(SqliteSynchronous);
        thread_name(impl Fn(u64) -> String + Send + Sync + 'static);
        thread_stack_size(usize);
    }
}

impl Default for SqliteConnectOptions {
    fn default() -> Self {
        SqliteConnectOptions::new()
    }
}

/// Parses a URL such as `sqlite://app.db?mode=rwc` or `sqlite::memory:`.
impl FromStr for SqliteConnectOptions {
    type Err = Error;

    fn from_str(url: &str) -> Result<Self, Error> {
        let rest = url.strip_prefix("sqlite://").or_else(|| url.strip_prefix("sqlite:")).unwrap_or(url);
        let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
        let options = Self::new().filename(&*percent_decode_str(path).decode_utf8().map_err(Error::config)?);
        form_urlencoded::parse(query.as_bytes()).try_fold(options, |options, (name, value)| match (&*name, &*value) {
            ("mode", "memory") => Ok(options.in_memory(true)),
            ("mode", "ro") | ("immutable", "true" | "1") => Ok(options.read_only(true)),
            ("mode", "rw" | "rwc") | ("cache", "shared" | "private") | ("immutable", "false" | "0") => Ok(options),
            _ => Err(Error::Configuration(format!("the URL has an unsupported option: remove {name}={value}").into())),
        })
    }
}
