//! Finds functions, collations and tokenizers in SQL text. SQLite's authorizer reports no collation and no
//! tokenizer, nothing in a new view or trigger, and not whether a function comes from the statement or the schema.

use crate::sql::{Word, listed_tables, virtual_table_sources, words};

/// Keywords that call the function of the same name.
const OPERATORS: &[&str] = &["current_date", "current_time", "current_timestamp", "glob", "like", "match", "regexp"];
/// The keywords that an expression can follow. After other words, a name with parentheses is a table or a type.
#[rustfmt::skip]
const BEFORE_EXPRESSION: &[&str] = &[
    "all", "and", "between", "by", "case", "distinct", "else", "escape", "from", "glob", "groups", "having", "is",
    "like", "limit", "match", "not", "offset", "on", "or", "range", "regexp", "returning", "rows", "select", "then",
    "when", "where",
];
/// The keywords that a table or a module can follow outside a `FROM` clause.
#[rustfmt::skip]
const BEFORE_TABLE: &[&str] = &[
    "abort", "exists", "fail", "ignore", "in", "into", "on", "references", "replace", "rollback", "table", "update",
    "using", "view",
];

/// Whether the words may call `function`.
pub(super) fn calls(words: &[Word], function: &str) -> bool {
    uses_operator(words, function) || argument_lists(words, function).next().is_some()
}

/// The numbers of arguments with which the words may call `function`.
pub(super) fn argument_counts(words: &[Word], function: &str) -> Vec<i32> {
    let of_operator: &[i32] = match function {
        _ if !uses_operator(words, function) => &[],
        "current_date" | "current_time" | "current_timestamp" => &[0],
        _ if words.iter().any(|word| word.is("escape")) => &[2, 3],
        _ => &[2],
    };
    argument_lists(words, function).map(count_arguments).chain(of_operator.iter().copied()).collect()
}

/// Whether a query reads `table`.
pub(super) fn selects_from(words: &[Word], table: &str) -> bool {
    listed_tables(words).contains(&table) || words.windows(2).any(|pair| pair[0].is("in") && pair[1].text == table)
}

/// The names after `COLLATE`.
pub(super) fn collations(words: &[Word]) -> impl Iterator<Item = &str> {
    words.windows(2).filter(|pair| pair[0].is("collate")).map(|pair| &*pair[1].text)
}

pub(super) fn is_collation_or_tokenizer(words: &[Word], name: &str) -> bool {
    collations(words).any(|collation| collation == name) || virtual_table(words).1.iter().any(|it| it == name)
}

/// All names that may be tables, views or modules.
pub(super) fn tables(words: &[Word]) -> Vec<&str> {
    let mut names = listed_tables(words);
    for at in (1..words.len()).filter(|at| BEFORE_TABLE.iter().any(|keyword| words[at - 1].is(keyword))) {
        names.push(match &words[at..] {
            [_schema, dot, table, ..] if dot.is(".") => &table.text,
            _ => &words[at].text,
        });
    }
    names.extend(virtual_table_sources(words).unwrap_or_default());
    names
}

/// The tables that the foreign keys of a table refer to.
pub(super) fn parents(words: &[Word]) -> impl Iterator<Item = &str> {
    words.windows(2).filter(|pair| pair[0].is("references")).map(|pair| &*pair[1].text)
}

/// The CHECK constraints of a table, each from its opening parenthesis on.
pub(super) fn checks(words: &[Word]) -> impl Iterator<Item = &[Word]> {
    (1..words.len()).filter(|at| words[at - 1].is("check")).map(|at| in_parentheses(&words[at..]))
}

/// The expressions of a table's generated columns, each from its opening parenthesis on.
pub(super) fn generated_columns(words: &[Word]) -> impl Iterator<Item = &[Word]> {
    (1..words.len()).filter(|at| words[at - 1].is("as")).map(|at| in_parentheses(&words[at..]))
}

/// Whether a join compares `column` through `USING`, which SQLite does not report as a read.
pub(super) fn joins_using(words: &[Word], column: &str) -> bool {
    let lists = (1..words.len()).filter(|at| words[at - 1].is("using") && words[*at].is("("));
    lists.flat_map(|at| in_parentheses(&words[at..])).any(|word| word.text == column)
}

