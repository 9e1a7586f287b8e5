//! The `completions` and `man` commands, for `microctl` or an application's own CLI.

use std::ffi::OsString;
use std::path::PathBuf;
use std::{env, thread};

use anyhow::Context as _;
use clap::builder::StyledStr;
use clap::{Arg, Args, Command, CommandFactory, FromArgMatches, Subcommand};
use clap_complete::env::{EnvCompleter, Shells};
use clap_complete::{ArgValueCandidates, CompletionCandidate, Shell};
use clap_mangen::Man;

use super::Context;
use super::command_line::global_flags::GlobalFlags;
use super::command_line::member_selection::MEMBER;
use super::data::sql::local_names;
use super::terminal::output::print;
use super::terminal::program_name::{LEADING_OPTIONS, named_in_help};

/// Finds the state directory for a command line that selects no daemon.
type Fallback = fn() -> Option<PathBuf>;

/// The commands that print shell completions and the manual page. An application adds them to its CLI like this:
///
/// ```no_run
/// use clap::{Parser, Subcommand};
/// use microclusterd::cli;
///
/// /// Manage a fleet
/// #[derive(Parser)]
/// #[command(name = "fleetctl")]
/// struct Fleetctl {
///     #[command(flatten)]
///     context: cli::Context,
///     #[command(subcommand)]
///     command: FleetCommand,
/// }
///
/// #[derive(Subcommand)]
/// enum FleetCommand {
///     #[command(flatten)]
///     Cluster(cli::Command),
///     #[command(flatten)]
///     Shell(cli::ShellCommand),
/// }
///
/// fn main() -> std::process::ExitCode {
///     let Fleetctl { context, command } = cli::parse();
///     cli::block_on(async move {
///         match command {
///             FleetCommand::Cluster(command) => command.run(&context).await,
///             FleetCommand::Shell(command) => command.run::<Fleetctl>(),
///         }
///     })
/// }
/// ```
///
/// The shell runs `fleetctl completions` for each Tab, so add these commands at the top level. It offers the cluster's
/// members for every argument with `value_name = "MEMBER"`, including your own.
#[derive(Debug, Subcommand)]
pub enum ShellCommand {
    /// Print a shell completion script
    Completions(Completions),
    /// Print the manual page
    Man,
}

/// The arguments of `completions`.
#[derive(Debug, Args)]
pub struct Completions {
    /// Shell to generate completions for
    shell: Shell,
    /// The unfinished command line, which the script passes for each Tab
    #[arg(last = true, hide = true)]
    typed_words: Vec<OsString>,
}

impl ShellCommand {
    /// Prints the completions or the manual page for the clap command `C`.
    ///
    /// # Errors
    /// Fails if the output cannot be written.
    pub fn run<C: CommandFactory>(self) -> anyhow::Result<()> {
        self.run_for(C::command(), || None)
    }

    pub(super) fn run_for(self, command: Command, fallback: Fallback) -> anyhow::Result<()> {
        let command = command.without_collisions();
        let ShellCommand::Completions(Completions { shell, typed_words }) = self else {
            return man(named_in_help(command));
        };
        let shells = Shells::builtins();
        let shell = shells.completer(&shell.to_string()).context("this shell has no completions")?;
        if typed_words.is_empty() { register(shell) } else { complete(shell, command, typed_words, fallback) }
    }
}

/// Prints the script that makes a shell run `PROGRAM completions SHELL -- WORDS` for each Tab.
fn register(shell: &dyn EnvCompleter) -> anyhow::Result<()> {
    let path = PathBuf::from(env::args_os().next().unwrap_or_default());
    let (program, mut script) = (path.file_name().unwrap_or_default().to_string_lossy(), Vec::new());
    shell.write_registration("COMPLETE", &program, &program, &program, &mut script)?;
    // clap's script omits the subcommand. With it, completion also works in an application that uses clap's parser.
    let mut script = String::from_utf8(script)?.replacen(" -- ", &format!(" completions {} -- ", shell.name()), 1);
    if shell.is("zsh") {
        // zsh loads an installed script at the first Tab, and expects it to complete that one too.
        let function = format!("_clap_dynamic_completer_{}", program.replace('-', "_"));
        script += &format!("[[ $funcstack[1] != _{program} ]] || {function}\n");
    }
    print(&script)
}

