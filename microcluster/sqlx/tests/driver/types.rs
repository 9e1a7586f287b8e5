//! The stored form of each type. The expected values are those of sqlx 0.9.1's own SQLite driver.

use std::borrow::Cow;
use std::fmt::Debug;
use std::net::Ipv4Addr;
use std::sync::Arc;

use serde_json::json;
use sqlx::types::chrono::{DateTime, FixedOffset, NaiveDate, NaiveDateTime, NaiveTime, Utc};
use sqlx::types::{Json, Text, Uuid};
use sqlx::{AssertSqlSafe, Decode, Encode, Row, Sqlite, SqlitePool, Type};
use time::macros::{date, datetime, time};

use crate::start;

#[derive(Debug, Clone, PartialEq, Type)]
#[sqlx(transparent)]
struct HostId(i64);

#[derive(Debug, Clone, Copy, PartialEq, Type)]
#[repr(i32)]
enum Priority {
    Low = 1,
    High = 7,
}

/// Checks that `value` is stored as the SQL `literal`, and read from it.
async fn stored<T>(pool: &SqlitePool, value: T, literal: &str)
where
    T: for<'r> Decode<'r, Sqlite> + for<'q> Encode<'q, Sqlite> + Type<Sqlite> + PartialEq + Debug + Clone,
{
    let quoted = sqlx::query("SELECT quote(?), quote(?)").bind(&value).bind(value.clone());
    let row = quoted.fetch_one(pool).await.unwrap();
    assert_eq!([row.get::<&str, _>(0), row.get(1)], [literal; 2]);
    assert_eq!(read::<T>(pool, literal).await.unwrap(), value);
}

async fn read<T: for<'r> Decode<'r, Sqlite> + Type<Sqlite>>(pool: &SqlitePool, literal: &str) -> sqlx::Result<T> {
    sqlx::query(AssertSqlSafe(format!("SELECT {literal}"))).fetch_one(pool).await.unwrap().try_get(0)
}

/// Reads a value as the `query!` macros do.
async fn unchecked<T: for<'r> Decode<'r, Sqlite>>(pool: &SqlitePool, literal: &str) -> T {
    sqlx::query(AssertSqlSafe(format!("SELECT {literal}"))).fetch_one(pool).await.unwrap().get_unchecked(0)
}