/// The module of a new virtual table, and the tokenizers that it names. Empty for other statements.
pub(super) fn virtual_table(definition: &[Word]) -> (Option<&str>, Vec<String>) {
    let is_virtual = definition.iter().filter(|word| !word.is(";")).nth(1).is_some_and(|word| word.is("virtual"));
    let using = definition.iter().position(|word| word.is("using")).filter(|_| is_virtual);
    let Some([module, arguments @ ..]) = using.map(|at| &definition[at + 1..]) else { return (None, Vec::new()) };
    // FTS5 accepts any prefix of an option's name.
    let is_option = |option: &&[Word]| "tokenize".starts_with(&option[0].text) && option[1].is("=");
    let mut tokenizers = Vec::new();
    for option in arguments.windows(3).filter(is_option) {
        // `porter` wraps the tokenizer after it.
        let mut names = words(&option[2].text).into_iter().map(|word| word.text);
        loop {
            tokenizers.push(names.next().unwrap_or_else(|| "unicode61".to_owned()));
            if tokenizers.last().is_some_and(|name| name != "porter") {
                break;
            }
        }
    }
    (Some(&module.text), tokenizers)
}

fn uses_operator(words: &[Word], function: &str) -> bool {
    if function.starts_with("->") {
        return words.windows(2).any(|pair| pair[0].is("-") && pair[1].is(">"));
    }
    OPERATORS.contains(&function) && words.iter().any(|word| word.is(function))
}

/// The arguments of each call of `function`, from the opening parenthesis on.
fn argument_lists<'a>(words: &'a [Word], function: &str) -> impl Iterator<Item = &'a [Word]> {
    let is_index = words.iter().take(3).any(|word| word.is("index"));
    let is_call = move |at: &usize| {
        let (before, name) = (&words[at - 2], &words[at - 1]);
        let follows_mark = before.text.len() == 1 && "(,=<>+-*/%|&~".contains(&before.text);
        let is_expression = follows_mark || BEFORE_EXPRESSION.iter().any(|word| before.is(word));
        name.text == function && words[*at].is("(") && is_expression && !(is_index && before.is("on"))
    };
    (2..words.len()).filter(is_call).map(|at| in_parentheses(&words[at..]))
}

fn count_arguments(list: &[Word]) -> i32 {
    if matches!(list, [_]) || matches!(list, [_, only] if only.is("*")) {
        return 0;
    }
    let (mut depth, mut count) = (0, 1);
    for word in list {
        depth += i32::from(word.is("(")) - i32::from(word.is(")"));
        // An aggregate can sort its input by several terms.
        if depth == 1 && word.is("order") {
            break;
        }
        count += i32::from(depth == 1 && word.is(","));
    }
    count
}

/// The words up to the parenthesis that closes the first one.
fn in_parentheses(words: &[Word]) -> &[Word] {
    let mut depth = 0;
    let end = words.iter().position(|word| {
        depth += i32::from(word.is("(")) - i32::from(word.is(")"));
        depth <= 0
    });
    &words[..end.unwrap_or(words.len())]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_distinguished_from_tables_and_types() {
        for (sql, expected) in [
            ("SELECT \"F\" /**/ (1)", true),
            ("SELECT 1 + [f](1)", true),
            ("SELECT * FROM a JOIN b ON f(1)", true),
            ("CREATE INDEX i ON t(a) WHERE f(a)", true),
            ("ALTER TABLE t ADD b AS (f(a))", true),
            ("SELECT f, 'f(' FROM f", false),
            ("INSERT INTO f(a) VALUES (1)", false),
            ("CREATE UNIQUE INDEX i ON f(a)", false),
            ("CREATE TABLE IF NOT EXISTS f(a f(10, 2) REFERENCES f(a))", false),
            ("SELECT CAST(a AS f(10))", false),
        ] {
            assert_eq!(calls(&words(sql), "f"), expected, "{sql}");
        }
        assert!(calls(&words("SELECT a NOT LIKE b"), "like") && calls(&words("SELECT a->>1"), "->>"));
    }

    #[test]
    fn arguments_are_counted() {
        let sql =
            "SELECT f(), f(*), f('a,b'), f(g(1, 2), f(3)), f(DISTINCT a ORDER BY b, c), f((SELECT 1 ORDER BY 1), 2)";
        assert_eq!(argument_counts(&words(sql), "f"), [0, 0, 1, 2, 1, 1, 2]);
        assert_eq!(argument_counts(&words("SELECT a REGEXP b"), "regexp"), [2]);
    }

    #[test]
    fn tokenizers_are_found_behind_porter_and_abbreviations() {
        for (options, expected) in [
            ("a", ""),
            ("a, tokenize = \"unicode61 separators 'x'\"", "unicode61"),
            ("a, t = porter", "porter unicode61"),
            ("a, TOK = 'porter ''porter'' Mine 1'", "porter porter mine"),
        ] {
            let definition = words(&format!("CREATE VIRTUAL TABLE f USING FTS5({options})"));
            let (module, tokenizers) = virtual_table(&definition);
            assert_eq!((module, &*tokenizers.join(" ")), (Some("fts5"), expected));
        }
    }
}
