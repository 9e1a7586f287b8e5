//! Finds the clauses of a list's `SELECT` that paging would override or hide.

use microcluster_client::sql::tokens::{statement_tokens, unquoted};

/// Whether the `SELECT` has a `LIMIT`, or sorts otherwise than by the key. Subqueries are the application's business.
pub(super) fn conflict_with_paging(select: &str, key_columns: &[(usize, String)], is_descending: bool) -> bool {
    let is = |token: &str, word: &str| token.eq_ignore_ascii_case(word);
    let tokens = statement_tokens(select);
    let (mut depth, mut order) = (0, None);
    for (index, token) in tokens.iter().enumerate() {
        depth += i32::from(*token == "(") - i32::from(*token == ")");
        if depth == 0 && is(token, "LIMIT") {
            return true;
        }
        if depth == 0 && is(token, "ORDER") {
            order = tokens.get(index + 2..);
        }
    }
    let Some(order) = order else { return false };
    order.split(|token| *token == ",").zip(key_columns).any(|(term, (index, key))| {
        let term = match term {
            [column @ .., direction] if is(direction, "ASC") || is_descending && is(direction, "DESC") => column,
            _ => term,
        };
        let ([column] | [_, ".", column]) = term else { return true };
        let is_named = unquoted(column).zip(unquoted(key)).is_some_and(|(column, key)| is(&column, &key));
        !is_named && column.parse() != Ok(index + 1)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_order_that_the_pages_have_is_accepted() {
        let key = [(0, "\"zone\"".to_owned()), (1, "\"name\"".to_owned())];
        for (clauses, ascending, descending) in [
            ("WHERE name IN (SELECT name FROM t ORDER BY at LIMIT 1)", false, false),
            ("order by Zone", false, false),
            ("ORDER BY h.\"zone\" ASC, 2, at DESC", false, false),
            ("ORDER BY zone DESC, name DESC", true, false),
            ("ORDER BY name", true, true),
            ("ORDER BY zone, at", true, true),
            ("ORDER BY zone COLLATE NOCASE", true, true),
            ("ORDER BY lower(zone)", true, true),
            ("ORDER BY zone LIMIT 5", true, true),
        ] {
            let select = format!("SELECT zone, name FROM hosts h {clauses}");
            let conflicts = [false, true].map(|is_descending| conflict_with_paging(&select, &key, is_descending));
            assert_eq!(conflicts, [ascending, descending], "{clauses}");
        }
    }
}
