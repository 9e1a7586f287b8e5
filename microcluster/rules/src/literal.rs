//! Decodes escape sequences in string and bytes literals.

/// The text that a quoted text stands for.
pub(crate) fn text(body: &str) -> Result<String, String> {
    String::from_utf8(decode(body, false)?).map_err(|error| error.to_string())
}

/// The bytes that a literal stands for. In a string, `\xe9` is a character, and in bytes it is one byte.
pub(crate) fn decode(body: &str, is_bytes: bool) -> Result<Vec<u8>, String> {
    let (mut bytes, mut rest) = (Vec::with_capacity(body.len()), body);
    while let Some((plain, after)) = rest.split_once('\\') {
        bytes.extend_from_slice(plain.as_bytes());
        let Some(escape) = after.chars().next() else { return Err("a string ends with a backslash".into()) };
        let (character, length) = escaped(escape, after).ok_or_else(|| format!("unknown escape '\\{escape}'"))?;
        match escape {
            'u' | 'U' if is_bytes => return Err("bytes literals do not support '\\u' and '\\U'".into()),
            // All other escapes stand for a code below 256.
            _ if is_bytes => bytes.push(character as u8),
            _ => bytes.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes()),
        }
        rest = &after[length..];
    }
    bytes.extend_from_slice(rest.as_bytes());
    Ok(bytes)
}

/// The character for what follows a backslash, and the length of the escape.
fn escaped(escape: char, rest: &str) -> Option<(char, usize)> {
    let code = |from: usize, to: usize, radix: u32| -> Option<(char, usize)> {
        let digits = rest.get(from..to).filter(|digits| digits.chars().all(|digit| digit.is_digit(radix)))?;
        Some((char::from_u32(u32::from_str_radix(digits, radix).ok()?)?, to))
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
        'x' | 'X' => return code(1, 3, 16),
        'u' => return code(1, 5, 16),
        'U' => return code(1, 9, 16),
        '0'..='3' => return code(0, 3, 8),
        _ => return None,
    };
    Some((simple, 1))
}
