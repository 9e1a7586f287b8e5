//! Accepts `-f` and `--target` before the subcommand, as in `microctl -f json status`. They cannot be global options,
//! because `-f` means `--force` for some commands, and others have no output format or act on the whole cluster.

use std::ffi::OsString;

/// The arguments with each leading option behind the command, in its long form.
pub(crate) fn moved(mut arguments: Vec<OsString>) -> Vec<OsString> {
    let (mut at, mut options) = (1, Vec::new());
    while let Some(argument) = arguments.get(at).and_then(|argument| argument.to_str()) {
        let option = match argument {
            "-f" | "--format" | "--target" if at + 1 < arguments.len() => {
                let mut option = OsString::from(if argument == "--target" { "--target=" } else { "--format=" });
                option.push(arguments.remove(at + 1));
                option
            }
            _ if argument.starts_with("--format=") || argument.starts_with("--target=") => argument.into(),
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
        options.push(option);
    }
    let end = arguments.iter().position(|argument| argument == "--").unwrap_or(arguments.len());
    arguments.splice(end..end, options);
    arguments
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_option_in_front_of_the_command_moves() {
        for (typed, parsed) in [
            ("microctl -f json cluster list", "microctl cluster list --format=json"),
            ("microctl --state-dir -f --format=csv sql -- x", "microctl --state-dir -f sql --format=csv -- x"),
            ("microctl cluster remove -f c2", "microctl cluster remove -f c2"),
            ("microctl --target c2 -f csv servers list", "microctl servers list --target=c2 --format=csv"),
            ("microctl -f", "microctl -f"),
        ] {
            let words = |line: &str| line.split(' ').map(OsString::from).collect::<Vec<_>>();
            assert_eq!(moved(words(typed)), words(parsed));
        }
    }
}
