//! Random schemas in the forms that people write: odd names, comments, line breaks, and constraints that depend on the
//! time. Each statement uses one of three names, so that later statements affect the objects of earlier ones.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

const NAMES: [&str; 9] =
    ["t", "\"a using b\"", "[semi;colon]", "`it's`", "\"q\"\"q\"", "\"two\nlines\"", "core_post", "é", "t_data"];
const GAPS: [&str; 8] = [" ", " ", " ", "\n", "\t", "\r\n", "/* ; using x */", " -- it's;\n"];
const ENDINGS: [&str; 7] = ["", "", ";", " -- note", " -- note\n;", " /* note */", " /* open"];
const KEYS: [&str; 6] = [
    "id INTEGER PRIMARY KEY",
    "id INTEGER PRIMARY KEY AUTOINCREMENT",
    "id INTEGER PRIMARY KEY DESC",
    "id TEXT PRIMARY KEY",
    "id ANY",
    "rowid TEXT, id INT",
];
const TYPES: [&str; 7] = ["", "ANY", "TEXT", "INT", "REAL", "BLOB", "NUMERIC"];
const CONSTRAINTS: [&str; 11] = [
    "",
    "",
    "UNIQUE",
    "NOT NULL ON CONFLICT REPLACE DEFAULT 'it''s'",
    "COLLATE nocase",
    "DEFAULT (random())",
    "CHECK (a <= date('now'))",
    "CHECK (a <> 'x' OR unixepoch() > 0)",
    // The statements of the history run in 2001, so rows that passed this check no longer do.
    "CHECK (date('now') < '2002')",
    "CHECK (random() % 4 <> 0)",
    "REFERENCES p(id)",
];
const GENERATED: [&str; 5] = ["", "", ", g AS (length(a))", ", g ANY AS (sqrt(length(a))) STORED", ", g AS (date(a))"];
const OPTIONS: [&str; 5] = ["", "", "", "WITHOUT ROWID", "STRICT"];
const FULL_TEXT: [&str; 5] =
    ["", ", content=''", ", tokenize='trigram'", ", columnsize=0, prefix=2", ", content='a', content_rowid='id'"];
const VALUES: [&str; 16] = [
    "NULL",
    "0",
    "-9223372036854775808",
    "9223372036854775807",
    "0.1",
    "-0.0",
    "9e999",
    "1e-320",
    "''",
    "'1e3'",
    "'2000-01-01'",
    "'it''s; -- \\r' || char(13, 10)",
    "CAST(x'610062' AS TEXT)",
    "CAST(x'ff' AS TEXT)",
    "x''",
    "randomblob(5)",
];

/// The names for one history.
pub fn names(rng: &mut StdRng) -> Vec<&'static str> {
    NAMES.sample(rng, 3).copied().collect()
}

/// A statement that creates, changes or fills one of the named objects. Many fail.
pub fn statement(rng: &mut StdRng, names: &[&'static str]) -> String {
    let (kind, number) = (rng.random_range(0..24), rng.random_range(1..9));
    let mut pick = |choices: &[&'static str]| *choices.choose(rng).unwrap();
    let (name, other, gap, value) = (pick(names), pick(names), pick(&GAPS), pick(&VALUES));
    let sql = match kind {
        0..4 => format!(
            "CREATE TABLE{gap}{name}({},{gap}a {} {}{}){gap}{}",
            pick(&KEYS),
            pick(&TYPES),
            pick(&CONSTRAINTS),
            pick(&GENERATED),
            pick(&OPTIONS)
        ),
        4 => format!(
            "CREATE VIRTUAL TABLE {name}{gap}USING{}{}(a{})",
            pick(&GAPS),
            pick(&["fts5", "FTS5", "\"fts5\""]),
            pick(&FULL_TEXT)
        ),
        5 => format!("CREATE VIEW {name} AS{gap}SELECT a, {} FROM {other}", pick(&["1", "\"text\"", "';'"])),
        6 => format!(
            "CREATE {}INDEX i{number} ON {name}({}){gap}{}",
            pick(&["", "UNIQUE "]),
            pick(&["a", "a DESC", "lower(a)", "a COLLATE rtrim"]),
            pick(&["", "WHERE a > 0", "WHERE true"])
        ),
        7 => format!(
            "CREATE TRIGGER {} {} INSERT ON {name} BEGIN{gap}SELECT CASE 1 WHEN 2 THEN \"end;\" END;{gap}END",
            pick(&["r1", "r2", name]),
            pick(&["AFTER", "INSTEAD OF"])
        ),
        8 => format!("ALTER TABLE {name} ADD COLUMN {} {} DEFAULT 0", pick(&["b", "\"true\"", "oid"]), pick(&TYPES)),
        9 => format!("ALTER TABLE {name} RENAME TO {other}"),
        10 => format!("DROP {} {name}", pick(&["TABLE", "VIEW"])),
        11 => format!("CREATE TABLE {name} AS SELECT * FROM {other}"),
        12 => format!("DELETE FROM {name} WHERE _rowid_ % 3 = {number} % 3"),
        13 => format!("INSERT INTO sqlite_sequence VALUES ('{}', {number})", pick(&["t", "gone"])),
        14 => format!("INSERT INTO {name}({name}, rowid, a) VALUES ('delete', {number}, 'never inserted')"),
        15 => format!("INSERT INTO {name}(_rowid_, a) VALUES ({}, {value})", pick(&["-3", "0", "1000"])),
        16..20 => format!("INSERT INTO {name}(id, a) VALUES ({number}, {value})"),
        _ => format!("INSERT INTO {name}(a) VALUES ({value}), ({})", pick(&VALUES)),
    };
    sql + pick(&ENDINGS)
}
