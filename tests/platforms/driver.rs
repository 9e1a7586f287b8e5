//! Prints the results of each allowed function, collation, module and tokenizer for seeded random inputs, one line of
//! name, input and result each. `compare` builds it with the daemon's own replacements of SQLite's functions.

#[allow(dead_code)]
pub mod entry {
    mod binding;
    pub(crate) use binding::*;
    pub const VALUE_BYTES_MAX: i32 = 32 << 20;

    mod value {
        pub struct Value;

        impl Value {
            pub fn borrowed(&self) -> rusqlite::types::ValueRef<'_> {
                rusqlite::types::ValueRef::Null
            }
        }
    }
}

pub mod state {
    pub mod allow_list;
    mod math;
    mod string_functions;

    mod operation {
        pub fn has_time_for(_: std::time::Duration) -> bool {
            true
        }
    }

    pub fn install(connection: &rusqlite::Connection) -> rusqlite::Result<()> {
        math::install(connection)?;
        string_functions::install(connection, &std::sync::Arc::new(string_functions::Deadline))
    }
}

use std::io::{BufWriter, Stdout, Write};

use rusqlite::types::{Value, ValueRef};
use rusqlite::{Connection, params_from_iter};
use state::allow_list::{COLLATIONS, FUNCTION_MODULES, FUNCTIONS, TABLE_MODULES, TOKENIZERS};

/// Their results come from the request. The daemon computes them with integers.
const OF_REQUEST: &[&str] = &["current_date", "current_time", "current_timestamp", "random", "randomblob"];
const DATES: &[&str] = &["date", "datetime", "julianday", "strftime", "time", "timediff", "unixepoch"];
const FULL_TEXT: &[&str] = &["highlight", "match", "snippet"];

struct Driver {
    connection: Connection,
    output: BufWriter<Stdout>,
    state: u64,
}

fn main() {
    let connection = Connection::open_in_memory().unwrap();
    state::install(&connection).unwrap();
    connection.execute_batch("CREATE TABLE t(a, b)").unwrap();
    let mut driver = Driver { connection, output: BufWriter::new(std::io::stdout()), state: 1 };
    for name in FUNCTIONS.iter().filter(|name| !OF_REQUEST.contains(name) && !FULL_TEXT.contains(name)) {
        assert!(driver.scalar(name) + driver.window(name) > 0, "no call of {name} has a result");
    }
    driver.operators();
    driver.unix_times();
    for name in COLLATIONS {
        for _ in 0..100 {
            driver.fill(|driver| Value::Text(driver.words(3)));
            driver.run(name, &format!("SELECT rowid, rank() OVER (ORDER BY a COLLATE {name}) FROM t"), &[]);
        }
    }
    for name in FUNCTION_MODULES {
        for _ in 0..2_000 {
            let json = Value::Text(driver.json(3));
            driver.run(name, &format!("SELECT * FROM {name}(?1)"), &[json]);
        }
    }
    assert_eq!(TABLE_MODULES, ["fts5", "fts5vocab"]);
    TOKENIZERS.iter().for_each(|tokenizer| driver.full_text(tokenizer));
    driver.output.flush().unwrap();
}

impl Driver {
    /// Calls the function with each number of arguments that it accepts. Returns how many calls had a result.
    fn scalar(&mut self, name: &str) -> usize {
        let is_date = DATES.contains(&name);
        let cases = if is_date || ["printf", "round"].contains(&name) { 10_000 } else { 1_500 };
        let mut results = 0;
        // Without a time, a date function reads the clock.
        for count in usize::from(is_date) + usize::from(name == "strftime")..=3 {
            let arguments = if name == "likelihood" { "?, 0.5".to_owned() } else { vec!["?"; count].join(", ") };
            let sql = format!("SELECT \"{name}\"({arguments})");
            let Ok(count) = self.connection.prepare(&sql).map(|statement| statement.parameter_count()) else {
                continue;
            };
            for _ in 0..if count == 0 { 1 } else { cases } {
                let arguments: Vec<Value> = (0..count).map(|index| self.argument(name, index)).collect();
                results += usize::from(self.run(name, &sql, &arguments));
            }
        }
        results
    }

    /// The same for an aggregate or a window function.
    fn window(&mut self, name: &str) -> usize {
        let mut results = 0;
        for arguments in ["", "a", "a, b", "3", "a, 2"] {
            let sql = format!("SELECT \"{name}\"({arguments}) OVER (ORDER BY b, rowid ROWS 9 PRECEDING) FROM t");
            if self.connection.prepare(&sql).is_ok() {
                for round in 0..60 {
                    self.fill(if round % 3 == 0 { Driver::value } else { |driver| Value::Real(driver.decimal()) });
                    results += usize::from(self.run(name, &sql, &[]));
                }
            }
        }
        results
    }