#[tokio::test]
async fn basic_types_are_stored_as_by_sqlx() {
    let (_cluster, ref pool) = start(1).await;
    stored(pool, true, "1").await;
    stored(pool, i8::MIN, "-128").await;
    stored(pool, u32::MAX, "4294967295").await;
    stored(pool, i64::MAX, "9223372036854775807").await;
    stored(pool, 1.5_f32, "1.5").await;
    stored(pool, 2.0_f64, "2.0").await;
    stored(pool, "né".to_owned(), "'né'").await;
    stored(pool, Box::<str>::from(""), "''").await;
    stored(pool, Arc::<str>::from("a"), "'a'").await;
    stored(pool, Cow::<[u8]>::Borrowed(&[]), "X''").await;
    stored(pool, vec![0_u8, 255], "X'00FF'").await;
    stored(pool, [1_u8, 2], "X'0102'").await;
    stored(pool, None::<i64>, "NULL").await;
    stored(pool, Some(3_u16), "3").await;
    stored(pool, Text(Ipv4Addr::LOCALHOST), "'127.0.0.1'").await;
    stored(pool, Json(vec![1, 2]), "'[1,2]'").await;
    stored(pool, json!({"a": null}), r#"'{"a":null}'"#).await;
    stored(pool, HostId(4), "4").await;
    stored(pool, Priority::Low, "1").await;
    stored(pool, Priority::High, "7").await;
    let id = Uuid::from_u128(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef);
    stored(pool, id, "X'0123456789ABCDEF0123456789ABCDEF'").await;
    stored(pool, id.hyphenated(), "'01234567-89ab-cdef-0123-456789abcdef'").await;
    stored(pool, id.simple(), "'0123456789abcdef0123456789abcdef'").await;

    read::<i8>(pool, "128").await.unwrap_err();
    read::<u64>(pool, "-1").await.unwrap_err();
    read::<i64>(pool, "'1'").await.unwrap_err();
    read::<f64>(pool, "1").await.unwrap_err();
    read::<String>(pool, "x'61'").await.unwrap_err();
    read::<Priority>(pool, "2").await.unwrap_err();
    read::<Uuid>(pool, "x'00'").await.unwrap_err();
    assert_eq!(read::<Vec<u8>>(pool, "'a'").await.unwrap(), b"a");

    // Without the check, values convert like SQLite's CAST.
    for literal in ["2", "-2.75", "' 12abc'", "'-1.5e2x'", "'1e'", "'.5'", "'x'", "x'3432'", "'99999999999999999999'"] {
        let cast = |to: &str| format!("CAST({literal} AS {to})");
        assert_eq!(unchecked::<i64>(pool, literal).await, read::<i64>(pool, &cast("INTEGER")).await.unwrap());
        assert_eq!(unchecked::<f64>(pool, literal).await, read::<f64>(pool, &cast("REAL")).await.unwrap());
        assert_eq!(unchecked::<String>(pool, literal).await, read::<String>(pool, &cast("TEXT")).await.unwrap());
    }
    assert_eq!(unchecked::<Json<u8>>(pool, "1").await, Json(1));
}

#[tokio::test]
async fn dates_and_times_are_stored_as_by_sqlx() {
    let (_cluster, ref pool) = start(1).await;
    let local: DateTime<FixedOffset> = "2024-02-29T03:04:05.120-01:30".parse().unwrap();
    stored(pool, local, "'2024-02-29T03:04:05.120-01:30'").await;
    stored(pool, local.to_utc(), "'2024-02-29T04:34:05.120+00:00'").await;
    stored(pool, local.naive_local(), "'2024-02-29 03:04:05.120'").await;
    stored(pool, NaiveDateTime::default(), "'1970-01-01 00:00:00'").await;
    stored(pool, local.date_naive(), "'2024-02-29'").await;
    stored(pool, local.time(), "'03:04:05.120'").await;
    stored(pool, datetime!(2024-02-29 03:04:05.12 -01:30), "'2024-02-29T03:04:05.12-01:30'").await;
    stored(pool, datetime!(2024-02-29 03:04:05 UTC), "'2024-02-29T03:04:05Z'").await;
    stored(pool, datetime!(2024-02-29 03:04:05), "'2024-02-29 03:04:05.0'").await;
    stored(pool, date!(2024 - 02 - 29), "'2024-02-29'").await;
    stored(pool, time!(03:04:05.000_000_006), "'03:04:05.000000006'").await;

    for literal in [
        "'2024-02-29 12:00'",
        "'2024-02-29T12:00Z'",
        "'2024-02-29 12:00:00'",
        "'2024-02-29T12:00:00.000'",
        "'2024-02-29 13:30+01:30'",
        "'2024-02-29 10:00:00.0-02:00'",
        "1709208000",
    ] {
        assert_eq!(read::<DateTime<Utc>>(pool, literal).await.unwrap().timestamp(), 1_709_208_000, "{literal}");
        let found = read::<time::OffsetDateTime>(pool, literal).await;
        assert_eq!(found.unwrap(), datetime!(2024-02-29 12:00 UTC), "{literal}");
    }
    let julian = read::<DateTime<Utc>>(pool, "julianday('1969-12-31 12:00')").await;
    assert_eq!(julian.unwrap().timestamp(), -43_200);
    assert_eq!(read::<NaiveTime>(pool, "'12:30'").await.unwrap().to_string(), "12:30:00");
    assert_eq!(read::<time::Time>(pool, "'12:30'").await.unwrap(), time!(12:30));

    for literal in ["''", "'2024-02-29'", "'2023-02-29 12:00'", "'2024-02-29 24:00'", "'2024-02-29 12:00+é'", "9e999"]
    {
        read::<DateTime<Utc>>(pool, literal).await.unwrap_err();
        read::<time::OffsetDateTime>(pool, literal).await.unwrap_err();
    }
    read::<NaiveDate>(pool, "'tomorrow'").await.unwrap_err();
    read::<time::PrimitiveDateTime>(pool, "'2024-02-29 12:00+01:00'").await.unwrap_err();
}
