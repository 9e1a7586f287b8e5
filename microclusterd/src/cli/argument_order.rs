//! Accepts `-f` before the subcommand, as in `microctl -f json status`. It cannot be a global option, because `-f`
//! means `--force` for some commands and others have no output format.

use std::ffi::OsString;

/// The arguments with a leading format behind the command, in its long form.
pub(super) fn moved(mut arguments: Vec<OsString>) -> Vec<OsString> {
    let mut at = 1;
    while let Some(argument) = arguments.get(at).and_then(|argument| argument.to_str()) {
        let format = match argument {
            "-f" | "--format" if at + 1 < arguments.len() => {
                let mut format = OsString::from("--format=");
                format.push(arguments.remove(at + 1));
                format
            }
            _ if argument.starts_with("--format=") => argument.into(),
            "--state-dir" | "--remote" => {
                at += 2;
                continue;
            }
            _ if argument.starts_with("--state-dir=") || argument.starts_with("--remote=") => {
                at += 1;
                continue;
            }
            _ => break,
        };
        arguments.remove(at);
        let end = arguments.iter().position(|argument| argument == "--").unwrap_or(arguments.len());
        arguments.insert(end, format);
        break;
    }
    arguments
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_format_in_front_of_the_command_moves() {
        for (typed, parsed) in [
            ("microctl -f json cluster list", "microctl cluster list --format=json"),
            ("microctl --state-dir -f --format=csv sql -- x", "microctl --state-dir -f sql --format=csv -- x"),
            ("microctl cluster remove -f c2", "microctl cluster remove -f c2"),
            ("microctl -f", "microctl -f"),
        ] {
            let words = |line: &str| line.split(' ').map(OsString::from).collect::<Vec<_>>();
            assert_eq!(moved(words(typed)), words(parsed));
        }
    }
}
