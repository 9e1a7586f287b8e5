//! UUIDs, stored as 16 bytes or as text.

use sqlx_core::error::BoxDynError;
use sqlx_core::types::Uuid;
use sqlx_core::types::uuid::fmt::{Hyphenated, Simple};

use crate::sqlite::type_info::DataType;

sql_type!(for Uuid: Blob | Text);
encode!(for Uuid: |id| id.as_bytes().to_vec());
decode!(for Uuid: |value| Ok(Uuid::from_slice(value.borrowed_bytes()?)?));

sql_type!(for Hyphenated: Text);
encode!(for Hyphenated: |id| id.to_string());
decode!(for Hyphenated: |value| Ok(Uuid::parse_str(value.borrowed_text()?)?.hyphenated()));

sql_type!(for Simple: Text);
encode!(for Simple: |id| id.to_string());
decode!(for Simple: |value| Ok(Uuid::parse_str(value.borrowed_text()?)?.simple()));
