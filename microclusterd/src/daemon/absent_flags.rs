//! Recognises the flags and variables of the feature `apiserver`, in a daemon that was built without it.

use std::ffi::OsString;

use super::switch;

const SWITCHES: [&str; 2] = ["hrana", "graceful-deletion"];
/// With every flag that starts with `apiserver-`.
const OPTIONS: [&str; 4] = ["apiserver", "kinds", "audit-policy", "host-cluster"];

/// The first flag or variable that asks for the feature.
pub(super) fn first(
    arguments: impl IntoIterator<Item = OsString>,
    variables: impl IntoIterator<Item = (OsString, OsString)>,
) -> Option<String> {
    let flags = arguments.into_iter().filter_map(|argument| {
        let flag = argument.to_str()?.split('=').next()?;
        is_absent(flag.strip_prefix("--")?).then(|| flag.to_owned())
    });
    let variables = variables.into_iter().filter_map(|(name, value)| {
        let name = name.into_string().ok()?;
        let flag = name.strip_prefix("MICROCLUSTERD_")?.to_ascii_lowercase().replace('_', "-");
        let is_off = SWITCHES.contains(&flag.as_str()) && switch::meaning(&value.to_string_lossy()) == Some(false);
        (is_absent(&flag) && !value.is_empty() && !is_off).then_some(name)
    });
    flags.chain(variables).next()
}

fn is_absent(flag: &str) -> bool {
    SWITCHES.contains(&flag) || OPTIONS.contains(&flag) || flag.starts_with("apiserver-")
}

#[cfg(test)]
mod tests {
    use clap::{Args, Command, CommandFactory};

    use super::*;
    use crate::daemon::Options;
    use crate::daemon::reference::Microclusterd;

    #[test]
    fn exactly_the_flags_of_the_feature_are_recognised() {
        let common = Options::augment_args(Command::new("daemon"));
        for flag in Microclusterd::command().get_arguments().filter(|flag| flag.get_id() != "state_dir") {
            let is_optional = common.get_arguments().all(|other| other.get_id() != flag.get_id());
            let (long, variable) = (format!("--{}", flag.get_long().unwrap()), flag.get_env().unwrap());
            assert_eq!(first([format!("{long}=1").into()], []), is_optional.then_some(long));
            assert_eq!(first([], [(variable.into(), "1".into())]).is_some(), is_optional, "{variable:?}");
            assert_eq!(first([], [(variable.into(), "".into())]), None);
        }
        assert_eq!(first([], [("MICROCLUSTERD_HRANA".into(), "false # later".into())]), None);
    }
}
