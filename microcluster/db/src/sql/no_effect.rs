//! Finds requests that would succeed without the effect that their sender expects: settings and temporary tables last
//! only until the end of their request.

use microcluster_client::sql::tokens::{statement_tokens, unquoted};

use super::{Directive, Pragma, TransactionControl, Verb, begins_with, tokens};

/// Why to reject a pragma whose value the cluster cannot have, with what to do instead.
pub(crate) fn unsupported_setting(pragma: &Pragma) -> Option<String> {
    let (name, value) = (pragma.name.to_ascii_lowercase(), pragma.value.as_deref()?);
    let advice = match name.as_str() {
        _ if Directive::of_pragma(&name, Some(value)).is_some() => return None,
        "case_sensitive_like" => "all members must compare alike; use GLOB",
        "recursive_triggers" => "triggers never fire themselves; use a recursive query in the trigger",
        "journal_mode" | "locking_mode" => "the daemon manages its files; remove the pragma",
        _ => return None,
    };
    Some(format!("PRAGMA {name} = {value} is not allowed: {advice}"))
}

/// Whether the statement is a `VACUUM` that would only compact the file, which each member does by itself.
pub(crate) fn is_bare_vacuum(sql: &str) -> bool {
    begins_with(sql, &["VACUUM"])
        && match statement_tokens(sql)[..] {
            [_] => true,
            [_, schema] => unquoted(schema).is_some_and(|name| name.eq_ignore_ascii_case("main")),
            _ => false,
        }
}

/// Why to reject a statement, if it is `VACUUM INTO`.
pub(crate) fn unsupported_vacuum(sql: &str) -> Option<String> {
    let is_copy =
        begins_with(sql, &["VACUUM"]) && tokens(sql).take(3).any(|(_, word)| word.eq_ignore_ascii_case("INTO"));
    is_copy.then(|| "VACUUM INTO is not allowed: SQL cannot write files on a member; use `microctl backup`".to_owned())
}

/// Why to reject these statements, if a setting would have no effect.
pub(crate) fn unused_setting<'a>(statements: impl Iterator<Item = &'a str> + Clone) -> Option<String> {
    let pragmas = statements.clone().filter(|sql| Verb::of(sql) == Verb::Pragma);
    pragmas.filter_map(Pragma::parse).find_map(|pragma| unsupported_setting(&pragma)).or_else(|| {
        Some(format!(
            "PRAGMA {} would have no effect, because it lasts only until the end of its request; send it in one \
             request with the statements that need it",
            left_unused(statements)?
        ))
    })
}

/// The name of a setting that these statements leave changed, without a write after it.
pub(crate) fn left_unused<'a>(statements: impl Iterator<Item = &'a str>) -> Option<String> {
    let mut unused: Vec<String> = Vec::new();
    for sql in statements {
        match Verb::of(sql) {
            Verb::Pragma => {
                let Some(pragma) = Pragma::parse(sql) else { continue };
                let Some(is_default) = pragma.sets_default() else { continue };
                let name = pragma.name.to_ascii_lowercase();
                unused.retain(|known| *known != name);
                unused.extend((!is_default).then_some(name));
            }
            verb if verb.writes() || TransactionControl::parse(sql).is_some() => unused.clear(),
            _ => {}
        }
    }
    unused.into_iter().next()
}

/// Why to reject these statements, if the last one creates a temporary object.
pub(crate) fn unused_temporary<'a>(statements: impl Iterator<Item = &'a str>) -> Option<String> {
    let last = statements.filter(|sql| !matches!(Verb::of(sql), Verb::None | Verb::Pragma)).last()?;
    if !begins_with(last, &["CREATE"]) {
        return None;
    }
    let words: Vec<&str> = tokens(last).map(|(_, token)| token).take(8).collect();
    let is_temp = |word: &str| word.eq_ignore_ascii_case("TEMP") || word.eq_ignore_ascii_case("TEMPORARY");
    let is_temporary = words.get(1).is_some_and(|word| is_temp(word))
        || words.windows(2).any(|pair| is_temp(pair[0]) && pair[1] == ".");
    is_temporary.then(|| {
        "a temporary table, view or trigger lasts only until the end of its request or transaction; create and use it \
         in the same one"
            .to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_what_would_end_unused() {
        for (script, is_unused) in [
            ("PRAGMA foreign_keys=OFF", true),
            ("DELETE FROM t; PRAGMA legacy_alter_table=1; SELECT 1", true),
            ("PRAGMA foreign_keys=OFF; DROP TABLE t", false),
            ("PRAGMA foreign_keys=OFF; BEGIN; COMMIT", false),
            ("PRAGMA foreign_keys=OFF; SELECT 1; PRAGMA Foreign_Keys=ON", false),
            ("PRAGMA foreign_keys; PRAGMA synchronous=OFF", false),
            ("PRAGMA secure_delete=ON; PRAGMA secure_delete; PRAGMA journal_mode=WAL", false),
            ("CREATE TEMPORARY TABLE t (a); PRAGMA foreign_keys=ON", true),
            ("CREATE TABLE IF NOT EXISTS temp.t (a)", true),
            ("CREATE TEMP TABLE t (a); SELECT * FROM t", false),
            ("CREATE TABLE temp (a)", false),
        ] {
            let found = unused_setting(script.split(';')).or_else(|| unused_temporary(script.split(';')));
            assert_eq!(found.is_some(), is_unused, "{script}");
        }
    }
}
