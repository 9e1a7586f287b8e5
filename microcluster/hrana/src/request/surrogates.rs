//! Repairs JSON strings that JavaScript has cut inside a surrogate pair.

const ESCAPE_BYTES: usize = r"\ud83c".len();

/// Replaces each unpaired surrogate with U+FFFD, as drivers do for a local file. `None` if there is none.
pub(super) fn replace_unpaired(json: &str) -> Option<String> {
    let unit = |at: usize| u16::from_str_radix(json.get(at..at + ESCAPE_BYTES)?.strip_prefix(r"\u")?, 16).ok();
    let (mut repaired, mut copied, mut next) = (String::new(), 0, 0);
    while let Some(at) = json.get(next..).and_then(|rest| rest.find('\\')).map(|offset| next + offset) {
        next = match (unit(at), unit(at + ESCAPE_BYTES)) {
            (Some(0xd800..=0xdbff), Some(0xdc00..=0xdfff)) => at + 2 * ESCAPE_BYTES,
            (Some(0xd800..=0xdfff), _) => {
                repaired.extend([&json[copied..at], "\u{fffd}"]);
                copied = at + ESCAPE_BYTES;
                copied
            }
            // The escaped character may be another backslash.
            _ => at + 2,
        };
    }
    (copied > 0).then(|| repaired + &json[copied..])
}