    /// Arithmetic, comparisons and conversions, which no list can exclude.
    fn operators(&mut self) {
        let sql = "SELECT ?1 + ?2, ?1 - ?2, ?1 * ?2 + ?3, ?1 / ?2, ?1 % ?2, ?1 << ?2, ?1 >> ?2, ?1 & ?2, -?1, ?1 < ?2,
            ?1 || ?2, CAST(?1 AS INTEGER), CAST(?1 AS REAL), CAST(?1 AS NUMERIC), CAST(CAST(?1 AS TEXT) AS REAL)";
        for _ in 0..30_000 {
            let arguments = [self.value(), self.value(), self.value()];
            self.run("operators", sql, &arguments);
        }
    }

    /// A compiler that fuses a multiplication and an addition changes about one of these in 10,000.
    fn unix_times(&mut self) {
        for _ in 0..60_000 {
            let time = Value::Real(1.8e9 + self.below(1 << 40) as f64 / f64::from(1 << 22));
            self.run("datetime", "SELECT datetime(?1, 'unixepoch', 'subsec')", &[time]);
        }
    }

    fn full_text(&mut self, tokenizer: &str) {
        let schema = format!(
            "DROP TABLE IF EXISTS f; DROP TABLE IF EXISTS v;
             CREATE VIRTUAL TABLE f USING fts5(a, tokenize = {tokenizer});
             CREATE VIRTUAL TABLE v USING fts5vocab(f, instance)"
        );
        self.connection.execute_batch(&schema).unwrap();
        for _ in 0..400 {
            let text = Value::Text(self.words(30));
            self.run("fts5", "INSERT INTO f VALUES (?1) RETURNING a", &[text]);
        }
        self.run("fts5", "SELECT * FROM f_data", &[]);
        self.run("fts5vocab", "SELECT * FROM v", &[]);
        for _ in 0..100 {
            let query = [Value::Text(format!("\"{}\" OR \"{}\"", self.pick(WORDS), self.pick(WORDS)))];
            for (name, result) in [
                (tokenizer, "rowid"),
                ("match", "count(*)"),
                ("highlight", "highlight(f, 0, '[', ']')"),
                ("snippet", "snippet(f, 0, '[', ']', '…', 5)"),
                // Shows that the comparison finds a difference.
                ("excluded bm25", "rank"),
            ] {
                self.run(name, &format!("SELECT {result} FROM f WHERE f MATCH ?1 LIMIT 20"), &query);
            }
        }
    }

    /// Prints a line for each row, or for the error. Returns whether there is a value other than NULL.
    fn run(&mut self, name: &str, sql: &str, arguments: &[Value]) -> bool {
        let mut statement = self.connection.prepare_cached(sql).unwrap();
        let count = statement.column_count();
        let mut rows = statement.query(params_from_iter(arguments)).unwrap();
        let mut has_value = false;
        loop {
            let row = match rows.next() {
                Ok(Some(row)) => row,
                Ok(None) => return has_value,
                Err(error) => {
                    writeln!(self.output, "{name}\t{arguments:?}\t{:?}", error.to_string()).unwrap();
                    return has_value;
                }
            };
            write!(self.output, "{name}\t{arguments:?}\t").unwrap();
            for value in (0..count).map(|index| row.get_ref_unwrap(index)) {
                has_value |= value != ValueRef::Null;
                match value {
                    ValueRef::Text(text) => write!(self.output, "'{}' ", text.escape_ascii()).unwrap(),
                    ValueRef::Blob(bytes) => write!(self.output, "x'{}' ", bytes.escape_ascii()).unwrap(),
                    number => write!(self.output, "{number:?} ").unwrap(),
                }
            }
            writeln!(self.output).unwrap();
        }
    }

    /// Replaces the rows of the table `t`.
    fn fill(&mut self, value: fn(&mut Driver) -> Value) {
        self.connection.execute("DELETE FROM t", []).unwrap();
        for _ in 0..30 {
            let row = (value(self), self.below(20) as i64);
            self.connection.prepare_cached("INSERT INTO t VALUES (?1, ?2)").unwrap().execute(row).unwrap();
        }
    }

    /// Mostly an argument of the kind that the function expects.
    fn argument(&mut self, name: &str, index: usize) -> Value {
        let is_json = name.starts_with("json") || name.starts_with("->");
        match (name, index) {
            ("zeroblob", _) | ("round", 1) => Value::Integer(self.below(20) as i64 - 2),
            _ if self.below(8) == 0 => self.value(),
            ("strftime", 0) => Value::Text("%d %e %f %F %G %g %H %I %j %J %m %p %s %S %u %U %V %w %W %Y".to_owned()),
            ("strftime", 1) | ("timediff", _) => self.time(),
            (_, 0) if DATES.contains(&name) => self.time(),
            _ if DATES.contains(&name) => Value::Text(self.modifier()),
            ("printf" | "format", 0) => {
                let (flag, precision) = (self.pick(&["", "!", ",", "#", "+012", "-9"]), self.below(30));
                Value::Text(format!("%{flag}.{precision}{}", self.pick(&["f", "e", "g", "d", "x", "s", "c", "Q"])))
            }
            ("json_patch" | "jsonb_patch", _) => Value::Text(self.json(3)),
            (_, 0) if is_json => Value::Text(self.json(3)),
            (_, 1) if is_json => Value::Text(self.pick(&["$", "$.a", "$[0]", "$[#-1]", "$.é[1]", "$.a.b"]).to_owned()),
            _ => self.value(),
        }
    }

