//! Finds the entries of the tables. Each is parsed and compiled on first use, so unused kinds cost nothing.

use std::collections::HashMap;
use std::sync::{LazyLock, OnceLock};

use serde_json::Value;

use super::Entry;
use crate::wire::request::parse_yaml;
use crate::wire::types::Type;

pub(super) const TABLES: [&str; 9] = [
    include_str!("tables/cluster.yaml"),
    include_str!("tables/common.yaml"),
    include_str!("tables/containers.yaml"),
    include_str!("tables/events.yaml"),
    include_str!("tables/jobs.yaml"),
    include_str!("tables/network.yaml"),
    include_str!("tables/pods.yaml"),
    include_str!("tables/volumes.yaml"),
    include_str!("tables/workloads.yaml"),
];

static BLOCKS: LazyLock<HashMap<EntryName<'static>, Block>> =
    LazyLock::new(|| TABLES.into_iter().flat_map(blocks).collect());

/// The name of a top-level entry. A named check has no `api_version`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct EntryName<'a> {
    pub api_version: &'a str,
    pub name: &'a str,
    pub is_update: bool,
}

/// A top-level entry. YAML aliases do not reach beyond it.
pub(super) struct Block {
    pub text: &'static str,
    source: OnceLock<Value>,
    /// Set by the compiler.
    pub entry: OnceLock<Entry>,
}

impl Block {
    /// `Null` if the text is not YAML, which a test rules out.
    pub fn source(&self) -> &Value {
        self.source.get_or_init(|| match parse_yaml(self.text.as_bytes()).map(|document| document.value) {
            Ok(Value::Object(entry)) => entry.into_values().next().unwrap_or_default(),
            _ => Value::Null,
        })
    }
}

/// The block with the checks of a type, or with those of its updates.
pub(super) fn of_type(of: &'static Type, is_update: bool) -> Option<&'static Block> {
    BLOCKS.get(&EntryName { api_version: of.api_version, name: of.name, is_update })
}

/// The source of a named check.
pub(super) fn named(name: &str) -> Option<&Value> {
    let blocks: &HashMap<EntryName<'_>, Block> = &BLOCKS;
    blocks.get(&EntryName { api_version: "", name, is_update: false }).map(Block::source)
}

/// Splits a table at the lines that are not indented.
pub(super) fn blocks(table: &'static str) -> impl Iterator<Item = (EntryName<'static>, Block)> {
    let lines = table.match_indices('\n').map(|(end, _)| end + 1);
    let starts: Vec<usize> = lines.filter(|start| table[*start..].starts_with(char::is_alphabetic)).collect();
    let ends: Vec<usize> = starts.iter().copied().skip(1).chain([table.len()]).collect();
    starts.into_iter().zip(ends).map(move |(start, end)| {
        let text = &table[start..end];
        let heading = text.split(':').next().unwrap_or_default();
        let (heading, is_update) = heading.strip_suffix(" update").map_or((heading, false), |kind| (kind, true));
        let (api_version, name) = heading.rsplit_once('.').unwrap_or(("", heading));
        (EntryName { api_version, name, is_update }, Block { text, source: OnceLock::new(), entry: OnceLock::new() })
    })
}
