//! A grammar of SQL that is mostly valid and often odd. It has few names, also such as need quotes or are reserved, so
//! that statements meet the objects of earlier ones, also as another kind of object.

use rand::RngExt;
use rand::rngs::StdRng;

const NAMES: [&str; 16] = [
    "a",
    "b",
    "t",
    "v",
    "f",
    "g",
    "idx",
    "\"if\"",
    "if",
    "\"select\"",
    "[x y]",
    "\"ü\"",
    "\"a\"\"b\"",
    "sqlite_x",
    "microcluster_x",
    "a_data",
];
const COLUMNS: [&str; 8] = ["x", "x", "y", "z", "rowid", "id", "\"group\"", "rank"];
const CONSTANTS: [&str; 12] = [
    "1",
    "2",
    "NULL",
    "'t'",
    "'hello world'",
    "x'00ff'",
    "-9223372036854775808",
    "9e999",
    "0.1",
    "''",
    "'2026-12-24'",
    "zeroblob(3)",
];
const OPERATORS: [&str; 14] =
    ["+", "-", "*", "/", "%", "||", "=", "<", "IS", "AND", "OR", "LIKE", "->>", "COLLATE NOCASE ="];
const FUNCTIONS: [&str; 34] = [
    "abs",
    "length",
    "hex",
    "quote",
    "upper",
    "typeof",
    "date",
    "strftime",
    "json",
    "json_extract",
    "json_set",
    "printf",
    "substr",
    "replace",
    "instr",
    "max",
    "min",
    "count",
    "sum",
    "group_concat",
    "round",
    "unicode",
    "char",
    "coalesce",
    "highlight",
    "bm25",
    "snippet",
    "json_group_array",
    "lag",
    "iif",
    "soundex",
    "sqrt",
    "unhex",
    "trim",
];

fn one<'a>(rng: &mut StdRng, of: &[&'a str]) -> &'a str {
    of[rng.random_range(0..of.len())]
}

/// One to five statements.
pub fn request(rng: &mut StdRng) -> Vec<String> {
    let count = [1, 1, 2, 3, 4, 5][rng.random_range(0..6)];
    (0..count).map(|_| statement(rng)).collect()
}

/// Whether a member cannot run a script as SQLite alone does, or does by design more than that.
pub fn is_own(text: &str) -> bool {
    ["PRAGMA", "BEGIN", "COMMIT", "ROLLBACK", "SAVEPOINT", "RELEASE", "last_insert_rowid", "VACUUM", "EXPLAIN"]
        .iter()
        .any(|word| text.contains(word))
}

fn statement(rng: &mut StdRng) -> String {
    match rng.random_range(0..40) {
        0..4 => table(rng),
        4..7 => full_text_table(rng),
        7..11 => insert(rng),
        11 => format!("INSERT INTO {} DEFAULT VALUES", name(rng)),
        12 => format!("INSERT INTO {} {}", name(rng), select(rng, 0)),
        13..15 => update(rng),
        15 => {
            let (name, condition, returning) = (name(rng), expression(rng, 0), one(rng, &["", " RETURNING *"]));
            format!("DELETE FROM {name} WHERE {condition}{returning}")
        }
        16 => format!("DELETE FROM {}", name(rng)),
        17 => format!("DROP TABLE {}{}", one(rng, &["", "IF EXISTS "]), name(rng)),
        18 => format!("DROP {} IF EXISTS {}", one(rng, &["INDEX", "VIEW", "TRIGGER"]), name(rng)),
        19..21 => index(rng),
        21 => format!("CREATE VIEW {}{} AS {}", maybe_exists(rng), name(rng), select(rng, 0)),
        22..24 => trigger(rng),
        24..26 => alteration(rng),
        26 => format!("CREATE TABLE {} AS {}", name(rng), select(rng, 0)),
        27 => format!("WITH c AS ({}) INSERT INTO {} SELECT 1, 2 FROM c", select(rng, 0), name(rng)),
        28 => {
            let command = one(rng, &["rebuild", "optimize", "delete-all", "integrity-check", "merge", "nonsense"]);
            let name = name(rng);
            format!("INSERT INTO {name}({name}) VALUES ('{command}')")
        }
        29 => one(rng, &["REINDEX", "ANALYZE", "VACUUM"]).to_owned(),
        30 => one(rng, &["BEGIN", "COMMIT", "ROLLBACK", "SAVEPOINT s", "RELEASE s", "ROLLBACK TO s"]).to_owned(),
        31 => pragma(rng),
        32 => "SELECT last_insert_rowid(), changes()".to_owned(),
        33 => one(rng, &["", " ", "-- c", "/* x", "SELEC 1", "'", "VALUES (1), (2)", "EXPLAIN SELECT 1"]).to_owned(),
        _ => select(rng, 0),
    }
}

