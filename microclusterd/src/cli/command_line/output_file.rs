//! Parses the file that a command writes, where a user may have typed a subcommand instead.

use std::path::PathBuf;

use clap::builder::{PathBufValueParser, TypedValueParser};

/// The words that are subcommands here or in similar tools. Any other one is a file name, as scripts expect.
const COMMAND_WORDS: &str = "\
    add cancel check clean cleanup create del delete describe diff disable download enable export fetch flush get help \
    import info inspect list load ls make new now off on pause prune pull purge push recover remove restore resume rm \
    run save schedule show start stat stats status stop sync take take-over takeover undo upload validate verify";

/// Rejects a command word, which would otherwise become a file. `tip` suggests what the word may mean.
pub(crate) fn parser(tip: fn(&str) -> &'static str) -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(move |path| {
        match COMMAND_WORDS.split(' ').find(|word| path.as_os_str().eq_ignore_ascii_case(word)) {
            Some(word) => Err(format!("{}. To write a file of that name, use ./{}", tip(word), path.display())),
            None => Ok(path),
        }
    })
}
