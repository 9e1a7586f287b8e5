//! Parses the flags that tests pass to `kube-apiserver` and `etcd`. There are hundreds, so unknown flags are accepted.

use std::collections::BTreeMap;
use std::ffi::OsString;

/// `envtest` reads the help to find out which flags it may give.
pub(super) const HELP: &str =
    "This script emulates a Kubernetes control plane binary: see `microctl envtest --help`.\n";

/// The values by the names of their flags.
#[derive(Debug, Default)]
pub(super) struct Flags(BTreeMap<String, Vec<String>>);

impl Flags {
    /// Reads `--name=value`, `--name value` and `--name`.
    pub fn parse(arguments: &[OsString]) -> Flags {
        let mut arguments = arguments.iter().map(|argument| argument.to_string_lossy()).peekable();
        let mut flags = BTreeMap::<String, Vec<String>>::new();
        while let Some(argument) = arguments.next() {
            let (name, value) = match argument.split_once('=') {
                Some((name, value)) => (name, value.to_owned()),
                None => (&*argument, arguments.next_if(|next| !next.starts_with('-')).unwrap_or_default().into_owned()),
            };
            flags.entry(name.trim_start_matches('-').to_owned()).or_default().push(value);
        }
        Flags(flags)
    }

    /// Takes a flag out. Its last value counts, and an empty one counts as missing.
    pub fn take(&mut self, name: &str) -> Option<String> {
        self.0.remove(name)?.pop().filter(|value| !value.is_empty())
    }

    /// Takes a flag out that can be repeated, with commas between several values.
    pub fn take_list(&mut self, name: &str) -> Vec<String> {
        self.0.remove(name).unwrap_or_default().iter().flat_map(|values| values.split(',')).map(Into::into).collect()
    }

    /// The names of the flags that are left.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str).filter(|name| !name.is_empty())
    }
}