fn name(rng: &mut StdRng) -> &'static str {
    one(rng, &NAMES)
}

fn column(rng: &mut StdRng) -> &'static str {
    one(rng, &COLUMNS)
}

fn maybe_exists(rng: &mut StdRng) -> &'static str {
    one(rng, &["", "IF NOT EXISTS "])
}

fn table(rng: &mut StdRng) -> String {
    let first = match rng.random_range(0..9) {
        0 => "INTEGER PRIMARY KEY".to_owned(),
        1 => "INTEGER PRIMARY KEY AUTOINCREMENT".to_owned(),
        2 => "TEXT PRIMARY KEY".to_owned(),
        3 => format!("REAL DEFAULT ({})", expression(rng, 2)),
        4 => "UNIQUE".to_owned(),
        5 => format!("TEXT CHECK ({})", expression(rng, 2)),
        6 => format!("REFERENCES {} DEFERRABLE INITIALLY DEFERRED", name(rng)),
        7 => format!("REFERENCES {} ON DELETE CASCADE", name(rng)),
        _ => "TEXT".to_owned(),
    };
    let second = match rng.random_range(0..5) {
        0 => format!("AS ({})", expression(rng, 2)),
        1 => format!("AS ({}) STORED", expression(rng, 2)),
        2 => "NOT NULL".to_owned(),
        _ => "INT".to_owned(),
    };
    let options = one(rng, &["", "", "", " STRICT", " WITHOUT ROWID"]);
    format!(
        "CREATE TABLE {}{} ({} {first}, {} {second}){options}",
        maybe_exists(rng),
        name(rng),
        column(rng),
        column(rng)
    )
}

fn full_text_table(rng: &mut StdRng) -> String {
    if rng.random_bool(0.2) {
        let kind = one(rng, &["row", "col", "instance"]);
        return format!("CREATE VIRTUAL TABLE {} USING fts5vocab({}, {kind})", name(rng), name(rng));
    }
    let content = format!(", content={}", name(rng));
    let options = ["", "", ", y", &content, ", tokenize=trigram", ", detail=none", ", prefix=2", ", content=''"];
    format!("CREATE VIRTUAL TABLE {}{} USING fts5({}{})", maybe_exists(rng), name(rng), column(rng), one(rng, &options))
}

fn insert(rng: &mut StdRng) -> String {
    let or = one(rng, &["", "", "OR REPLACE ", "OR IGNORE ", "OR FAIL ", "OR ROLLBACK ", "OR ABORT "]);
    if rng.random_bool(0.5) {
        return format!("INSERT {or}INTO {} VALUES ({}, {})", name(rng), expression(rng, 1), expression(rng, 1));
    }
    let end = match rng.random_range(0..4) {
        0 => " ON CONFLICT DO NOTHING".to_owned(),
        1 => format!(" ON CONFLICT DO UPDATE SET {} = {}", column(rng), expression(rng, 2)),
        2 => " RETURNING *".to_owned(),
        _ => String::new(),
    };
    format!("INSERT {or}INTO {} ({}) VALUES ({}){end}", name(rng), column(rng), expression(rng, 1))
}

fn update(rng: &mut StdRng) -> String {
    let or = one(rng, &["", "OR REPLACE ", "OR ROLLBACK "]);
    let end = match rng.random_range(0..3) {
        0 => format!(" WHERE {}", expression(rng, 1)),
        1 => format!(" RETURNING {}", expression(rng, 2)),
        _ => String::new(),
    };
    format!("UPDATE {or}{} SET {} = {}{end}", name(rng), column(rng), expression(rng, 1))
}

