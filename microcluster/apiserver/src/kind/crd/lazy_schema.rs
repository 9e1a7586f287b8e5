//! Parses a kind's schema on first use. A cluster can have thousands of kinds, and most requests need no schema because
//! stored JSON is sent unchanged.

use std::io::{Read as _, Write as _};
use std::ops::Deref;
use std::sync::OnceLock;

use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use serde_json::Value;

use super::type_schema::type_schema;
use crate::Schema;
use crate::wire::types::Type;

#[derive(Debug)]
pub(crate) struct LazySchema {
    source: SchemaSource,
    schema: OnceLock<Schema>,
}

#[derive(Debug)]
enum SchemaSource {
    /// The schema as the definition has it, in compressed JSON: ready for use it takes a hundred times as much memory.
    Definition(Box<[u8]>),
    Type(&'static Type),
}

impl LazySchema {
    /// A schema that was checked before, when its definition was stored.
    pub fn new(source: &Value) -> LazySchema {
        let mut encoder = DeflateEncoder::new(Vec::new(), Compression::fast());
        // Writes to memory do not fail.
        let compressed = serde_json::to_writer(&mut encoder, source).map_err(Into::into).and_then(|()| {
            encoder.flush()?;
            encoder.finish()
        });
        LazySchema { source: SchemaSource::Definition(compressed.unwrap_or_default().into()), schema: OnceLock::new() }
    }

    /// The schema of one of Kubernetes' kinds.
    pub fn of_type(kind: &'static Type) -> LazySchema {
        LazySchema { source: SchemaSource::Type(kind), schema: OnceLock::new() }
    }

    /// The same with the schema that was read from the source.
    pub fn with(self, schema: Schema) -> LazySchema {
        LazySchema { schema: schema.into(), ..self }
    }

    /// Whether the next use takes no time.
    pub fn is_ready(&self) -> bool {
        self.schema.get().is_some()
    }

    /// The schema as the definition has it.
    pub fn source(&self) -> Value {
        let compressed = match &self.source {
            SchemaSource::Definition(compressed) => compressed,
            SchemaSource::Type(kind) => return type_schema(kind),
        };
        let mut text = Vec::new();
        // It was compressed above.
        DeflateDecoder::new(&**compressed).read_to_end(&mut text).unwrap_or_default();
        serde_json::from_slice(&text).unwrap_or_default()
    }
}

impl Deref for LazySchema {
    type Target = Schema;

    fn deref(&self) -> &Schema {
        self.schema.get_or_init(|| {
            let parse =
                if matches!(self.source, SchemaSource::Type(_)) { Schema::of_kubernetes } else { Schema::parse_stored };
            parse(&self.source()).unwrap_or_else(|errors| {
                tracing::error!(?errors, "the schema of a stored CRD is invalid");
                Schema::unusable(errors)
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_schema_is_read_when_it_is_used() {
        let source = json!({"type": "object", "properties": {"a": {"type": "string"}}});
        let schema = LazySchema::new(&source);
        assert!(!schema.is_ready());
        assert_eq!(schema.prune(&mut json!({"a": "x", "b": 1})), ["b"]);
        assert!(schema.is_ready());
        assert_eq!(schema.source(), source);
    }

    /// An earlier release may have stored it.
    #[test]
    fn a_wrong_schema_takes_no_objects() {
        let schema = LazySchema::new(&json!({"type": "none"}));
        let mut object = json!({"a": 1});
        assert_eq!((schema.prune(&mut object).len(), schema.validate(&object, None).len()), (0, 1));
    }
}