/// Prints the candidates for the word that the shell's script has selected.
fn complete(
    shell: &dyn EnvCompleter,
    command: Command,
    words: Vec<OsString>,
    fallback: Fallback,
) -> anyhow::Result<()> {
    let context = typed_context(&words, fallback);
    let members = ArgValueCandidates::new(move || context.as_ref().and_then(members).unwrap_or_default());
    let (mut command, mut candidates) = (with_members(command, &members), Vec::new());
    shell.write_complete(&mut command, words, env::current_dir().ok().as_deref(), &mut candidates)?;
    print(&String::from_utf8_lossy(&candidates))
}

fn with_members(command: Command, members: &ArgValueCandidates) -> Command {
    let is_member = |argument: &Arg| argument.get_value_names().is_some_and(|names| names == [MEMBER]);
    let command = command.mut_args(|it| if is_member(&it) { it.add(members.clone()) } else { it });
    command.mut_subcommands(|subcommand| with_members(subcommand, members))
}

/// The daemon that an unfinished command line selects.
fn typed_context(words: &[OsString], fallback: Fallback) -> Option<Context> {
    // bash passes `--remote=prod` as three words, and the other shells as one.
    let words = words.iter().filter_map(|word| word.to_str()).flat_map(|word| word.splitn(2, '='));
    let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
    let flags = words.array_windows().filter(|[flag, _]| LEADING_OPTIONS.contains(flag)).flatten();
    let matches = Context::augment_args(Command::new("").no_binary_name(true)).try_get_matches_from(flags).ok()?;
    let dir = Context::from_arg_matches(&matches).ok()?.state_dir.or_else(fallback)?;
    // The shell has not expanded the words yet.
    let in_home = dir.strip_prefix("~").ok().zip(env::home_dir()).map(|(rest, home)| home.join(rest));
    Some(Context { state_dir: in_home.or(Some(dir)) })
}

/// Reads the members from the database, because the list of the Core API waits for those that are unreachable.
fn members(context: &Context) -> Option<Vec<CompletionCandidate>> {
    let read = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
        let query = "SELECT name FROM core_cluster_members ORDER BY name";
        runtime.block_on(async { Some(local_names(&context.client().ok()?, query).await) })
    };
    // The caller is synchronous, but may be within a runtime.
    let names = thread::scope(|scope| scope.spawn(read).join()).ok()??;
    Some(names.into_iter().map(CompletionCandidate::new).collect())
}

/// Prints the manual page, with a section for each command.
fn man(mut command: Command) -> anyhow::Result<()> {
    command.build();
    let page = Man::new(command.clone()).manual("microcluster");
    let mut text = Vec::new();
    page.render_title(&mut text)?;
    page.render_name_section(&mut text)?;
    page.render_synopsis_section(&mut text)?;
    page.render_description_section(&mut text)?;
    page.render_options_section(&mut text)?;
    let mut text = String::from_utf8(text)?;
    for subcommand in command.get_subcommands_mut() {
        describe(subcommand, &mut text);
    }
    print(&text)
}

/// Appends a section for a command, or for each of the commands under it.
fn describe(command: &mut Command, text: &mut String) {
    if command.is_hide_set() || command.get_name() == "help" {
        return;
    }
    if command.has_subcommands() {
        command.get_subcommands_mut().for_each(|command| describe(command, text));
        return;
    }
    let name = command.get_bin_name().unwrap_or_default().to_owned();
    let help: StyledStr = command.render_long_help();
    text.push_str(&format!(".SH \"{}\"\n.nf\n", name.to_uppercase()));
    for line in help.to_string().lines() {
        text.push_str(&roff(line));
        text.push('\n');
    }
    text.push_str(".fi\n");
}

/// Escapes a line for roff.
fn roff(line: &str) -> String {
    let line = line.replace('\\', "\\e").replace('-', "\\-");
    if line.starts_with(['.', '\'']) { format!("\\&{line}") } else { line }
}