fn index(rng: &mut StdRng) -> String {
    let unique = one(rng, &["", "UNIQUE "]);
    let key = if rng.random_bool(0.5) { column(rng).to_owned() } else { expression(rng, 2) };
    let condition = if rng.random_bool(0.3) { format!(" WHERE {}", expression(rng, 2)) } else { String::new() };
    format!("CREATE {unique}INDEX {}{} ON {} ({key}){condition}", maybe_exists(rng), name(rng), name(rng))
}

fn trigger(rng: &mut StdRng) -> String {
    let (when, event) = (one(rng, &["BEFORE", "AFTER", "INSTEAD OF"]), one(rng, &["INSERT", "DELETE", "UPDATE"]));
    let body = match rng.random_range(0..4) {
        0 => select(rng, 0),
        1 => format!("INSERT INTO {} VALUES (1, 2)", name(rng)),
        2 => format!("SELECT RAISE({})", one(rng, &["IGNORE", "ROLLBACK, 'r'", "ABORT, 'a'", "FAIL, 'f'"])),
        _ => format!("DELETE FROM {}", name(rng)),
    };
    format!("CREATE TRIGGER {}{} {when} {event} ON {} BEGIN {body}; END", maybe_exists(rng), name(rng), name(rng))
}

fn alteration(rng: &mut StdRng) -> String {
    let change = match rng.random_range(0..4) {
        0 => format!("RENAME TO {}", name(rng)),
        1 => format!("ADD COLUMN {} DEFAULT {}", column(rng), one(rng, &CONSTANTS)),
        2 => format!("DROP COLUMN {}", column(rng)),
        _ => format!("RENAME COLUMN {} TO {}", column(rng), column(rng)),
    };
    format!("ALTER TABLE {} {change}", name(rng))
}

fn pragma(rng: &mut StdRng) -> String {
    let pragmas = [
        "foreign_keys=OFF",
        "writable_schema=ON",
        "user_version=3",
        "legacy_alter_table=ON",
        "foreign_key_check",
        "defer_foreign_keys=ON",
        "table_info(a)",
        "optimize",
        "recursive_triggers=1",
        "auto_vacuum=1",
        "journal_mode=DELETE",
        "encoding='UTF-16'",
        "ignore_check_constraints=ON",
        "integrity_check",
    ];
    format!("PRAGMA {}", one(rng, &pragmas))
}

fn select(rng: &mut StdRng, depth: u32) -> String {
    let join = match rng.random_range(0..5) {
        0 => format!(" JOIN {} USING ({})", name(rng), column(rng)),
        1 => format!(" LEFT JOIN {} ON {}", name(rng), expression(rng, 3)),
        _ => String::new(),
    };
    let end = match rng.random_range(0..6) {
        0 => format!(" WHERE {}", expression(rng, depth + 1)),
        1 => format!(" GROUP BY {}", column(rng)),
        2 => " UNION SELECT 1".to_owned(),
        3 => format!(" WHERE {} MATCH 'hello'", name(rng)),
        _ => String::new(),
    };
    let distinct = one(rng, &["", "", "DISTINCT "]);
    format!("SELECT {distinct}{} FROM {}{join}{end}", expression(rng, depth + 1), name(rng))
}

fn expression(rng: &mut StdRng, depth: u32) -> String {
    match rng.random_range(0..20) {
        _ if depth > 2 => {
            let is_column = rng.random_bool(0.4);
            if is_column { column(rng).to_owned() } else { one(rng, &CONSTANTS).to_owned() }
        }
        0..5 => column(rng).to_owned(),
        5..10 => one(rng, &CONSTANTS).to_owned(),
        10..13 => {
            format!("({} {} {})", expression(rng, depth + 1), one(rng, &OPERATORS), expression(rng, depth + 1))
        }
        13..18 => {
            let count = [0, 1, 1, 1, 2, 3][rng.random_range(0..6)];
            let arguments: Vec<String> = (0..count).map(|_| expression(rng, depth + 1)).collect();
            let end = one(rng, &["", "", "", "", " OVER ()", " FILTER (WHERE 1)"]);
            format!("{}({}){end}", one(rng, &FUNCTIONS), arguments.join(", "))
        }
        18 => format!("({})", select(rng, depth + 1)),
        _ => format!("CASE WHEN {} THEN {} END", expression(rng, depth + 1), expression(rng, depth + 1)),
    }
}
