//! Decodes escape sequences in string and bytes literals.

/// The text that a quoted text stands for.
pub(crate) fn text(body: &str) -> Result<String, String> {
    let mut text = String::with_capacity(body.len());
    read(body, |part| {
        match part {
            Part::Char(next) | Part::Point(next) => text.push(next),
            Part::Byte(byte) => text.push(char::from(byte)),
        }
        Ok(())
    })?;
    Ok(text)
}

/// The bytes that quoted bytes stand for.
pub(crate) fn bytes(body: &str) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::with_capacity(body.len());
    read(body, |part| {
        match part {
            Part::Char(next) => bytes.extend_from_slice(next.encode_utf8(&mut [0; 4]).as_bytes()),
            Part::Byte(byte) => bytes.push(byte),
            Part::Point(_) => return Err("bytes literals do not support '\\u' and '\\U'".into()),
        }
        Ok(())
    })?;
    Ok(bytes)
}

enum Part {
    /// A character, as it is written or after a backslash.
    Char(char),
    /// `\x41` or `\101`.
    Byte(u8),
    /// `\u00e9` or `\U0001f600`.
    Point(char),
}

fn read(body: &str, mut add: impl FnMut(Part) -> Result<(), String>) -> Result<(), String> {
    let mut rest = body;
    while let Some(next) = rest.chars().next() {
        rest = &rest[next.len_utf8()..];
        if next != '\\' {
            add(Part::Char(next))?;
            continue;
        }
        let Some(escape) = rest.chars().next() else { return Err("a string ends with a backslash".into()) };
        let (part, length) = escaped(escape, rest).ok_or_else(|| format!("unknown escape '\\{escape}'"))?;
        add(part)?;
        rest = &rest[length..];
    }
    Ok(())
}

/// What follows a backslash, and its length.
fn escaped(escape: char, rest: &str) -> Option<(Part, usize)> {
    let digits = |from: usize, length: usize, radix: u32| {
        let digits = rest.get(from..from + length)?;
        digits.chars().all(|digit| digit.is_digit(radix)).then(|| u32::from_str_radix(digits, radix).ok())?
    };
    let simple = match escape {
        'a' => '\x07',
        'b' => '\x08',
        'f' => '\x0c',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\x0b',
        '\\' | '\'' | '"' | '`' | '?' => escape,
        'x' | 'X' => return Some((Part::Byte(u8::try_from(digits(1, 2, 16)?).ok()?), 3)),
        'u' => return Some((Part::Point(char::from_u32(digits(1, 4, 16)?)?), 5)),
        'U' => return Some((Part::Point(char::from_u32(digits(1, 8, 16)?)?), 9)),
        '0'..='3' => return Some((Part::Byte(u8::try_from(digits(0, 3, 8)?).ok()?), 3)),
        _ => return None,
    };
    Some((Part::Char(simple), 1))
}