    fn value(&mut self) -> Value {
        match self.below(12) {
            0 => Value::Null,
            1 => Value::Integer(self.below(200) as i64 - 20),
            2 => Value::Integer(self.next().cast_signed() >> self.below(64)),
            3 => Value::Real(f64::from_bits(self.next())),
            4 | 5 => Value::Real(self.decimal()),
            6 => Value::Real(self.below(2_000_001) as f64 / 1e6 - 1.0),
            7 => Value::Text(format!("{}.{}e{}", self.next(), self.next(), self.below(680) as i64 - 360)),
            8 => Value::Blob((0..self.below(9)).map(|_| self.next() as u8).collect()),
            9 => [i64::MIN.into(), i64::MAX.into(), 9.3e18.into(), f64::INFINITY.into(), Value::Real(-0.0)]
                [self.below(5) as usize]
                .clone(),
            _ => Value::Text(self.words(4)),
        }
    }

    /// A number with few decimal places, so that it is often halfway between two rounded results.
    fn decimal(&mut self) -> f64 {
        let digits = 10_u64.pow(1 + self.below(8) as u32);
        (self.below(2 * digits) as f64 - digits as f64) / 10_u64.pow(self.below(7) as u32) as f64
    }

    fn time(&mut self) -> Value {
        let [year, month, day, hour, minute] = [9_999, 12, 31, 23, 59].map(|count| 1 + self.below(count));
        match self.below(5) {
            0 => Value::Real(self.below(5_373_484_000_000) as f64 / 1e6),
            1 => Value::Real(self.below(20_000_000_000_000) as f64 / 1e4),
            2 => Value::Real(self.decimal()),
            _ => {
                let (second, zone) = (self.below(600_000) as f64 / 1e4, self.pick(&["", "Z", "+05:30"]));
                Value::Text(format!("{year:04}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:07.4}{zone}"))
            }
        }
    }

    fn modifier(&mut self) -> String {
        let fixed = ["unixepoch", "auto", "julianday", "subsec", "start of month", "weekday 3", "floor", "ceiling"];
        match self.below(5) {
            0 | 1 => self.pick(&fixed).to_owned(),
            2 => format!("+0001-02-03 04:05:06.{:04}", self.below(10_000)),
            _ => {
                format!("{} {}", self.decimal(), self.pick(&["seconds", "minutes", "hours", "days", "months", "years"]))
            }
        }
    }

    fn json(&mut self, depth: u32) -> String {
        match self.below(if depth == 0 { 4 } else { 8 }) {
            0 => self.pick(&["null", "true", "0x1F", ".5", "9e999", "'\\u00e9\\n'", "{"]).to_owned(),
            1 => format!("{:e}", f64::from_bits(self.next())),
            2 => self.decimal().to_string(),
            3 => format!("\"{}\"", self.words(2)),
            4 | 5 => format!("[{}, {}]", self.json(depth - 1), self.json(depth - 1)),
            _ => format!("{{\"a\": {}, é: {}}}", self.json(depth - 1), self.json(depth - 1)),
        }
    }

    fn words(&mut self, count_max: u64) -> String {
        let mut text = String::new();
        for _ in 0..self.below(count_max + 1) {
            match self.below(6) {
                0 => text.extend(char::from_u32(0x80 + self.below(0x2_000) as u32)),
                _ => text.push_str(self.pick(WORDS)),
            }
            text.push_str(self.pick(&["", " ", " ", ". "]));
        }
        text
    }

    fn pick<'a>(&mut self, choices: &[&'a str]) -> &'a str {
        choices[self.below(choices.len() as u64) as usize]
    }

    fn below(&mut self, end: u64) -> u64 {
        (self.next() >> 8) % end
    }

    /// Marsaglia's xorshift generator.
    fn next(&mut self) -> u64 {
        self.state ^= self.state << 13;
        self.state ^= self.state >> 7;
        self.state ^= self.state << 17;
        self.state
    }
}

const WORDS: &[&str] = &[
    "a",
    "A",
    "tea",
    "TEA",
    "running",
    "relational",
    "Größe",
    "élan",
    "ÉLAN",
    "İstanbul",
    "ΣΊΣΥΦΟΣ",
    "東京都",
    "😀",
    "%",
    "_",
    "*",
    "[a-é]",
    "4F",
    "10",
    "\\u00e9",
];
